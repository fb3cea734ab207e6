//! A command at the terminal of a shell with job control.

use std::fs;
use std::time::Duration;

use lockservice::Clerk;
use lockservice_test_support::skip::skip_without_root;
use lockservice_test_support::terminal::Terminal;
use rustix::process::{Signal, kill_process};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use super::fixture::{FROM_A_TERMINAL, is_asleep, is_continued, is_stopped, sentinel_of};
use crate::support::fixture::Fixture;
use crate::support::lockc::LOCKC;
use crate::support::missing_namespaces;
use crate::support::program::TIMEOUT;

const CTRL_C: &str = "\u{3}";
const CTRL_Z: &str = "\u{1a}";

/// Clears a line of the terminal.
const CLEARED: &str = "\r\u{1b}[2K";

/// What a script does after it has printed `ready`: nothing, or read from the terminal.
const FIRST: [&str; 2] = ["", "read a; echo b\"\"ack $a;"];

/// The longest time that a run waits for a busy group before it lends the terminal.
const SETTLING: Duration = Duration::from_millis(500);

/// An interactive shell.
struct Shell(Terminal);

impl Shell {
    async fn start(fixture: &Fixture) -> Self {
        let mut shell = Self::running(fixture, "exec sh -i");
        shell.shows("READY> ").await;
        shell
    }

    /// Runs a script instead of an interactive shell.
    fn carries_out(fixture: &Fixture, shell: &str, script: &str) -> Self {
        let path = fixture.path("script");
        fs::write(&path, script).expect("a file");
        Self::running(fixture, &format!("exec {shell} {}", path.display()))
    }

    fn running(fixture: &Fixture, command: &str) -> Self {
        let [env, default] = FROM_A_TERMINAL;
        let mut script = Command::new(env);
        script
            .args([default, "script"])
            .env_clear()
            .env("PS1", "READY> ")
            .env("TERM", "xterm")
            .env("LOCK_SERVERS", fixture.pair.servers().to_string());
        Self(Terminal::start(script, command))
    }

    async fn types(&mut self, keys: &str) {
        self.0.types(keys).await;
    }

    async fn shows(&mut self, text: &str) -> String {
        self.0.shows(text).await
    }

    async fn runs(&mut self, script: &str) {
        self.runs_under("run x", script).await;
    }

    async fn runs_under(&mut self, words: &str, script: &str) {
        self.types(&format!("{LOCKC} {words} sh -c '{script}'\n"))
            .await;
    }

    /// Waits until the command has ended with `code`.
    async fn has_code(&mut self, code: u8) {
        self.shows("READY> ").await;
        self.types("echo code $?\n").await;
        self.shows(&format!("code {code}")).await;
    }

    /// Suspends the command.
    async fn suspends(&mut self) {
        self.types(CTRL_Z).await;
        self.shows("Stopped").await;
        self.shows("READY> ").await;
    }

    /// Suspends a script that runs `first`, one of [`FIRST`], and lets it read in the foreground.
    ///
    /// The script does not begin to read at the moment of Ctrl-Z, because the SIGCONT that follows
    /// the loan of the terminal discards a pending SIGTSTP.
    async fn suspends_and_resumes(&mut self, fixture: &Fixture, first: &str) {
        let gate = fixture.path("gate");
        let waits = format!("until [ -e {} ]; do :; done", gate.display());
        self.runs(&format!(
            "echo re\"\"ady; {first} {waits}; read b; echo and $b $b"
        ))
        .await;
        self.does(first).await;
        self.suspends().await;
        fs::write(&gate, "").expect("a file");
        self.types("fg\non\n").await;
        self.shows("and on on").await;
        self.shows("READY> ").await;
        fs::remove_file(gate).expect("it exists");
    }

    /// Waits until the command has ended, and the next one can read from the terminal.
    async fn reads(&mut self) {
        self.shows("READY> ").await;
        self.types("read b; echo got $b $b\nalso\n").await;
        self.shows("got also also").await;
    }

    /// Waits until it has ended, and returns the rest of what it shows.
    async fn ends(&mut self) -> String {
        let Terminal { screen, shown, .. } = &mut self.0;
        let rest = timeout(TIMEOUT, screen.read_to_string(shown)).await;
        rest.expect("it ends in time").expect("it shows text");
        shown.clone()
    }

