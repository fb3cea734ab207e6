//! The examples in the help of `lockd` deploy servers that a client with TLS can use.
//!
//! Each machine is a loopback address, of which only Linux has several.
#![cfg(target_os = "linux")]

use std::path::Path;

use tokio::process::Command;

use crate::support::lockc::programs;
use crate::support::program::Program;

fn shell(directory: &Path, script: &str) -> Program {
    let mut command = Command::new("/bin/sh");
    command.args(["-ec", script]).current_dir(directory);
    command.env_clear().env("PATH", programs());
    Program::start(command)
}

/// Returns the script of the examples for the machine with this number, counted from 1.
fn script(help: &str, machine: usize) -> String {
    let (_, examples) = help.split_once("\nExamples:\n").expect("examples");
    let mut commands = Vec::new();
    for line in examples
        .lines()
        .map(str::trim)
        .take_while(|it| !it.is_empty())
    {
        let (command, comment) = line.split_once("  ").unwrap_or((line, ""));
        let is_here = match comment.trim().strip_prefix("on 10.0.0.") {
            Some(number) => number == machine.to_string(),
            None => machine == 1 || !comment.contains("once"),
        };
        // An isolation address must be that of another machine.
        if is_here && !command.contains("LOCK_ISOLATION_ADDRESS") {
            commands.push(command);
        }
    }
    commands
        .join("\n")
        .replace("IP=10.0.0.1", &format!("IP=10.0.0.{machine}"))
        .replace("/var/lib/lockd", &format!("data{machine}"))
        .replace("\nlockd ", "\nexec lockd ")
}

#[tokio::test]
async fn the_examples_of_a_pair_and_of_a_cluster_work() {
    for (role, machines) in [("primary", 2), ("member", 3)] {
        let directory = tempfile::tempdir().expect("a directory");
        let subnet = format!("127.{}.{}.", fastrand::u8(1..), fastrand::u8(..));
        let start = |script: &str| shell(directory.path(), &script.replace("10.0.0.", &subnet));
        let help = start(&format!("lockd {role} --help")).ended().await.stdout;
        let mut servers = Vec::new();
        for machine in 1..=machines {
            servers.push(start(&script(&help, machine)));
            servers[machine - 1].line_with("listens on").await;
        }
        if let Some((before, after)) = script(&help, 1).split_once("\nexec lockd ") {
            let exports = before.lines().filter(|it| !it.starts_with("lockc"));
            let rest: Vec<_> = exports.chain(after.lines().skip(1)).collect();
            let ended = start(&rest.join("\n")).ended().await;
            assert_eq!(ended.code, Some(0), "{role}: {ended:?}");
        }
        let client = "lockc --servers 10.0.0.1:5100 --timeout 30 --tls-ca tls/ca.pem \
                      --tls-cert tls/client.pem --tls-key tls/client-key.pem lock x";
        let ended = start(client).ended().await;
        assert_eq!(ended.code, Some(0), "{role}: {ended:?}");
    }
}
