//! `lockc top` at a terminal.

use futures::future::try_join_all;
use lockservice_test_support::terminal::Terminal;
use tokio::process::Command;

use super::waiters::queue;
use crate::support::group::Group;
use crate::support::lockc::LOCKC;

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_small_terminal_shows_the_deadlock_a_full_pool_and_how_many_locks_are_hidden() {
    for mut group in [Group::pair(), Group::cluster()] {
        group.start_all().await;
        let one = group.clerk().await;
        let other = group.clerk().await;
        let idle = (0..40).map(|number| one.lock(format!("idle/{number}")));
        try_join_all(idle).await.expect("they are free");
        let permits = (0..6).map(|_| one.request("a-pool").permits(6).acquire());
        let _permits = try_join_all(permits).await.expect("there are six");
        let _x = one.acquire("x").await.expect("it is free");
        let _y = other.acquire("y").await.expect("it is free");
        let _waits = (queue(&one, "y", 0).await, queue(&other, "x", 0).await);

        let mut script = Command::new("script");
        script.env("LOCKC", LOCKC);
        script.env("LOCK_SERVERS", group.servers().to_string());
        let top = r#"stty rows 24 cols 80; "$LOCKC" top --every 100ms"#;
        let mut terminal = Terminal::start(script, top);
        terminal.shows("SERVER").await;
        let frame = terminal.shows("\x1b[H").await;
        assert_eq!(frame.lines().count(), 24, "{frame}");
        let idle = frame.matches("\nidle/").count();
        assert!(idle >= 8, "{frame}");
        let hidden = format!("... and {} more locks", 40 - idle);
        for expected in ["POSSIBLE DEADLOCK: x -> y -> x", "6/6 used", &hidden] {
            assert!(frame.contains(expected), "no `{expected}` in {frame}");
        }
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn ls_and_top_mark_a_finished_job_whose_lock_is_retained() {
    for mut group in [Group::pair(), Group::cluster()] {
        group.start_all().await;
        let job = ["run", "--at-least", "1h", "job", "--", "/bin/sh", "-c", ":"];
        group.lockc(&job).assert().code(0);
        let listed = group.lockc(&["ls"]).output().expect("lockc runs");
        let listed = String::from_utf8_lossy(&listed.stdout);
        assert!(listed.contains("RETAINED"), "{listed}");
        assert!(listed.contains(" minutes left"), "{listed}");

        let mut script = Command::new("script");
        script.env("LOCKC", LOCKC);
        script.env("LOCK_SERVERS", group.servers().to_string());
        let mut terminal = Terminal::start(script, r#"stty rows 24 cols 80; "$LOCKC" top"#);
        terminal.shows("RETAINED").await;
        terminal.shows(" minutes left").await;
    }
}
