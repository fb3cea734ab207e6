use std::time::Duration;

use clap::CommandFactory as _;

use super::*;
use crate::lockd::logs::LogFormat;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    options::tests::parse(line)
}

fn servers(line: &str, group: Option<u64>) -> Vec<ServerOptions> {
    let cli = parse(line).expect(line);
    cli.servers(group, None).expect(line)
}

fn only(line: &str) -> ServerConfig {
    let mut servers = servers(line, None);
    assert_eq!(servers.len(), 1);
    pair(servers.remove(0))
}

fn pair(server: ServerOptions) -> ServerConfig {
    match server {
        ServerOptions::Pair(server) => server,
        ServerOptions::Member(member) => panic!("{member:?} is of no pair"),
    }
}

#[test]
fn the_command_line_is_sound() {
    Cli::command().debug_assert();
}

#[test]
fn primary_is_the_first_server_and_backup_the_second() {
    assert_eq!(only("lockd primary").me, ServerId::A);
    assert_eq!(only("lockd backup").me, ServerId::B);
    let dev = servers("lockd dev", None);
    assert_eq!(
        dev.into_iter()
            .map(|server| pair(server).me)
            .collect::<Vec<_>>(),
        ServerId::BOTH
    );
}

#[test]
fn the_defaults_are_those_of_the_library() {
    let server = only("lockd primary");
    let mut default = ServerConfig::new(server.servers.clone(), ServerId::A);
    // Only `lockd` drains by default, as the library promises to stop within `stop_timeout`.
    default.timing.drain_timeout = Duration::from_secs(4);
    assert_eq!(server.servers, Servers::default());
    assert_eq!(
        (server.timing, server.limits),
        (default.timing, default.limits)
    );
    assert_eq!(
        (server.listen, server.peer_addr, server.alone),
        (None, None, false)
    );
}

#[test]
fn every_option_of_a_server_arrives() {
    let server = only(
        "lockd backup --servers a:1,unix:/b --listen 0.0.0.0:2 --peer-addr c:3 --alone \
         --peer-timeout 500ms --session-ttl 1m --max-connections 1 --max-calls 2 --max-clients \
         3 --max-locks 4 --busy-poll 20us",
    );
    assert_eq!(server.servers.to_string(), "a:1,unix:/b");
    assert_eq!(server.listen, Some(Addr::Tcp("0.0.0.0:2".to_owned())));
    assert_eq!(server.peer_addr, Some(Addr::Tcp("c:3".to_owned())));
    assert!(server.alone);
    assert_eq!(server.timing.peer_timeout, Duration::from_millis(500));
    assert_eq!(server.timing.session_time_to_live, Duration::from_mins(1));
    assert_eq!(server.timing.busy_poll, Duration::from_micros(20));
    let Limits {
        connections,
        calls,
        clients,
        locks,
        ..
    } = server.limits;
    assert_eq!((connections, calls, clients, locks), (1, 2, 3, 4));
}

#[test]
fn options_of_both_programs_stand_before_or_after_the_command() {
    for line in [
        "lockd --servers a:1,b:2 primary",
        "lockd primary --servers a:1,b:2",
    ] {
        assert_eq!(only(line).servers.to_string(), "a:1,b:2");
    }
    let cli = parse("lockd dev --log json --log-filter debug").expect("it parses");
    assert_eq!(
        (cli.logs.log, cli.logs.log_filter.as_str()),
        (LogFormat::Json, "debug")
    );
}

#[test]
fn what_makes_no_sense_is_refused() {
    for line in [
        "lockd",
        "lockd leader",
        "lockd primary --peer-timeout 0s",
        "lockd primary --peer-timeout 0",
        "lockd primary --servers ,",
        "lockd primary --servers a:1,a:1",
        "lockd primary --listen nowhere",
        "lockd primary --max-locks 0",
        "lockd primary --max-memory 1MiB",
        "lockd primary --max-memory much",
        "lockd primary --busy-poll 1s",
        "lockd primary --busy-poll 60",
        "lockd primary --log xml",
        "lockd primary --log-filter a=b=c",
        "lockd dev --alone",
        "lockd dev --quorum 3 --busy-poll 0",
    ] {
        let error = parse(line).expect_err(line);
        assert!(error.use_stderr(), "{line}");
    }
}

#[test]
fn a_cluster_in_one_process_listens_where_it_is_told() {
    let addresses = |line: &str| -> Result<Vec<String>, CountError> {
        let servers = parse(line).expect(line).servers(None, None)?;
        let address = |server| match server {
            ServerOptions::Member(member) => member.listen.to_string(),
            ServerOptions::Pair(server) => panic!("{server:?} is of a pair"),
        };
        Ok(servers.into_iter().map(address).collect())
    };
    let default = ["127.0.0.1:5100", "127.0.0.1:5101", "127.0.0.1:5102"];
    let default = default.map(str::to_owned).to_vec();
    assert_eq!(addresses("lockd dev --quorum 3"), Ok(default));
    let listed = ["a:1", "b:1", "c:1"].map(str::to_owned).to_vec();
    let line = "lockd dev --quorum 3 --servers a:1,b:1,c:1";
    assert_eq!(addresses(line), Ok(listed));
    let error = addresses("lockd dev --quorum 3 --servers a:1,b:1").expect_err("too few");
    assert!(error.to_string().contains("needs 3 addresses"), "{error}");
}

#[test]
fn a_server_need_not_poll() {
    let server = only("lockd primary --busy-poll 0");
    assert_eq!(server.timing.busy_poll, Duration::ZERO);
}

#[test]
fn the_memory_is_that_of_the_control_group_unless_it_is_given() {
    let memory = |line: &str, group| servers(line, group)[0].limits().memory;
    assert_eq!(memory("lockd primary", Some(1 << 30)), Some(1 << 30));
    assert_eq!(memory("lockd primary", None), None);
    assert_eq!(memory("lockd dev", Some(1 << 30)), Some(1 << 29));
    let line = "lockd primary --max-memory 64MiB";
    assert_eq!(memory(line, Some(1 << 30)), Some(64 << 20));
    assert_eq!(
        memory("lockd primary --max-memory none", Some(1 << 30)),
        None
    );
}
