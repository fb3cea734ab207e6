//! The processes that are still in the group when the command exits by itself.

use crate::support::fixture::Fixture;

const TERMINATED: &str = "lockc: terminated processes that outlived the command: ";

/// Runs a script in bash, which must exit with 0. Returns stdout and stderr.
async fn outputs(fixture: &Fixture, words: &str, script: &str) -> (String, String) {
    let mut run = fixture.run(words, &format!("exec bash -c '{script}'"));
    let outputs = run.rest().await;
    assert_eq!(run.exited().await.code(), Some(0), "{script}: {outputs:?}");
    outputs
}

/// The grace outlasts the test, so none of these may be taken for a reader.
#[tokio::test]
async fn a_background_child_is_terminated_at_once_and_named() {
    let fixture = Fixture::new().await;
    let fifo = fixture.path("fifo").display().to_string();
    for child in [
        "sleep 1000",
        "while :; do :; done",
        "sleep 1000 <&0",
        &format!("mkfifo {fifo}; (exec 3<>{fifo} 4<{fifo}; exec sleep 1000)"),
    ] {
        let (pid, err) = outputs(&fixture, "--lease 1h x", &format!("{child} & echo $!")).await;
        let named = format!(" (pid {})\n", pid.trim());
        assert!(
            err.starts_with(TERMINATED) && err.ends_with(&named),
            "{child}: {err}"
        );
    }
}

#[tokio::test]
async fn a_background_child_that_reads_from_its_own_descendants_is_terminated_at_once() {
    let fixture = Fixture::new().await;
    for child in [
        "(x=$(sleep 1000); :)",
        "(x=$(sleep 1000 | cat); :)",
        "(read x < <(sleep 1000); :)",
    ] {
        let (_, err) = outputs(&fixture, "--lease 1h x", &format!("{child} &")).await;
        assert!(err.starts_with(TERMINATED), "{child}: {err}");
    }
}

#[tokio::test]
async fn a_child_that_the_command_has_killed_is_not_reported() {
    let fixture = Fixture::new().await;
    let outputs = outputs(&fixture, "x", "sleep 1000 & kill -KILL $!; disown").await;
    assert_eq!(outputs, (String::new(), String::new()));
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_reader_of_the_output_drains_it() {
    let fixture = Fixture::new().await;
    let fifo = fixture.path("fifo").display().to_string();
    // The reader outlasts the short time that `lockc` waits for busy processes, and has a child
    // that reads no pipe.
    let reader = "sleep 1 </dev/null 3<&- && sort";
    for (redirection, child) in [
        (format!("exec > >({reader})"), ""),
        (format!("exec > >({reader})"), "sleep 1000 &"),
        (format!("exec > >(cat | ({reader}))"), ""),
        (
            format!("mkfifo {fifo}; (exec 3<{fifo}; {reader} <&3) & exec >{fifo}"),
            "",
        ),
        (
            format!("mkfifo {fifo}2; echo \"$(exec <{fifo}2; {reader})\" & exec >{fifo}2"),
            "",
        ),
    ] {
        let script = format!("{redirection}; echo b; echo a; {child} exit 0");
        let (out, err) = outputs(&fixture, "--lease 1h x", &script).await;
        assert_eq!(out, "a\nb\n", "{script}: {err}");
        let named = err.matches("(pid ").count();
        assert_eq!(named, usize::from(!child.is_empty()), "{script}: {err}");
    }
}

#[tokio::test]
async fn a_reader_that_does_not_end_is_terminated_after_the_grace() {
    let fixture = Fixture::new().await;
    let (_, err) = outputs(&fixture, "--grace 1s x", "exec > >(exec sleep 1000)").await;
    assert!(err.starts_with(TERMINATED), "{err}");
}
