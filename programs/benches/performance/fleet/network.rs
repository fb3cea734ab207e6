//! Gives the bench a network namespace, and each process of holders another one.
//!
//! From a single source address, the kernel's search for a free port would dominate. The namespaces
//! have no names, so they vanish with their processes, and the host's network is never changed.

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};

use crate::process::{self, command, this_program};

/// The address of all servers.
pub(super) const SERVERS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

/// Runs this program again in a new network namespace, with `--isolated`.
pub(super) fn run_isolated() {
    let unshare = || {
        let mut unshare = command("unshare");
        unshare.args(["--net", "--map-root-user"]);
        unshare
    };
    if let Err(why) = process::output(unshare().args(["ip", "link", "add", "type", "veth"])) {
        println!("the fleet is not measured, as it needs `ip` and user namespaces: {why}");
        return;
    }
    let mut again = unshare();
    again.arg(this_program()).args(std::env::args_os().skip(1));
    process::run(again.arg("--isolated"));
}

/// Sets up the namespace that [`run_isolated`] made.
pub(super) fn set_up() {
    let up = process::output(Command::new("ip").args(["link", "show", "up"]));
    assert_eq!(up.as_deref(), Ok(""), "expected a new network namespace");
    let here = std::process::id();
    ip(here, "link set dev lo up");
    ip(here, &format!("address add {SERVERS}/32 dev lo"));
}

/// Links the namespace of the process `pid` to this one.
pub(super) fn link(pid: u32) {
    // Link numbers are never reused, because the kernel removes the links of an exited process only
    // after a delay.
    static NEXT: AtomicU16 = AtomicU16::new(1);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let [high, low] = number.to_be_bytes();
    let here = std::process::id();
    let subnet = format!("10.{high}.{low}");
    let peer = format!("peer name eth0 netns {pid}");
    ip(
        here,
        &format!("link add name host{number} up type veth {peer}"),
    );
    ip(here, &format!("address add {subnet}.1/24 dev host{number}"));
    ip(pid, &format!("address add {subnet}.2/24 dev eth0"));
    ip(pid, "link set dev eth0 up");
    ip(pid, &format!("route add default via {subnet}.1"));
}

fn ip(pid: u32, arguments: &str) {
    let mut nsenter = Command::new("nsenter");
    nsenter.arg(format!("--net=/proc/{pid}/ns/net")).arg("ip");
    process::run(nsenter.args(arguments.split(' ')));
}

/// How many connections the holders have to the server at `port`, and how many to the others.
pub(super) fn connections(port: u16) -> (usize, usize) {
    const ESTABLISHED: &str = "01";
    let host = format!("{:08X}:", u32::from_ne_bytes(SERVERS.octets()));
    let server = format!("{host}{port:04X}");
    let mut there = 0;
    let mut elsewhere = 0;
    for socket in process::read(std::process::id(), "net/tcp").lines() {
        let fields: Vec<_> = socket.split_whitespace().take(4).collect();
        match fields[..] {
            [_, _, remote, _] if remote.starts_with(&host) => {}
            [_, local, _, ESTABLISHED] if local == server => there += 1,
            [_, _, _, ESTABLISHED] => elsewhere += 1,
            _ => {}
        }
    }
    (there, elsewhere)
}
