//! Hosts on one network: a namespace for each, and one with the switch between them.
//!
//! Nothing is left behind, however the test ends. A janitor process, in a session of its own, reads
//! from a pipe that only this process holds open. When the pipe closes, it kills what runs in the
//! namespaces and removes them, with their links, addresses and filters.

use std::fs::{self, File};
use std::panic::resume_unwind;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use lockservice::clerk::{Clerk, RoleName, ServerReport, ServerStatus, is_whole, status};
use lockservice::testkit::{Process, wait_until};
use lockservice::transport::{Network, Servers, SystemNetwork};
use lockservice::types::ServerId;
use lockservice_test_support::launch::Launch;
use tempfile::TempDir;
use tokio::runtime::Builder;

/// The longest wait, for a busy machine.
pub(crate) const LONG: Duration = Duration::from_secs(90);

/// The `--peer-timeout` of the servers.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// The third machine, whose closed port the servers dial to find out whether they are cut off.
pub(crate) const ISOLATION_HOST: Host = Host::D;

/// That port.
pub(crate) const ISOLATION_ADDRESS: &str = "10.77.0.4:9";

/// When its input ends, kills what runs in the given namespaces, and removes them.
const JANITOR: &str = r#"
trap '' HUP INT TERM
read -r _
for ns in "$@"; do
    ip netns pids "$ns" 2>/dev/null | xargs -r kill -KILL 2>/dev/null
    ip netns del "$ns" 2>/dev/null
done
"#;

/// The required tools, each with an option that shows that it works.
const TOOLS: [(&str, &str); 9] = [
    ("openssl", "version"),
    ("python3", "-V"),
    ("curl", "-V"),
    ("unshare", "-V"),
    ("ip", "-V"),
    ("nft", "--version"),
    ("ss", "-V"),
    ("setsid", "-V"),
    ("mount", "-V"),
];

/// Returns why these tests cannot run here, or `None` if they can.
pub(crate) fn missing() -> Option<String> {
    for (tool, version) in TOOLS {
        if Command::new(tool).arg(version).output().is_err() {
            return Some(format!("there is no `{tool}` on this machine"));
        }
    }
    let name = format!("lsv-{}-try", std::process::id());
    let made = Command::new("ip").args(["netns", "add", &name]).output();
    let made = made.expect("it was there a moment ago");
    if !made.status.success() {
        let why = String::from_utf8_lossy(&made.stderr);
        return Some(format!("no network namespace can be made: {}", why.trim()));
    }
    let filters = Command::new("ip")
        .args(["netns", "exec", &name, "nft", "add", "table", "inet", "try"])
        .output();
    let _ = Command::new("ip").args(["netns", "del", &name]).output();
    let filters = filters.expect("it was there a moment ago");
    (!filters.status.success()).then(|| "no packet filter can be made".to_owned())
}

/// Moves this thread into a network namespace.
fn enter(namespace: &File) {
    cfg_select! {
        target_os = "linux" => {
            use std::os::fd::AsFd as _;
            use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
                .expect("one may go there");
        }
        _ => { unreachable!("only Linux has namespaces such as {namespace:?}") }
    }
}

/// A host on the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Host {
    A,
    B,
    /// Of clients.
    C,
    /// Of clients behind a proxy.
    D,
    /// Exists only after [`Lan::add`].
    E,
}

impl Host {
    const INITIAL: [Self; 4] = [Self::A, Self::B, Self::C, Self::D];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::A => "a",
            Self::B => "b",
            Self::C => "c",
            Self::D => "d",
            Self::E => "e",
        }
    }

    pub(crate) const fn ip(self) -> &'static str {
        match self {
            Self::A => "10.77.0.1",
            Self::B => "10.77.0.2",
            Self::C => "10.77.0.3",
            Self::D => "10.77.0.4",
            Self::E => "10.77.0.5",
        }
    }
}

/// Hosts on a network of their own, and what runs on them.
pub(crate) struct Lan {
    prefix: String,
    directory: TempDir,
    /// The servers, by their hosts.
    running: Vec<(Host, Process)>,
    /// Dropped last, after the processes.
    _janitor: Janitor,
}

struct Janitor(Child);

impl Drop for Janitor {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}

