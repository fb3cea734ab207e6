//! Tests the completion of `lockc` in real shells, with a real pair of servers.
//!
//! Where a shell is not installed its tests say so, and count as ignored.

mod shell;

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};

use libtest_mimic::{Arguments, Completion, Trial};
use lockservice::Clerk;
use lockservice::testkit::{Pair, PairOptions};
use lockservice_test_support::skip::skipped;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::runtime::Runtime;

use self::shell::Shell;

const LOCKC: &str = env!("CARGO_BIN_EXE_lockc");

/// A name that a shell would split and expand.
const STRANGE: &str = "my lock; it's \"a\" $HOME *";

/// A name that would change the terminal.
const HOSTILE: &str = "hostile\x1b[31m\nname";

/// Servers that do not run.
const NOBODY: &str = "unix:/nobody/1,unix:/nobody/2";

/// What bash reads at its start where the package is installed. It completes the arguments of other
/// programs.
const BASH_COMPLETION: &str = "/usr/share/bash-completion/bash_completion";

/// Runs a test, unless something that it needs is not installed. `script` is that of Linux.
fn trial(name: &str, needed: &'static [&str], test: impl AsyncFnOnce() + Send + 'static) -> Trial {
    let is_installed = |file: &&&str| {
        let mut places = ["/usr/bin", "/bin"].iter();
        cfg!(target_os = "linux") && places.any(|at| Path::new(at).join(file).exists())
    };
    Trial::ignorable_test(name, move || {
        if let Some(missing) = needed.iter().find(|file| !is_installed(file)) {
            return Ok(skipped(&format!("{missing} is not installed")));
        }
        Runtime::new().expect("a runtime").block_on(test());
        Ok(Completion::Completed)
    })
}

