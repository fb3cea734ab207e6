//! A terminal, made by `script`: types keys, and reads the screen.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

/// Longer than any step takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The program that runs at it is killed when this is dropped.
pub struct Terminal {
    _child: Child,
    keyboard: ChildStdin,
    pub screen: ChildStdout,
    /// What was shown since the last match.
    pub shown: String,
}

impl Terminal {
    /// Runs `command` at a terminal, by `script`.
    pub fn start(mut script: Command, command: &str) -> Self {
        let mut child = script
            .args(["-qefc", command, "/dev/null"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("there is `script`");
        Self {
            keyboard: child.stdin.take().expect("a pipe"),
            screen: child.stdout.take().expect("a pipe"),
            _child: child,
            shown: String::new(),
        }
    }

    pub async fn types(&mut self, keys: &str) {
        let typed = self.keyboard.write_all(keys.as_bytes()).await;
        typed.expect("it reads");
        self.keyboard.flush().await.expect("it reads");
    }

    /// Waits until `text` is shown after the last match. Returns what was shown before it.
    pub async fn shows(&mut self, text: &str) -> String {
        let mut bytes = [0; 1024];
        loop {
            if let Some(at) = self.shown.find(text) {
                let before = self.shown[..at].to_owned();
                self.shown.drain(..at + text.len());
                return before;
            }
            let read = timeout(TIMEOUT, self.screen.read(&mut bytes)).await;
            let length = read
                .unwrap_or_else(|_| panic!("no `{text}` in {:?}", self.shown))
                .expect("it shows");
            assert!(length > 0, "no `{text}` in {:?}", self.shown);
            self.shown += &String::from_utf8_lossy(&bytes[..length]);
        }
    }
}
