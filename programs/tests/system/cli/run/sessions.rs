//! Jobs with many Unix sessions, and with one whose number is reused.

use std::fs;

use lockservice_test_support::skip::skip_without_root;
use rustix::process::Signal;

use crate::support::fixture::Fixture;
use crate::support::lockc::Lockc;
use crate::support::missing_namespaces;

/// The idle sessions stay zombies after their SIGTERM, because `lockc run` is stopped.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_job_with_a_thousand_sessions_is_killed_before_the_next_holder_begins() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let worker = witness.of("trap '' TERM; echo ready; exec sleep 100");
    let script = format!("for n in $(seq 1000); do setsid sleep 100 & done; ({worker}) & wait");
    let mut run = fixture.run_without_hangup("x", &script);
    run.says("ready").await;
    run.send(Signal::STOP);
    let next = fixture.code("x", &witness.check()).await;
    run.send(Signal::CONT);
    assert_eq!(next, Some(0), "the worker has outlived its lock");
    assert_eq!(run.exited().await.code(), Some(75));
}

/// The job outlives a SIGINT, at which its session is noted. That session ends, and a daemon gets
/// its number. Then `lockc` gets the signal `$1`, so that it or its watchdog ends the job.
const REUSE: &str = r#"
env --default-signal=INT "$0" run --lease 1h --grace 100ms $1 -- sh -c '
    trap "touch noted" INT
    setsid sh -c "echo \$\$ > session; exec sleep 100" &
    until [ -s session ]; do sleep 0.01; done
    kill -INT $PPID
    until [ -e noted ]; do sleep 0.01; done
    kill $!; wait $!; touch empty; exec flock witness sleep 100' &
run=$!
until [ -e empty ]; do sleep 0.01; done
sleep 3 # Nothing shows when a session is forgotten.
echo $(($(cat session) - 1)) > /proc/sys/kernel/ns_last_pid
setsid sh -c 'echo $$ > reused; flock daemon sleep 100 & sleep 0.1'
cmp session reused || exit
kill -$1 $run
flock witness sleep 1
flock -n daemon echo killed || echo spared
"#;

#[tokio::test]
async fn a_daemon_with_the_number_of_a_former_session_is_spared() {
    let unshare = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"];
    if let Some(why) = missing_namespaces(&unshare[1..]) {
        return skip_without_root(why);
    }
    let fixture = Fixture::new().await;
    for signal in ["TERM", "KILL"] {
        let directory = fixture.path(signal);
        fs::create_dir(&directory).expect("a directory");
        let script = format!("cd {}; {REUSE}", directory.display());
        let starter = [&unshare[..], &["sh", "-c", &script]].concat();
        let lockc = Lockc::under(&starter).servers(fixture.pair.servers());
        let (out, err) = lockc.args([signal]).start().rest().await;
        assert_eq!(out, "spared\n", "{signal}: {err}");
    }
}