    /// Waits until the script is ready and has done `first`, one of [`FIRST`].
    async fn does(&mut self, first: &str) {
        self.shows("ready").await;
        if !first.is_empty() {
            self.types("it\n").await;
            self.shows("back it").await;
        }
    }
}

#[tokio::test]
async fn a_command_can_read_from_the_terminal_and_the_next_one_too() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    shell.runs("echo re\"\"ady; read a; echo got $a $a").await;
    shell.shows("ready").await;
    shell.types("it\n").await;
    shell.shows("got it it").await;
    shell.reads().await;
}

#[tokio::test]
async fn ctrl_c_interrupts_a_command_whether_it_has_the_terminal_or_not() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    for first in FIRST {
        shell
            .runs(&format!(
                "trap \"echo interr\"\"upted; exit 9\" INT; echo re\"\"ady; {first} while :; do \
                 sleep 0.01; done"
            ))
            .await;
        shell.does(first).await;
        shell.types(CTRL_C).await;
        shell.shows("interrupted").await;
        shell.has_code(9).await;
    }
}

#[tokio::test]
async fn a_job_that_has_the_terminal_is_recorded_unless_ctrl_c_was_pressed() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    let once = "run --once key --remember 1h x";
    let script = format!("trap \"exit 0\" INT; echo re\"\"ady; {} read b", FIRST[1]);
    shell.runs_under(once, &script).await;
    shell.does(FIRST[1]).await;
    shell.types(CTRL_C).await;
    shell.shows("stopped by SIGINT").await;
    shell.has_code(130).await;

    shell.runs_under(once, &script).await;
    shell.does(FIRST[1]).await;
    shell.suspends().await;
    shell.types("fg\non\n").await;
    let before = shell.shows("is remembered").await;
    assert!(!before.contains("sentinel"), "{before}");
    shell.has_code(0).await;
}

#[tokio::test]
async fn ctrl_c_ends_the_script_around_a_job_that_it_has_stopped() {
    let fixture = Fixture::new().await;
    for first in FIRST {
        let script = format!(
            "{LOCKC} run --once key --remember 1h x sh -c 'trap \"exit 0\" INT; echo ready; \
             {first} while :; do sleep 0.01; done'; echo went \"\"on"
        );
        let mut shell = Shell::carries_out(&fixture, "bash", &script);
        shell.does(first).await;
        shell.types(CTRL_C).await;
        let rest = shell.ends().await;
        assert!(!rest.contains("went on"), "{first}: {rest}");
    }
}

#[tokio::test]
async fn a_script_goes_on_after_a_job_that_was_stopped_by_kill_or_has_outlasted_ctrl_c() {
    let fixture = Fixture::new().await;
    for (trap, stop) in [("exit 0", "kill -INT $PPID;"), ("sleep 1; exit 0", "")] {
        let script = format!(
            "trap 'echo inter\"\"rupted' INT; {LOCKC} run --once key --remember 1h --grace 100ms \
             x sh -c 'trap \"{trap}\" INT; echo ready; {} {stop} while :; do sleep 0.01; done'; \
             echo code $?",
            FIRST[1]
        );
        let mut shell = Shell::carries_out(&fixture, "bash", &script);
        shell.does(FIRST[1]).await;
        if stop.is_empty() {
            shell.types(CTRL_C).await;
        }
        let rest = shell.ends().await;
        assert!(
            rest.contains("code 130") && !rest.contains("interrupted"),
            "{rest}"
        );
    }
}

#[tokio::test]
async fn ctrl_z_suspends_a_command_and_it_goes_on_in_the_foreground() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    for first in FIRST {
        shell.suspends_and_resumes(&fixture, first).await;
    }
}

#[tokio::test]
async fn a_ctrl_z_that_a_command_has_handled_does_not_suspend_it_at_a_later_read() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    shell
        .runs(
            "trap seen=1 TSTP; echo re\"\"ady; until [ $seen ]; do :; done; trap - TSTP; \
             echo as\"\"ks; read a; read b; echo and $a $b",
        )
        .await;
    shell.shows("ready").await;
    shell.types(CTRL_Z).await;
    shell.shows("asks").await;
    shell.types("so\non\n").await;
    shell.shows("and so on").await;
}

