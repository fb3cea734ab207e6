//! Explains "No such file or directory" for a command, where that error misleads.

use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// The commands that exist only inside a shell, and that people put before a program.
const BUILTINS: [&str; 9] = [
    "cd", "command", "eval", "exec", "export", "set", "source", "ulimit", "umask",
];

/// How much of a script's first line Linux reads.
const SHEBANG_BYTES: u64 = 256;

/// Why a command was not found.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotFound {
    #[error("its first line ends with CRLF; convert it to Unix line endings, as with dos2unix")]
    CarriageReturn,
    #[error("the interpreter in its first line, `{0}`, was not found, or lacks its loader")]
    Interpreter(String),
    #[error("the file exists, but its loader does not; it may be built for another system")]
    Loader,
    #[error(
        "no such program, and lockc starts no shell; for a shell's commands and syntax, write \
         `sh -c '...'`"
    )]
    ShellSyntax,
}

impl NotFound {
    /// Returns none if `program` is simply missing.
    pub(super) fn explain(program: &OsStr) -> Option<Self> {
        let Some(path) = find(program) else {
            return is_shell_syntax(program.to_str()?).then_some(Self::ShellSyntax);
        };
        let mut start = Vec::new();
        let file = File::open(path).ok()?;
        file.take(SHEBANG_BYTES).read_to_end(&mut start).ok()?;
        Some(Self::of_file(&String::from_utf8_lossy(&start)))
    }

    fn of_file(start: &str) -> Self {
        let Some(line) = start.strip_prefix("#!") else {
            return Self::Loader;
        };
        let interpreter = line.trim_start().split([' ', '\t', '\n']).next();
        match interpreter.unwrap_or_default() {
            path if path.ends_with('\r') => Self::CarriageReturn,
            path => Self::Interpreter(path.to_owned()),
        }
    }
}

/// Returns the file that `execvp` has tried to run.
#[expect(clippy::disallowed_methods, reason = "`execvp` reads this variable")]
fn find(program: &OsStr) -> Option<PathBuf> {
    if program.as_encoded_bytes().contains(&b'/') {
        return Some(Path::new(program).to_owned()).filter(|it| it.is_file());
    }
    let directories = env::var_os("PATH")?;
    let mut paths = env::split_paths(&directories).map(|it| it.join(program));
    paths.find(|it| it.is_file())
}

fn is_shell_syntax(word: &str) -> bool {
    let is_assignment = word.split_once('=').is_some_and(|it| !it.0.contains('/'));
    BUILTINS.contains(&word) || is_assignment || word.contains([' ', ';', '|', '&', '$', '>'])
}
