//! The ways to hold a lock: the columns of the table.

use std::env::current_exe;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

use self::Ability::{
    All, Any, Async, AtMost, Cancel, Client, End, Limit, Once, Processes, Sigterm, Thread, Try,
    ZeroLimit,
};
use self::Layer::{Holding, Session, Surface};
use crate::child::ROLE;
use crate::recipes;

/// The root of the repository.
pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// What a way has, and a situation may need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Ability {
    /// It takes a time limit.
    Limit,
    /// It can decline to wait.
    Try,
    /// Its try is a time limit of zero, and so does not wait for the timeout of a call.
    ZeroLimit,
    /// It takes a limit on how long it holds the lock.
    AtMost,
    /// Its client is connected before it acquires.
    Client,
    /// Its work is code on a thread of the program, which can block, or drop the lock.
    Thread,
    /// Its work is a command, which can start other processes.
    Processes,
    /// Its waits and releases can be cancelled.
    Cancel,
    /// Its thread runs other code while it waits.
    Async,
    /// Its runtime or loop can end before its process.
    End,
    /// It handles SIGTERM, which for the others is the same as SIGKILL.
    Sigterm,
    /// It takes one of several locks.
    Any,
    /// It takes all of several locks.
    All,
    /// It records a success.
    Once,
}

/// The layers of a client, from the top. A way meets the situations of those layers in which it has
/// code of its own. Below them, its cells would only repeat those of the way that it builds on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Layer {
    /// Passes arguments in, and results out.
    Surface,
    /// Waits, watches the work, and releases.
    Holding,
    /// Keeps a lease and makes calls, through failovers and at limits.
    Session,
}

/// What every client library has.
const LIBRARY: &[Ability] = &[Limit, Try, Client, Thread];

/// How the table drives a way.
#[derive(Debug)]
pub(crate) enum Kind {
    /// A command that speaks the protocol, and its working directory.
    Lines(Vec<String>, PathBuf),
    /// A script that runs the work as a command, and its shell.
    Script(&'static str, String),
    /// `lockc acquire` with these options, `renew` and `release`.
    Ticket(&'static [&'static str]),
    /// `lockc elect`.
    Elect,
    /// `lockc shell`.
    Shell,
    /// Requests to the HTTP API.
    Http,
}

/// A way to hold a lock.
#[derive(Debug)]
pub(crate) struct Way {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    abilities: Vec<Ability>,
    /// The lowest layer in which it has code of its own.
    pub(crate) layer: Layer,
    /// Whether it meets all its situations by default. If not, only those of the surface.
    pub(crate) is_thorough: bool,
    /// The programs that must be installed.
    pub(crate) needs: &'static [&'static str],
}

impl Way {
    pub(crate) fn new(name: &str, kind: Kind, abilities: &[&[Ability]]) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            abilities: abilities.concat(),
            layer: Session,
            is_thorough: true,
            needs: &[],
        }
    }

    pub(crate) fn can(&self, ability: Ability) -> bool {
        self.abilities.contains(&ability)
    }

    /// Marks a way that is mostly made of another one, or is only an example.
    pub(crate) const fn variant(mut self, layer: Layer) -> Self {
        self.layer = layer;
        self.is_thorough = false;
        self
    }

    pub(crate) const fn needing(mut self, programs: &'static [&'static str]) -> Self {
        self.needs = programs;
        self
    }
}

/// Some ways, and the page that has their exceptions.
pub(crate) struct Ways {
    pub(crate) ways: Vec<Way>,
    pub(crate) page: PathBuf,
}

impl Ways {
    /// The ways of the library, of `lockc`, of HTTP and of the recipes.
    pub(crate) fn built_in() -> Self {
        let ways = [asynchronous(), blocking(), lockc(), http(), recipes::ways()];
        Self {
            ways: ways.into_iter().flatten().collect(),
            page: Path::new(ROOT).join("programs/tests/contract/README.md"),
        }
    }

    /// Reads the ways of another language. Its paths start at its own directory.
    pub(crate) fn of_file(path: &Path) -> Result<Self, Box<dyn std::error::Error>> {
        let path = path.canonicalize()?;
        let directory = path.parent().unwrap_or(&path);
        let file: File = toml::from_str(&fs::read_to_string(&path)?)?;
        let way = |entry: Entry| Way {
            layer: entry.layer.unwrap_or(Session),
            is_thorough: entry.thorough.unwrap_or(true),
            ..Way::new(
                &entry.name,
                Kind::Lines(entry.command, directory.to_owned()),
                &[LIBRARY, &entry.can],
            )
        };
        Ok(Self {
            ways: file.way.into_iter().map(way).collect(),
            page: directory.join(file.page),
        })
    }
}

/// The file that `CONTRACT_WAYS` names.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    page: PathBuf,
    way: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    command: Vec<String>,
    /// Beyond those of [`LIBRARY`].
    #[serde(default)]
    can: Vec<Ability>,
    layer: Option<Layer>,
    thorough: Option<bool>,
}

/// A way whose driver is this program.
fn rust(name: &str, abilities: &[&[Ability]]) -> Way {
    let program = current_exe().expect("it runs").display().to_string();
    let command = vec!["env".to_owned(), format!("{ROLE}={name}"), program];
    Way::new(name, Kind::Lines(command, ROOT.into()), abilities)
}