#[tokio::test]
async fn a_command_in_the_background_is_stopped_when_it_reads() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    shell
        .types(&format!(
            "{LOCKC} run x sh -c 'read a; echo got $a $a' & echo pi\"\"d $!.\n"
        ))
        .await;
    shell.shows("pid ").await;
    let number = shell.shows(".").await;
    is_stopped(&number).await;
    shell.types("fg\nit\n").await;
    shell.shows("got it it").await;
}

/// Like runuser(1), it blocks the terminal's signals, and stops itself when its child has stopped.
/// It works for about 40 ms before that, by the clock, so that a busy machine does not slow it.
const ECHOES_STOPS: &str = r#"use POSIX;
sigprocmask(SIG_BLOCK, POSIX::SigSet->new(SIGTTIN, SIGTTOU, SIGTSTP, SIGINT));
my $child = fork or do { sigprocmask(SIG_SETMASK, POSIX::SigSet->new); exec @ARGV };
while (waitpid($child, WUNTRACED) > 0 && WIFSTOPPED(${^CHILD_ERROR_NATIVE})) {
    my $until = (POSIX::times)[0] + 4;
    1 while (POSIX::times)[0] < $until;
    kill "STOP", $$;
}
exit($? >> 8);
"#;

/// Returns the words that run [`ECHOES_STOPS`].
fn runuser(fixture: &Fixture) -> String {
    let path = fixture.path("runuser.pl");
    fs::write(&path, ECHOES_STOPS).expect("a file");
    format!("perl {}", path.display())
}

#[tokio::test]
async fn a_prompt_works_below_a_wrapper_that_does_not_stop_with_it() {
    let fixture = Fixture::new().await;
    let runuser = runuser(&fixture);
    let both = format!("timeout 1h {runuser}");
    let mut shell = Shell::start(&fixture).await;
    for wrapper in ["timeout 1h", &runuser, &both] {
        let script = format!("echo re\"\"ady; {} read b; exit $b", FIRST[1]);
        shell.runs_under(&format!("run x {wrapper}"), &script).await;
        shell.does(FIRST[1]).await;
        // Below both, `fg` could come before the inner wrapper has stopped, also without `lockc`.
        if wrapper != both {
            shell.suspends().await;
            shell.types("fg\n").await;
        }
        shell.types("7\n").await;
        shell.has_code(7).await;
    }
}

/// A shell of another user asks for the terminal by a SIGTTIN that reaches only itself.
#[tokio::test]
async fn a_command_that_stops_with_its_child_gets_the_terminal() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    let script = format!("kill -TTIN $$; echo re\"\"ady; {}", FIRST[1]);
    let words = format!("run x {}", runuser(&fixture));
    shell.runs_under(&words, &script).await;
    shell.does(FIRST[1]).await;
    shell.has_code(0).await;
}

#[tokio::test]
async fn a_run_in_the_background_is_not_stopped_while_its_command_runs() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    let line = format!("{{ {LOCKC} run x timeout 1 cat; echo co\"\"de $?; }} &\n");
    shell.types(&line).await;
    shell.shows("code 124").await;

    let script = format!("echo re\"\"ady; {}", FIRST[1]);
    let nested = format!("{LOCKC} run x -- {LOCKC} run y timeout 1h");
    shell.types(&format!("{nested} sh -c '{script}' &\n")).await;
    shell.shows("ready").await;
    shell.types("fg\nit\n").await;
    shell.shows("back it").await;
}

/// The SIGCONT of `fg` continues the outer run's sentinel before that run has seen it stop.
#[tokio::test]
async fn a_nested_prompt_that_began_while_the_outer_run_was_stopped_gets_the_terminal() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    let gate = fixture.path("gate");
    let script = format!(
        "echo re\"\"ady; until [ -e {} ]; do sleep 0.01; done; {}",
        gate.display(),
        FIRST[1]
    );
    let nested = format!("{LOCKC} run --lease 1m x -- {LOCKC} run y timeout 1h");
    shell.types(&format!("{nested} sh -c '{script}' &\n")).await;
    shell.shows("ready").await;
    shell.types("kill -STOP $!; echo pi\"\"d $!.\n").await;
    shell.shows("pid ").await;
    let outer = shell.shows(".").await;
    is_stopped(&outer).await;
    let sentinel = sentinel_of(&outer).await;
    fs::write(gate, "").expect("a file");
    is_stopped(&sentinel.to_string()).await;
    shell.types("fg\nit\n").await;
    shell.shows("back it").await;
}

