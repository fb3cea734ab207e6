//! Both servers of a pair restart, beside a worker and its standby.

use crate::lan::{Host, Lan, wait};
use crate::unplugged::{LOCKC, lockc, printed};

/// It uses its whole grace period. `$0` is the file in which it notes each step of its work.
const WORKER: &str = r#"trap : TERM; while :; do echo worker >>"$0"; sleep 0.05; done"#;

const STANDBY: &str = r#"echo standby >>"$0""#;

pub(crate) fn standby_waits() {
    let options = ["--admin=127.0.0.1:5180"];
    let mut lan = Lan::new();
    lan.start_pair(&options);
    let file = lan.directory().join("work");
    let work = || std::fs::read_to_string(&file).unwrap_or_default();
    let servers = "--servers=a:5100,b:5100";
    let run = |lan: &Lan, script| {
        let file = file.to_str().expect("text");
        let args = [servers, "run", "job", "--", "sh", "-c", script, file];
        lan.spawn(Host::C, LOCKC, &args)
    };
    let mut worker = run(&lan, WORKER);
    wait("the worker works", || !work().is_empty());

    for host in [Host::A, Host::B] {
        lan.kill(host);
    }
    lan.start_pair(&options);
    let mut standby = run(&lan, STANDBY);
    for host in [Host::A, Host::B] {
        lan.wait_logged(host, "opens no session for 5s");
        let ready = lan.on(host, "curl", &["-s", "http://127.0.0.1:5180/readyz"]);
        assert!(ready.starts_with("not ready"), "{ready}");
    }
    let health = lockc(&lan, "health a:5100")
        .wait()
        .expect("it is our child");
    assert_eq!(health.code(), Some(1));
    let status = printed(lockc(&lan, "status"));
    assert!(status.contains("has started empty"), "{status}");

    assert!(standby.wait().expect("it is our child").success());
    assert_eq!(worker.wait().expect("it is our child").code(), Some(75));
    assert!(work().ends_with("worker\nstandby\n"), "{}", work());
}
