//! A server whose clients use all the descriptors that they can get still takes over, and still
//! hears its peer.

use std::process::Command;
use std::time::Duration;

use lockservice::internals::rpc::{Purpose, dial};
use lockservice::testkit::Reserved;
use lockservice::transport::Stream;
use lockservice::{Network, Servers, SystemNetwork};
use lockservice_test_support::testbed::Testbed;
use tokio::time::timeout;

use crate::support::lockc::LOCKC;

/// How long to wait for a server's welcome.
const HELLO: Duration = Duration::from_millis(200);

/// How many descriptors a server may have.
const DESCRIPTORS: usize = 64;

/// Starts a server that may have `DESCRIPTORS` descriptors.
fn start(pair: &mut Testbed, server: usize) {
    let lockd = pair.lockd(server).after(format!("ulimit -n {DESCRIPTORS}"));
    pair.spawn(server, lockd);
}

/// Opens more connections to the second server than it has descriptors: first as clients, then
/// without sending a preface.
async fn exhaust(servers: &Servers) -> (Vec<Stream>, Vec<Stream>) {
    let address = servers.address(lockservice::ServerId::B);
    let network = SystemNetwork::default();
    let mut clients = Vec::new();
    let mut silent = Vec::new();
    for _ in 0..2 * DESCRIPTORS {
        let dialled = timeout(HELLO, dial(&network, address, Purpose::Client));
        match dialled.await {
            Ok(Ok(stream)) => clients.push(stream),
            // The server is busy, or does not answer.
            Ok(Err(_)) | Err(_) => break,
        }
    }
    for _ in 0..2 * DESCRIPTORS {
        silent.push(network.connect(address).await.expect("it listens"));
    }
    (clients, silent)
}

#[tokio::test]
async fn a_backup_without_a_descriptor_to_spare_takes_over_and_is_joined() {
    let ports = [(); 2].map(|()| Reserved::tcp().expect("a free port"));
    let [a, b] = ports.each_ref().map(|port| port.addr().to_string());
    let mut pair = Testbed::at(&[&a, &b]);
    start(&mut pair, 0);
    start(&mut pair, 1);
    pair.wait_until_whole();
    let clerk = pair.clerk().await;
    assert!(clerk.lock("x").await.expect("an answer"));
    let used_up = exhaust(&pair.servers()).await;

    // The primary is paused, not killed: a kill would close its connections, and so free
    // descriptors at the backup.
    pair.process(0).stop();
    pair.logs(1, "took over as primary").await;
    start(&mut pair, 0);
    pair.logs(1, "the peer is backup of view").await;
    drop(used_up);
    let again = clerk.lock("x").await.expect("an answer");
    assert!(!again, "the lock is gone");
}

#[test]
fn with_too_few_descriptors_each_program_says_so_in_one_line() {
    for program in [env!("CARGO_BIN_EXE_lockd"), LOCKC] {
        let words = if program.ends_with("lockd") {
            "primary"
        } else {
            "elect x"
        };
        for limit in [4, 6, 8, 10, 15] {
            let script = format!("ulimit -n {limit}; exec \"$0\" {words}");
            let output = Command::new("sh")
                .args(["-c", &script, program])
                .env_clear()
                .output();
            let output = output.expect("there is a shell");
            let told = String::from_utf8_lossy(&output.stderr).into_owned();
            assert_eq!(output.status.code(), Some(70), "{limit}: {told}");
            assert_eq!(told.lines().count(), 1, "{limit}: {told}");
            assert!(told.contains("ulimit -n"), "{limit}: {told}");
            assert!(!told.contains("panicked"), "{limit}: {told}");
        }
    }
}