#[tokio::test]
async fn a_nested_request_that_comes_after_the_loan_leaves_the_outer_sentinel_running() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    let inner = format!("{LOCKC} run y sh -c \"read a; echo b\\\\ack; read b\"");
    shell
        .runs(&format!("echo pi\"\"d $PPID.; exec {inner}"))
        .await;
    shell.shows("pid ").await;
    let outer = shell.shows(".").await;
    shell.types("it\n").await;
    shell.shows("back").await;
    let sentinel = sentinel_of(&outer).await;
    kill_process(sentinel, Signal::TTIN).expect("it exists");
    is_asleep(sentinel).await;
    shell.types("on\n").await;
    shell.has_code(0).await;
}

/// The wait for the group's rest begins anew at `fg`, however long ago the prompt began.
#[tokio::test]
async fn an_old_prompt_in_the_background_works_below_a_slow_wrapper() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    let run = format!("{LOCKC} run x timeout 1h {}", runuser(&fixture));
    let script = format!("echo pi\"\"d $PPID.; {}", FIRST[1]);
    shell.types(&format!("{run} sh -c '{script}' &\n")).await;
    shell.shows("pid ").await;
    is_stopped(&shell.shows(".").await).await;
    shell.types("sleep 1; fg\nit\n").await;
    shell.shows("back it").await;
    shell.has_code(0).await;
}

/// The busy member stands for a wrapper that has yet to stop itself. The script asks only once, as
/// if the SIGCONT had discarded its second request.
#[tokio::test]
async fn a_sigcont_keeps_the_request_for_the_terminal_but_restarts_the_wait_for_rest() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    let script = "while :; do :; done & kill -TTIN 0; echo we\"\"nt on; \
        until ps -o stat= -p $$ | grep -qF +; do sleep 0.01; done; kill $!; echo le\"\"nt";
    let line = format!("{LOCKC} run x timeout 1h sh -c '{script}' & echo pi\"\"d $!.\n");
    shell.types(&line).await;
    shell.shows("pid ").await;
    let sentinel = sentinel_of(&shell.shows(".").await).await;
    is_stopped(&sentinel.to_string()).await;
    // The request must be older than the longest wait, and nothing shows that.
    sleep(2 * SETTLING).await;
    let continued = Instant::now();
    shell.types("kill -CONT $!\n").await;
    shell.shows("went on").await;
    shell.types("fg\n").await;
    shell.shows("lent").await;
    assert!(continued.elapsed() >= SETTLING, "{:?}", continued.elapsed());
}

/// The test uses bash, because its `fg` sends no SIGCONT that would make the command ask again.
#[tokio::test]
async fn a_prompt_gets_the_terminal_after_the_shell_has_taken_it_during_a_loan() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::running(&fixture, "exec bash --norc -i");
    shell.shows("READY> ").await;
    let gate = fixture.path("gate");
    let script = format!(
        "read a; echo pi\"\"d $$.; kill -STOP $(ps -o ppid= -p $PPID); \
         until [ -e {} ]; do sleep 0.01; done; {}",
        gate.display(),
        FIRST[1]
    );
    shell.runs_under("run x timeout 1h", &script).await;
    shell.types("first\n").await;
    shell.shows("pid ").await;
    let reader = shell.shows(".").await;
    shell.shows("Stopped").await;
    shell.types("bg; echo we\"\"nt on\n").await;
    shell.shows("went on").await;
    fs::write(gate, "").expect("a file");
    is_stopped(&reader).await;
    // The run must have judged the request in the background, and nothing shows that.
    sleep(SETTLING).await;
    shell.types("fg\nit\n").await;
    shell.shows("back it").await;
}