impl Lan {
    pub(crate) fn new() -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("lsv-{}-{number}", std::process::id());
        let namespaces = ["a", "b", "c", "d", "e", "switch"].map(|name| format!("{prefix}-{name}"));
        let janitor = Command::new("setsid")
            .args(["sh", "-c", JANITOR, "janitor"])
            .args(&namespaces)
            .stdin(Stdio::piped())
            .spawn();
        let lan = Self {
            prefix,
            directory: tempfile::tempdir().expect("a directory"),
            running: Vec::new(),
            _janitor: Janitor(janitor.expect("there is a shell")),
        };
        lan.connect();
        lan
    }

    fn connect(&self) {
        let switch = self.namespace("switch");
        run("ip", &["netns", "add", &switch]);
        run(
            "ip",
            &[
                "-n", &switch, "link", "add", "name", "sw0", "type", "bridge",
            ],
        );
        run("ip", &["-n", &switch, "link", "set", "sw0", "up"]);
        for host in Host::INITIAL {
            self.add(host);
        }
    }

    /// Creates a host, and connects it to the switch.
    pub(crate) fn add(&self, host: Host) {
        let switch = self.namespace("switch");
        let port = format!("port-{}", host.name());
        let ns = self.namespace(host.name());
        run("ip", &["netns", "add", &ns]);
        run("ip", &["-n", &ns, "link", "set", "lo", "up"]);
        let veth = ["-n", &switch, "link", "add", &port, "type", "veth"];
        run(
            "ip",
            &[&veth[..], &["peer", "name", "eth0", "netns", &ns]].concat(),
        );
        run(
            "ip",
            &["-n", &switch, "link", "set", &port, "master", "sw0", "up"],
        );
        // Each TCP segment is a packet of its own, as on a wire, so that filters see the true
        // packet lengths.
        run(
            "ip",
            &["-n", &ns, "link", "set", "eth0", "gso_max_segs", "1"],
        );
        // The address has no subnet prefix. With one, glibc would sort the addresses of a name
        // by their distance within the subnet.
        run("ip", &["-n", &ns, "addr", "add", host.ip(), "dev", "eth0"]);
        run("ip", &["-n", &ns, "link", "set", "eth0", "up"]);
        run(
            "ip",
            &["-n", &ns, "route", "add", "10.77.0.0/24", "dev", "eth0"],
        );
        self.set_names(host, "10.77.0.1 a\n10.77.0.2 b\n");
        fs::write(self.file(host, "resolv"), "options attempts:1\n").expect("written");
    }

    /// The working directory of the servers.
    pub(crate) fn directory(&self) -> &std::path::Path {
        self.directory.path()
    }

    fn namespace(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    fn file(&self, host: Host, name: &str) -> std::path::PathBuf {
        self.directory
            .path()
            .join(format!("{name}-{}", host.name()))
    }

    /// Sets the names that `host` can resolve.
    pub(crate) fn set_names(&self, host: Host, names: &str) {
        fs::write(
            self.file(host, "hosts"),
            format!("127.0.0.1 localhost\n{names}"),
        )
        .expect("written");
    }

    /// Makes `host` ask a name server that never answers for names that are not in its file.
    ///
    /// Each look-up fails after `seconds`. The filter of [`Host::C`] counts the queries, two for
    /// each look-up.
    pub(crate) fn ask_silent_name_server(&self, host: Host, seconds: u32) {
        let options = format!("options timeout:{seconds} attempts:1");
        let silent = format!("nameserver {}\n{options}\n", Host::C.ip());
        fs::write(self.file(host, "resolv"), silent).expect("written");
        self.filter(Host::C, "udp dport 53 counter drop");
    }

    /// Makes `host` ask the name server on `server` after those that it has.
    pub(crate) fn add_name_server(&self, host: Host, server: Host) {
        let file = self.file(host, "resolv");
        let earlier = fs::read_to_string(&file).expect("it has some");
        fs::write(file, format!("{earlier}nameserver {}\n", server.ip())).expect("written");
    }

    /// Makes `host` send packets for `ip` to a machine that does not exist, and wait for answers.
    ///
    /// Without this, the kernel reports after three seconds that nobody has the address.
    pub(crate) fn silence(&self, host: Host, ip: &str) {
        let ns = self.namespace(host.name());
        let nobody = ["lladdr", "02:00:00:00:00:77", "dev", "eth0"];
        run(
            "ip",
            &[&["-n", &ns, "neigh", "replace", ip][..], &nobody].concat(),
        );
    }

    /// Returns the command that runs `program` on `host`, with the name files of that host.
    fn command(&self, host: Host, program: &str, args: &[&str]) -> (&'static str, Vec<String>) {
        const SCRIPT: &str = "mount --bind \"$1\" /etc/hosts && mount --bind \"$2\" \
                              /etc/resolv.conf && shift 2 && exec \"$@\"";
        let files = ["hosts", "resolv"].map(|name| self.file(host, name).display().to_string());
        let ns = self.namespace(host.name());
        let [hosts, resolv] = &files;
        let all = [
            "netns", "exec", &ns, "sh", "-c", SCRIPT, "sh", hosts, resolv, program,
        ];
        (
            "ip",
            all.iter()
                .chain(args)
                .map(|arg| (*arg).to_owned())
                .collect(),
        )
    }

    /// Runs a program on `host`; returns what it printed.
    pub(crate) fn on(&self, host: Host, program: &str, args: &[&str]) -> String {
        let (ip, args) = self.command(host, program, args);
        let output = Command::new(ip).args(&args).output().expect("it runs");
        assert!(output.status.success(), "{program} {args:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Starts a program on `host`, with pipes for its input and output.
    pub(crate) fn spawn(&self, host: Host, program: &str, args: &[&str]) -> Child {
        let (ip, args) = self.command(host, program, args);
        let mut command = Command::new(ip);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.args(args).spawn().expect("it runs")
    }

    /// Starts a server; the two know each other by name. It has [`ISOLATION_ADDRESS`], unless
    /// `more` sets that option.
    pub(crate) fn start(&mut self, host: Host, more: &[&str]) {
        let place = if host == Host::A { "primary" } else { "backup" };
        let peer_timeout = format!("{}s", PEER_TIMEOUT.as_secs());
        // The clients have no certificates.
        let has_certificate = more.iter().any(|it| it.starts_with("--tls-cert"));
        let tls = if has_certificate { "prefer" } else { "off" };
        let args = [
            place,
            "--servers",
            "a:5100,b:5100",
            "--peer-timeout",
            &peer_timeout,
            "--tls",
            tls,
        ];
        let mut lockd = Launch::lockd(args).args(more);
        if !more.iter().any(|it| it.starts_with("--isolation-address")) {
            lockd = lockd.args(["--isolation-address", ISOLATION_ADDRESS]);
        }
        self.launch(host, lockd);
    }

    /// Starts a server with any command line.
    pub(crate) fn launch(&mut self, host: Host, lockd: Launch) {
        let (ip, wrapper) = self.command(host, "env", &[]);
        let lockd = lockd.under([ip]).under(wrapper);
        self.running
            .push((host, lockd.spawn(self.directory.path())));
    }

    /// Starts both servers and waits until the pair is whole.
    pub(crate) fn start_pair(&mut self, more: &[&str]) {
        self.start(Host::A, more);
        self.start(Host::B, more);
        self.wait_whole();
    }

    pub(crate) fn server(&self, host: Host) -> &Process {
        let running = self.running.iter().find(|(on, _)| *on == host);
        &running.expect("it runs").1
    }

    /// Waits until a server has logged `text`, and returns its log.
    pub(crate) fn wait_logged(&self, host: Host, text: &str) -> String {
        wait(text, || self.server(host).log().contains(text));
        self.server(host).log()
    }

    /// Kills a server.
    pub(crate) fn kill(&mut self, host: Host) {
        let at = self.running.iter().position(|(on, _)| *on == host);
        drop(self.running.remove(at.expect("it runs")));
    }

    /// Takes the link of a host down. The host runs on, and nothing reaches it.
    pub(crate) fn unplug(&self, host: Host) {
        let ns = self.namespace(host.name());
        run("ip", &["-n", &ns, "link", "set", "eth0", "down"]);
    }

    /// Takes a host off the switch. Unlike after [`Self::unplug`], its kernel notices nothing.
    pub(crate) fn detach(&self, host: Host) {
        self.set_port(host, &["nomaster"]);
    }

    pub(crate) fn attach(&self, host: Host) {
        self.set_port(host, &["master", "sw0"]);
    }

    /// Pulls or connects a host's cable. Without a carrier, its kernel forgets its neighbours.
    pub(crate) fn set_carrier(&self, host: Host, is_up: bool) {
        self.set_port(host, &[if is_up { "up" } else { "down" }]);
    }

    fn set_port(&self, host: Host, setting: &[&str]) {
        let switch = self.namespace("switch");
        let port = format!("port-{}", host.name());
        let set = ["-n", &switch, "link", "set", &port];
        run("ip", &[&set, setting].concat());
    }

    /// Drops packets from `host` to `to`, by a route of type `how`, without a next hop.
    pub(crate) fn misroute(&self, host: Host, how: &str, to: Host) {
        let ns = self.namespace(host.name());
        run("ip", &["-n", &ns, "route", "add", how, to.ip()]);
    }

    /// Filters the packets that `host` receives, until the next call. `rule` is a rule of nftables.
    pub(crate) fn filter(&self, host: Host, rule: &str) {
        let table = format!(
            "table inet lan\ndelete table inet lan\ntable inet lan {{\nchain in {{\n\
             type filter hook input priority 0\n{rule}\n}}\n}}\n"
        );
        let file = self.file(host, "filter");
        fs::write(&file, table).expect("written");
        self.nft(host, &["-f", &file.display().to_string()]);
    }

    pub(crate) fn filter_nothing(&self, host: Host) {
        self.nft(host, &["delete", "table", "inet", "lan"]);
    }

    /// Returns how many packets the counting rule of `host` has matched.
    pub(crate) fn filtered(&self, host: Host) -> u64 {
        let filters = self.nft(host, &["list", "table", "inet", "lan"]);
        let mut words = filters.split_whitespace();
        words.find(|word| *word == "packets").expect("it counts");
        let count = words.next().expect("a number");
        count.parse().expect("a number")
    }

    /// Waits until the counting rule of `host` has matched `packets` packets.
    pub(crate) fn wait_filtered(&self, host: Host, packets: u64) {
        wait("packets are filtered", || self.filtered(host) >= packets);
    }

    fn nft(&self, host: Host, args: &[&str]) -> String {
        let ns = self.namespace(host.name());
        run("ip", &[&["netns", "exec", &ns, "nft"], args].concat())
    }

    /// Returns how many connections from `from` there are to the server of `host`, by its kernel.
    pub(crate) fn connections(&self, host: Host, from: Host) -> usize {
        let args = [
            "-H",
            "-t",
            "-n",
            "state",
            "established",
            "sport",
            "=",
            ":5100",
            "dst",
            from.ip(),
        ];
        self.on(host, "ss", &args).lines().count()
    }

    /// Runs a future on a host, on a thread of its own.
    pub(crate) fn visit<T: Send>(&self, host: Host, visit: impl AsyncFnOnce() -> T + Send) -> T {
        let namespace = format!("/run/netns/{}", self.namespace(host.name()));
        let visited = || {
            let file = File::open(namespace).expect("the namespace is there");
            enter(&file);
            let runtime = Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(visit())
        };
        let visit = std::thread::scope(|scope| scope.spawn(visited).join());
        visit.unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// Connects a clerk. Call it on a host of clients.
    pub(crate) async fn clerk() -> Clerk {
        let clerk = Clerk::builder(servers()).timeout(LONG).connect().await;
        clerk.expect("the pair answers")
    }

    fn reports(&self) -> Vec<ServerReport> {
        self.visit(Host::C, Self::ask_both)
    }

    /// Asks both servers for their status. Call it on a host of clients.
    pub(crate) async fn ask_both() -> Vec<ServerReport> {
        let network: Arc<dyn Network> = Arc::new(SystemNetwork::default());
        status(&network, &servers(), Duration::from_secs(1)).await
    }

    /// Returns the status of a server, if it answers.
    pub(crate) fn status(&self, server: ServerId) -> Option<ServerStatus> {
        self.reports().swap_remove(server.index()).status.ok()
    }

    pub(crate) fn wait_whole(&self) {
        wait("the pair is whole", || is_whole(&self.reports()));
    }

    pub(crate) fn wait_alone(&self, server: ServerId) {
        wait("a server goes on alone", || {
            let status = self.status(server);
            status.is_some_and(|status| status.role == RoleName::Standalone)
        });
    }
}

/// The pair's addresses, as clients use them.
fn servers() -> Servers {
    let addresses = [Host::A, Host::B].map(|host| format!("{}:5100", host.ip()));
    let [a, b] = addresses;
    Servers::new(a, b).expect("two addresses")
}

fn run(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().expect("it runs");
    assert!(output.status.success(), "{program} {args:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Waits until a condition holds.
pub(crate) fn wait(what: &str, mut condition: impl FnMut() -> bool) {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    runtime.block_on(wait_until(what, LONG, async || condition()));
}