fn main() -> ExitCode {
    let trials = vec![
        trial(
            "bash_completes_names_of_locks_and_the_command_under_one",
            &["script", "bash"],
            bash,
        ),
        trial(
            "bash_completes_the_arguments_of_the_command_under_a_lock",
            &["script", "bash", BASH_COMPLETION],
            bash_completion,
        ),
        trial(
            "zsh_completes_names_of_locks_and_the_command_under_one",
            &["script", "zsh"],
            zsh,
        ),
        trial(
            "fish_completes_names_of_locks_and_the_command_under_one",
            &["fish"],
            fish,
        ),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

/// A pair on which some locks are held, and a directory with `lockc`, a command and a file.
struct Fixture {
    pair: Pair,
    directory: TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let options = PairOptions::processes(env!("CARGO_BIN_EXE_lockd")).unix();
        let pair = Pair::start(options).await;
        let clerk = Clerk::connect(pair.servers().clone()).await;
        let clerk = clerk.expect("a server answers");
        for name in ["jobs/nightly", "jobs:tables", STRANGE, HOSTILE] {
            assert!(clerk.lock(name).await.expect("an answer"), "{name}");
        }
        clerk.close().await;
        let directory = tempfile::tempdir().expect("a directory");
        let fixture = Self { pair, directory };
        symlink(LOCKC, fixture.path("lockc")).expect("a link");
        let command = fixture.path("nightlyjob");
        fs::write(&command, "#!/bin/sh\n").expect("a file");
        fs::set_permissions(&command, fs::Permissions::from_mode(0o755)).expect("it is ours");
        fs::write(fixture.path("one file"), "").expect("a file");
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the command of a program that finds `lockc`, the servers and the file.
    fn command(&self, program: &str) -> Command {
        let directory = self.directory.path();
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("PATH", format!("{}:/usr/bin:/bin", directory.display()))
            .env("HOME", directory)
            .env("TERM", "xterm")
            .env("LOCK_SERVERS", self.pair.servers().to_string())
            .env("LOCK_COMPLETION_TIMEOUT", "1m")
            .current_dir(directory);
        command
    }

    /// Returns what is typed, and the words that the shell must make of it.
    fn cases(&self) -> Vec<(String, Vec<String>)> {
        let servers = self.pair.servers().to_string();
        let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let strange = |words: &str| {
            let words = words.split(' ').chain([STRANGE]);
            words.map(str::to_owned).collect::<Vec<_>>()
        };
        let mut file = words("lockc run jobs:tables -- cat");
        file.push("one file".to_owned());
        vec![
            ("lockc sho\t".into(), words("lockc show")),
            ("lockc ls --js\t".into(), words("lockc ls --json")),
            (
                "lockc show jobs/ni\t".into(),
                words("lockc show jobs/nightly"),
            ),
            (
                "lockc show jobs:t\t".into(),
                words("lockc show jobs:tables"),
            ),
            (
                "lockc show \"jobs:t\t".into(),
                words("lockc show jobs:tables"),
            ),
            ("lockc show my\t".into(), strange("lockc show")),
            ("lockc show my\\ lo\t".into(), strange("lockc show")),
            ("lockc show \"my lo\t".into(), strange("lockc show")),
            ("lockc show 'my lo\t".into(), strange("lockc show")),
            ("lockc show hos\t".into(), words("lockc show hos")),
            (
                format!("lockc ls --servers={servers} jobs/\t"),
                words(&format!("lockc ls --servers={servers} jobs/nightly")),
            ),
            (
                "lockc run -n jobs/ni\t-- nightlyj\t-\t".into(),
                words("lockc run -n jobs/nightly -- nightlyjob -"),
            ),
            (
                "lockc run jobs:tables -- nightlyj\t".into(),
                words("lockc run jobs:tables -- nightlyjob"),
            ),
            ("lockc run jobs:tables -- cat one\t".into(), file),
        ]
    }
}

/// Types each case into the shell, and lets the shell print the words of its line.
async fn completes(fixture: &Fixture, program: &str, setup: &str) {
    let mut shell = Shell::start(fixture.command("script"), program).await;
    shell.runs(setup).await;
    for (typed, expected) in fixture.cases() {
        let words = shell.words(&typed).await;
        assert_eq!(words, expected, "{program}: {typed:?}");
    }
    shell.runs("export LOCK_COMPLETION_TIMEOUT=1ms").await;
    let line = format!("lockc --servers {NOBODY} ls jobs/");
    let words = shell.words(&format!("{line}\t")).await;
    assert_eq!(words.join(" "), line, "{program}");
}

async fn bash() {
    let fixture = Fixture::new().await;
    let setup = "source <(lockc completions bash)";
    completes(&fixture, "bash --norc --noprofile -i", setup).await;
}

async fn zsh() {
    let fixture = Fixture::new().await;
    let setup = "bindkey -e; autoload -U compinit; compinit -u -D; source <(lockc completions zsh)";
    completes(&fixture, "zsh -f -i", setup).await;
}

/// The bash-completion package completes the command's arguments as it does without `lockc run`:
/// from a word list, or by a function that sees only the command's own words.
async fn bash_completion() {
    let fixture = Fixture::new().await;
    let mut shell = Shell::start(fixture.command("script"), "bash --norc --noprofile -i").await;
    for setup in [
        &format!("source {BASH_COMPLETION}"),
        "source <(lockc completions bash)",
        "complete -W '--full --quick' nightlyjob",
        "of_job() { COMPREPLY=(\"$COMP_CWORD/${#COMP_WORDS[@]}/${COMP_LINE// /+}\"); }",
        "complete -F of_job job",
    ] {
        shell.runs(setup).await;
    }
    // The bash-completion package leaves the space before the command in `COMP_LINE`.
    for (typed, expected) in [
        ("lockc run jobs/ni\t-- nightlyjob --fu\t", "--full"),
        ("lockc run jobs:tables nightlyjob --qu\t", "--quick"),
        ("lockc run -n jobs:tables -- job a b\t", "2/3/+job+a+b"),
    ] {
        let words = shell.words(typed).await;
        assert_eq!(
            words.last().map(String::as_str),
            Some(expected),
            "{words:?}"
        );
    }
}

/// It can be asked for completions, so it needs no terminal.
async fn fish() {
    let fixture = Fixture::new().await;
    for (line, expected) in [
        ("lockc sho", &["show"][..]),
        ("lockc ls --js", &["--json"]),
        ("lockc show jobs", &["jobs/nightly", "jobs:tables"]),
        ("lockc show my", &[STRANGE]),
        ("lockc show \"my lo", &[STRANGE]),
        ("lockc show hos", &[]),
        ("lockc run jobs/nightly -- nightlyj", &["nightlyjob"]),
        ("lockc run jobs/nightly -- cat one", &["one file"]),
    ] {
        assert_eq!(
            completed_by_fish(&fixture, "1m", line).await,
            expected,
            "{line}"
        );
    }
    let line = format!("lockc --servers {NOBODY} ls jobs/");
    assert_eq!(completed_by_fish(&fixture, "1ms", &line).await, [""; 0]);
}

async fn completed_by_fish(fixture: &Fixture, within: &str, line: &str) -> Vec<String> {
    let mut command = fixture.command("fish");
    let script = "lockc completions fish | source; complete -C $argv[1]";
    command.args(["--no-config", "-c", script, line]);
    command
        .env("LOCK_COMPLETION_TIMEOUT", within)
        .stdin(Stdio::null());
    let output = command.output().await.expect("fish runs");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{line}");
    let shown = String::from_utf8(output.stdout).expect("it is text");
    let words = shown.lines().filter_map(|line| line.split('\t').next());
    words.map(str::to_owned).collect()
}
