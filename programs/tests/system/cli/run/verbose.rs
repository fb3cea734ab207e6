//! `--verbose`, which lets the log of a script show a wait.

use crate::support::fixture::Fixture;
use crate::support::program::next_line;

#[tokio::test]
async fn a_wait_has_a_line_with_the_holder_and_one_at_the_grant_only_if_asked_for() {
    for command in [
        "run --verbose x -- true",
        "run --verbose --once key --remember 1d -q x -- true",
        "run --verbose --any x -- true",
        "acquire --verbose --lease 1s x",
    ] {
        let fixture = Fixture::new().await;
        let mut holder = fixture.run("x", "echo ready; read go");
        holder.says("ready").await;
        let mut quiet = fixture.run("x", "true");
        let mut verbose = fixture.start(command);
        let line = next_line(&mut verbose.stderr).await;
        assert!(line.starts_with("lockc: waiting for x, held by "), "{line}");
        holder.tell("go").await;
        let (out, err) = verbose.rest().await;
        assert!(err.starts_with("lockc: acquired x after "), "{err}");
        assert_eq!(err.lines().count(), 1, "{err}");
        assert!(!out.contains("lockc"), "{out}");
        assert_eq!(quiet.rest().await.1, "");
    }
}

#[tokio::test]
async fn a_job_that_is_done_reports_no_grant() {
    let fixture = Fixture::new().await;
    for is_due in [true, false] {
        let (_, err) = fixture
            .run("--verbose --once key --remember 1d x", "true")
            .rest()
            .await;
        assert_eq!(err.contains("acquired x"), is_due, "{err}");
    }
}