fn asynchronous() -> Vec<Way> {
    let task: &[_] = &[Limit, Client, Thread, Cancel, Async];
    let mutex: &[_] = &[Client, Thread, Cancel, Async, End];
    vec![
        rust("rust-guard", &[task, &[Try, End, AtMost]]),
        rust("rust-guard-on-workers", &[task, &[Try, AtMost]]).variant(Surface),
        rust("rust-with-guard", &[task, &[End, AtMost]]).variant(Holding),
        rust("rust-with-guard-blocking", &[task, &[End, AtMost]]).variant(Holding),
        rust("rust-held", &[task, &[End, AtMost]]).variant(Surface),
        rust("rust-held-all", &[task, &[End, All, AtMost]]).variant(Surface),
        rust("rust-held-mutex", &[mutex]).variant(Surface),
        rust("rust-held-once", &[task, &[End, Once, AtMost]]).variant(Surface),
        rust("rust-mutex", &[mutex]).variant(Surface),
        rust("rust-mutex-with-guard", &[mutex]).variant(Holding),
        rust("rust-mutex-passed", &[mutex]).variant(Session),
        rust("rust-all", &[task, &[Try, End, All, AtMost]]).variant(Holding),
        rust("rust-any", &[task, &[Try, End, Any, AtMost]]),
        rust("rust-any-on-thread", &[task, &[End, Any]]).variant(Surface),
        rust("rust-once", &[task, &[End, Once, AtMost]]),
        rust("rust-once-on-thread", &[task, &[End, Once, AtMost]]).variant(Holding),
        rust("rust-once-forever", &[task, &[End, Once]]).variant(Surface),
        rust("rust-ticket", &[task, &[Try, End]]),
        rust("rust-any-ticket", &[task, &[Try, End, Any]]).variant(Holding),
        rust("rust-ticket-on-thread", &[task, &[Try, End]]).variant(Surface),
    ]
}

fn blocking() -> Vec<Way> {
    vec![
        rust("blocking-guard", &[LIBRARY, &[AtMost]]).variant(Holding),
        rust("blocking-with-lock", &[&[Limit, Client, Thread, AtMost]]).variant(Surface),
        rust("blocking-all", &[&[Client, Thread, All]]).variant(Surface),
        rust("blocking-any", &[LIBRARY, &[Any, AtMost]]).variant(Surface),
        rust("blocking-once", &[LIBRARY, &[Once, AtMost]]).variant(Holding),
        rust("blocking-once-forever", &[LIBRARY, &[Once]]).variant(Surface),
        rust("blocking-any-ticket", &[LIBRARY, &[Any]]).variant(Surface),
        rust("blocking-ticket", &[LIBRARY]).variant(Surface),
    ]
}

fn lockc() -> Vec<Way> {
    let run = |name, options, abilities| {
        let script = format!(
            "exec lockc run --lease $CONTRACT_LEASE ${{CONTRACT_WAIT:+-w $CONTRACT_WAIT}} \
             ${{CONTRACT_AT_MOST:+--at-most $CONTRACT_AT_MOST}} {options} $CONTRACT_NAMES -- ./work"
        );
        let common = &[Limit, Try, ZeroLimit, AtMost, Processes, Sigterm];
        Way::new(name, Kind::Script("sh", script), &[common, abilities])
    };
    let ticket: &[_] = &[Limit, Try, ZeroLimit, Sigterm];
    vec![
        run("lockc-run", "", &[]),
        run("lockc-run-any", "--any", &[Any]).variant(Holding),
        run("lockc-run-once", "--once key --remember 1d", &[Once]).variant(Session),
        run(
            "lockc-run-forever",
            "--once key --remember forever",
            &[Once],
        )
        .variant(Surface),
        Way::new("lockc-acquire", Kind::Ticket(&[]), &[ticket]),
        Way::new(
            "lockc-acquire-any",
            Kind::Ticket(&["--any"]),
            &[ticket, &[Any]],
        )
        .variant(Surface),
        Way::new("lockc-elect", Kind::Elect, &[&[Sigterm]]).variant(Holding),
        Way::new("lockc-shell", Kind::Shell, &[&[Limit, Try]]).variant(Holding),
    ]
}

fn http() -> Vec<Way> {
    let script = format!(
        "export LOCK_LEASE_SECONDS=$CONTRACT_LEASE LOCK_WAIT_SECONDS=${{CONTRACT_WAIT:-3600}}
         exec sh '{ROOT}/examples/http/lock.sh' $CONTRACT_NAMES ./work"
    );
    let python = [&python(), "-BSu", "lock_py.py"].map(str::to_owned).into();
    let python = Kind::Lines(
        python,
        Path::new(ROOT).join("programs/tests/contract/child"),
    );
    let command: &[_] = &[Limit, Try, Processes, Sigterm];
    vec![
        Way::new("http", Kind::Http, &[&[Limit, Try, Client, Sigterm]]),
        Way::new("lock.sh", Kind::Script("sh", script), &[command])
            .needing(&["curl", "awk"])
            .variant(Session),
        Way::new("lock.py", python, &[&[Limit, Try, Thread]])
            .needing(&["python3"])
            .variant(Session),
    ]
}

/// Returns the interpreter itself, as a version manager's wrapper costs more than a cell.
fn python() -> String {
    let script = "import sys; print(sys.executable, end='')";
    let output = Command::new("python3").args(["-Sc", script]).output();
    String::from_utf8_lossy(&output.map_or_default(|it| it.stdout)).into_owned()
}