#[tokio::test]
async fn a_nested_prompt_that_reads_ctrl_c_itself_prevents_the_record_of_the_outer_job() {
    let fixture = Fixture::new().await;
    let path = fixture.path("prompt");
    fs::write(&path, "stty -isig; read key; stty isig; kill -INT $$").expect("a file");
    let mut shell = Shell::start(&fixture).await;
    let inner = format!("{LOCKC} run y sh {}", path.display());
    let script = format!("trap \"exit 0\" INT; echo re\"\"ady; {inner}; exit 3");
    let words = "run --once key --remember 1h x";
    shell.runs_under(words, &script).await;
    shell.shows("ready").await;
    shell.types("\n").await;
    shell.shows("stopped by SIGINT").await;
    shell.has_code(130).await;
}

#[tokio::test]
async fn a_sigint_from_a_process_is_no_ctrl_c() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    let idles = "while :; do sleep 0.01; done";
    // timeout(1) sends its SIGINT to the group at SIGALRM, once it waits for its child.
    let alarm = "until ps -o state= -p $PPID | grep -q S; do :; done; kill -ALRM $PPID";
    let ways = [
        ("", "kill -INT 0"),
        ("timeout --preserve-status -s INT 1h", alarm),
    ];
    for (key, (wrapper, stop)) in ways.into_iter().enumerate() {
        for first in FIRST {
            let once = format!("run --once {key}-{} --remember 1h x", first.len());
            let script = format!("trap \"exit 0\" INT; echo re\"\"ady; {first} {stop}; {idles}");
            let words = format!("{once} {wrapper}");
            shell.runs_under(&words, &script).await;
            shell.does(first).await;
            shell.shows("is remembered").await;
            shell.has_code(0).await;
        }
    }
}

/// As psql does when it cancels a query. The work in another group is left alone, too.
#[tokio::test]
async fn a_run_that_is_no_job_ends_as_its_command_does_after_ctrl_c() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    // The work ends when the fixture's directory is removed.
    let work = format!(
        "echo re\"\"ady; while [ -e {} ]; do sleep 0.1; done",
        fixture.path("work").display()
    );
    fs::write(fixture.path("work"), work).expect("a file");
    let script = format!(
        "trap \"echo can\"\"celled; seen=1\" INT; setsid sh {} & {} \
         until [ $seen ]; do :; done; read b",
        fixture.path("work").display(),
        FIRST[1]
    );
    shell.runs(&script).await;
    shell.does(FIRST[1]).await;
    shell.types(CTRL_C).await;
    shell.shows("cancelled").await;
    shell.types("quit\n").await;
    shell.shows("left running").await;
    shell.has_code(0).await;
}

#[tokio::test]
async fn ctrl_c_after_a_prompt_under_nested_runs_prevents_the_record_of_the_outer_job() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    let script = format!("trap \"exit 0\" INT; echo re\"\"ady; {} read b", FIRST[1]);
    let mut words = "run --once key --remember 1h x".to_owned();
    for inner in ["b", "c"] {
        words = format!("{words} -- {LOCKC} run {inner}");
        shell.runs_under(&format!("{words} --"), &script).await;
        shell.does(FIRST[1]).await;
        shell.types(CTRL_C).await;
        shell.shows("stopped by SIGINT").await;
        shell.has_code(130).await;
    }
}

/// Returns the arguments that run a command under two locks.
fn nested() -> String {
    format!("run a -- {LOCKC} run b --")
}

#[tokio::test]
async fn a_command_under_two_locks_can_use_the_terminal() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    shell
        .runs_under(&nested(), "read a; read b; echo got $a $b $b")
        .await;
    shell.types("it\nall\n").await;
    shell.shows("got it all all").await;
    shell.reads().await;
}

#[tokio::test]
async fn ctrl_c_and_ctrl_z_reach_a_command_under_two_locks() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    for first in FIRST {
        shell
            .runs_under(
                &nested(),
                &format!("echo pi\"\"d $$. re\"\"ady; {first} exec sleep 1000"),
            )
            .await;
        shell.shows("pid ").await;
        let command = shell.shows(".").await;
        shell.does(first).await;
        shell.suspends().await;
        shell.types("fg\n").await;
        // The shell names the job before it hands the terminal over, and would get Ctrl-C itself.
        is_continued(&command).await;
        shell.types(CTRL_C).await;
        shell.has_code(130).await;
    }
}

