//! Users profile the server, and their own programs with a clerk in them, under valgrind.

use std::process::Command;

use lockservice::testkit::Process;
use lockservice_test_support::skip::skip;
use lockservice_test_support::testbed::Testbed;

use crate::support::lockc::LOCKC;

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn a_client_and_a_server_run_under_valgrind() {
    if Command::new("valgrind").arg("--version").output().is_err() {
        return skip("valgrind is not installed");
    }
    let testbed = Testbed::on_sockets(&["a", "b"]);
    let servers = format!("--servers={}", testbed.list());
    let lockd = env!("CARGO_BIN_EXE_lockd");
    let args = ["--tool=none", lockd, "primary", "--alone", &servers];
    let log = testbed.path().join("log");
    let server = Process::start("lockd", "valgrind".as_ref(), args, log).expect("it starts");
    let mut client = Command::new("valgrind");
    client.args(["--tool=none", LOCKC, &servers]);
    let output = client.args(["--timeout=1m", "acquire", "x"]).output();
    let output = output.expect("it starts");
    assert!(output.status.success(), "{output:?}\n{}", server.log());
}
