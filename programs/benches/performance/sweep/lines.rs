//! The sweep's clients in other processes: `lockc`, and the drivers for Python and Node.
//!
//! The drivers understand the `acquire`, `permit` and `release` of `lockc shell`. They also take
//! `FEATURE SIZE`, and reply whether they have the feature.

use std::path::Path;
use std::process::{Command, Stdio};

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout};
use uuid::Uuid;

use super::Options;
use super::features::{Feature, LOCK, PREFIX, names};
use super::interface::{Interface, Mode, PERMITS};
use crate::deployment::Deployment;
use crate::{name, process};

const PYTHON_DRIVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../python/benches/sweep.py");
const NODE_DRIVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/build/bench/sweep.mjs");

/// Returns why an interface cannot be used, if a part of it is not installed.
pub(super) fn check_installed(interface: Interface, options: &Options) -> Result<(), String> {
    let (mut check, advice) = match interface {
        Interface::Python => (
            python(&options.python),
            "install the package, or set --python",
        ),
        Interface::Node => (node(), "run `npm --prefix node run build:bench`"),
        _ => return Ok(()),
    };
    let checked = process::output(check.stdin(Stdio::null()));
    checked.map(drop).map_err(|_| advice.to_owned())
}

fn python(interpreter: &Path) -> Command {
    let mut python = process::command(interpreter);
    python.arg(PYTHON_DRIVER);
    python
}

fn node() -> Command {
    let mut node = process::command("node");
    node.arg(NODE_DRIVER);
    node
}

/// A process that is killed on drop.
struct Piped {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Piped {
    fn start(command: Command) -> Self {
        let mut command = tokio::process::Command::from(command);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn().expect("it starts");
        Self {
            input: child.stdin.take().expect("a pipe"),
            output: BufReader::new(child.stdout.take().expect("a pipe")),
            child,
        }
    }

    async fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).await.expect("text");
        assert!(!line.is_empty() && !line.starts_with("error"), "{line}");
        line
    }
}

pub(super) struct LineClient {
    process: Piped,
    /// For `lockc`, the command line without a subcommand.
    lockc: Option<Command>,
}

impl LineClient {
    pub(super) async fn start(
        interface: Interface,
        deployment: &Deployment,
        interpreter: &Path,
    ) -> Self {
        let servers = deployment.leader_first().await;
        let (leader, _) = deployment.leader().await;
        let lockc = || {
            let mut lockc = deployment.lockc(&servers);
            lockc.arg("--timeout=2m");
            lockc
        };
        let mut command = match interface {
            Interface::Python => python(interpreter),
            Interface::Node => node(),
            _ => lockc(),
        };
        let lockc = (interface == Interface::Lockc).then(lockc);
        command.args(lockc.as_ref().map(|_| "shell"));
        command.env("LOCK_SERVERS", servers.to_string());
        command.env(
            "LOCK_URLS",
            format!("http://{}", deployment.http[leader].addr()),
        );
        let process = Piped::start(command);
        Self { process, lockc }
    }

    async fn ask(&mut self, line: String) -> String {
        let line = line + "\n";
        let written = self.process.input.write_all(line.as_bytes()).await;
        written.expect("the client runs");
        self.process.read_line().await
    }

    pub(super) async fn acquire(&mut self, name: &str, mode: Mode) {
        self.ask(match mode {
            Mode::Exclusive => format!("acquire {name}"),
            Mode::Shared => format!("acquire {name} --shared"),
            Mode::Counted => format!("permit {PERMITS} {name}"),
        })
        .await;
    }

    pub(super) async fn release(&mut self, name: &str) {
        self.ask(format!("release {name}")).await;
    }

    pub(super) async fn run(&mut self, feature: Feature, size: usize) -> bool {
        if self.lockc.is_none() {
            return self.ask(format!("{} {size}", name(&feature))).await == "true\n";
        }
        match feature {
            Feature::Unowned => {
                for verb in ["lock", "unlock"] {
                    for name in names(size) {
                        assert_eq!(self.ask(format!("{verb} {name}")).await, "true\n");
                    }
                }
            }
            Feature::Any => {
                let names: Vec<_> = names(size).collect();
                self.complete(&format!("run --any {} -- true", names.join(" ")))
                    .await;
            }
            Feature::Once => {
                for key in (0..size).map(|_| Uuid::new_v4()) {
                    let line = format!("run --quiet --once {key} --remember 1d {LOCK} -- true");
                    self.complete(&line).await;
                }
            }
            Feature::List => self.complete(&format!("ls {PREFIX}")).await,
            Feature::Watch => drop(self.ask(format!("watch {PREFIX}")).await),
            Feature::Show => self.complete(&format!("show {LOCK}")).await,
            Feature::Observe => drop(
                self.spawn(&format!("observe --json {LOCK}"))
                    .read_line()
                    .await,
            ),
            Feature::Why => drop(self.ask(format!("why {LOCK}")).await),
            Feature::History => self.complete(&format!("history {PREFIX}")).await,
            Feature::Jobs => self.complete("jobs").await,
            Feature::Export => self.complete("jobs export").await,
            _ => return false,
        }
        true
    }

    fn spawn(&self, line: &str) -> Piped {
        let lockc = self.lockc.as_ref().expect("the interface is lockc");
        let mut command = Command::new(lockc.get_program());
        command.args(lockc.get_args()).args(line.split(' '));
        Piped::start(command)
    }

    /// Runs a subcommand of `lockc` to its end.
    async fn complete(&self, line: &str) {
        let mut lockc = self.spawn(line);
        let read = tokio::io::copy_buf(&mut lockc.output, &mut tokio::io::sink()).await;
        read.expect("its output");
        let status = lockc.child.wait().await.expect("it ends");
        assert!(status.success(), "{line:.40}: {status}");
    }
}