#[tokio::test]
async fn ctrl_c_ends_the_script_around_it_too() {
    let fixture = Fixture::new().await;
    for (sh, first) in [
        ("bash", FIRST[0]),
        ("bash", FIRST[1]),
        ("dash", FIRST[0]),
        ("dash", FIRST[1]),
    ] {
        let script = format!(
            "{LOCKC} run x sh -c 'echo re\"\"ady; {first} exec sleep 1000'; echo went \"\"on"
        );
        let mut shell = Shell::carries_out(&fixture, sh, &script);
        shell.does(first).await;
        shell.types(CTRL_C).await;
        let rest = shell.ends().await;
        assert!(!rest.contains("went on"), "{sh}, {first}: {rest}");
        assert_eq!(fixture.code("-n x", "true").await, Some(0));
    }
}

#[tokio::test]
async fn ctrl_c_ends_the_script_around_one_that_waits_too() {
    let fixture = Fixture::new().await;
    let clerk = fixture.pair.clerk().await;
    for sh in ["bash", "dash"] {
        let guard = clerk.acquire("x").await.expect("the pair answers");
        let script = format!("{LOCKC} run x echo ran; echo went \"\"on");
        let mut shell = Shell::carries_out(&fixture, sh, &script);
        guard.contended().await;
        shell.types(CTRL_C).await;
        let rest = shell.ends().await;
        assert!(
            !rest.contains("on") && !rest.contains("ran"),
            "{sh}: {rest}"
        );
        guard.release().await.expect("it is held");
    }
}

/// A command that handles SIGINT decides for itself whether to exit, as an editor does.
#[tokio::test]
async fn ctrl_c_does_not_end_the_script_around_a_command_that_handles_it() {
    let fixture = Fixture::new().await;
    // The test uses bash, because dash dies of the interrupt without waiting for the command.
    for first in FIRST {
        let script = format!(
            "{LOCKC} run x sh -c 'trap \"exit 5\" INT; echo ready; {first} \
             while :; do sleep 0.01; done'; echo went \"\"on $?"
        );
        let mut shell = Shell::carries_out(&fixture, "bash", &script);
        shell.does(first).await;
        shell.types(CTRL_C).await;
        let rest = shell.ends().await;
        assert!(rest.contains("went on 5"), "{first}: {rest}");
    }
}

#[tokio::test]
async fn a_command_that_was_suspended_for_longer_than_its_lease_has_lost_its_lock() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    for first in FIRST {
        let witness = fixture.witness("witness");
        let script = witness.of(&format!("echo re\"\"ady; {first} exec sleep 1000"));
        shell.runs_under("run --lease 3s x", &script).await;
        shell.does(first).await;
        shell.suspends().await;
        witness.is_freed().await;
        shell.types("fg\n").await;
        shell.shows("the lock was not renewed in time").await;
        shell.has_code(75).await;
    }
}

#[tokio::test]
async fn when_lockc_is_killed_its_shell_has_the_terminal_again() {
    let fixture = Fixture::new().await;
    let script = format!(
        "{LOCKC} run x sh -c 'echo re\"\"ady; {} kill -KILL $PPID; exec sleep 1000'
         until read b; do :; done 2>/dev/null; echo got $b $b",
        FIRST[1]
    );
    let mut shell = Shell::carries_out(&fixture, "sh", &script);
    shell.does(FIRST[1]).await;
    shell.types("on\n").await;
    shell.shows("got on on").await;
}

#[tokio::test]
async fn when_lockc_is_killed_the_foreground_job_of_an_inner_shell_ends_too() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let script = format!(
        "{LOCKC} run --grace 100ms x sh -c 'export RUN=$PPID; exec sh -i'
         until read b; do :; done 2>/dev/null; echo got $b $b"
    );
    let mut shell = Shell::carries_out(&fixture, "sh", &script);
    shell.shows("READY> ").await;
    let job = witness.of("trap \"\" HUP TERM; echo re\"\"ady; kill -KILL $RUN; exec sleep 1000");
    shell.types(&format!("sh -c '{job}'\n")).await;
    shell.shows("ready").await;
    witness.is_freed().await;
    shell.types("on\n").await;
    shell.shows("got on on").await;
}

#[tokio::test]
async fn it_says_what_it_waits_for_until_the_command_starts() {
    let fixture = Fixture::new().await;
    let clerk = fixture.pair.clerk().await;
    let guard = clerk.acquire("x").await.expect("the pair answers");
    let mut first = fixture.run("x", "echo first; cat");
    guard.contended().await;
    let mut shell = Shell::start(&fixture).await;
    shell.runs("echo mi\"\"ne").await;
    shell.shows("waiting for x, held by ").await;
    shell.shows("1 ahead").await;
    guard.release().await.expect("it is held");
    first.says("first").await;
    // The client name of a `lockc run` includes its process id. The name of the clerk that held the
    // lock before does not.
    shell.shows(", pid ").await;
    first.close_stdin();
    let before = shell.shows("mine").await;
    assert!(before.ends_with(CLEARED), "{before:?}");
    shell.shows("READY> ").await;
}

#[tokio::test]
async fn the_name_of_the_holder_cannot_write_to_the_terminal() {
    let fixture = Fixture::new().await;
    let builder = Clerk::builder(fixture.pair.servers().clone());
    let connect = builder.name("a\x1b[31m\nb\u{202e}\tc").connect();
    let clerk = connect.await.expect("the pair answers");
    let guard = clerk.acquire("x").await.expect("it is free");
    let mut shell = Shell::start(&fixture).await;
    shell.runs("echo mi\"\"ne").await;
    shell.shows("waiting for x, held by ").await;
    let name = shell.shows(" for ").await;
    assert_eq!(name, r"a\u{1b}[31m\nb\u{202e}\tc");
    guard.release().await.expect("it is held");
    shell.shows("mine").await;
}

#[tokio::test]
async fn the_command_does_not_get_a_mask_that_is_lockcs_own() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    shell.runs("exec grep SigBlk /proc/self/status").await;
    shell.shows("SigBlk:\t0000000000000000").await;
}

/// Without `/proc`, as on macOS, `lockc` cannot see past the script to the interactive shell.
#[tokio::test]
#[cfg(debug_assertions)] // Only a debug build reads the variable.
async fn ctrl_z_suspends_the_script_around_a_command_with_posix_alone() {
    let fixture = Fixture::new().await;
    let path = fixture.path("script");
    let command = format!("echo ready; {} read b; echo and $b $b", FIRST[1]);
    let script = format!("LOCKSERVICE_TEST_PORTABLE=1 {LOCKC} run x sh -c '{command}'; exit 3");
    fs::write(&path, script).expect("a file");
    let mut shell = Shell::start(&fixture).await;
    shell.types(&format!("sh {}\n", path.display())).await;
    shell.does(FIRST[1]).await;
    shell.suspends().await;
    shell.types("fg\non\n").await;
    shell.shows("and on on").await;
    shell.has_code(3).await;
}

/// Starts a program whose process group and session have the number 0.
const UNSHARE: [&str; 4] = ["unshare", "--pid", "--fork", "--mount-proc"];

#[tokio::test]
async fn a_run_whose_group_is_outside_its_pid_namespace_leaves_the_terminal_alone() {
    if let Some(why) = missing_namespaces(&UNSHARE[1..]) {
        return skip_without_root(why);
    }
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(&fixture).await;
    let lockc = format!("{} {LOCKC} run x --", UNSHARE.join(" "));
    shell.types(&format!("{lockc} sh -c 'exit 7'\n")).await;
    shell.has_code(7).await;
    // A command that wants the terminal gets SIGHUP, and the shell keeps the terminal.
    let reader = "sh -c 'trap \"echo h\"\"ung up; exit\" HUP; read a'";
    shell.types(&format!("{lockc} {reader} &\n")).await;
    shell.shows("hung up").await;
    shell.types("wait\n").await;
    shell.reads().await;
    assert_eq!(fixture.code("-n x", "true").await, Some(0));
}

#[tokio::test]
async fn a_shell_in_a_pid_namespace_suspends_a_run() {
    if let Some(why) = missing_namespaces(&UNSHARE[1..]) {
        return skip_without_root(why);
    }
    let fixture = Fixture::new().await;
    let command = format!("exec {} --kill-child bash --norc -i", UNSHARE.join(" "));
    let mut shell = Shell::running(&fixture, &command);
    shell.shows("READY> ").await;
    shell.suspends_and_resumes(&fixture, FIRST[0]).await;
}
