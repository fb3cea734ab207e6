//! The HTTP examples: no work goes on once the next holder has the lock.

use std::os::unix::process::ExitStatusExt as _;
use std::process;

use futures::future::join_all;
use lockservice_test_support::skip::skip;
use rustix::process::Signal;
use tempfile::NamedTempFile;
use tokio::io::{AsyncWriteExt as _, copy, copy_bidirectional, sink};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::process::Command;
use tokio::sync::watch;

use super::api::Api;
use crate::support::group::Group;
use crate::support::program::Program;

/// Runs `$WORK` as a grandchild. Every script here is run by `sh` in the examples' directory.
const SHELL: &str = r#"exec sh lock.sh "$NAME" sh -c 'sh -c "$WORK"; :'"#;

/// Runs `$BLOCK` under the lock, and then does in Python what [`WORK`] does.
const PYTHON: &str = r#"exec python3 -uBc "$PROGRAM""#;

const PROGRAM: &str = r#"
import os, threading, time, lock
def hold():
    with lock.lock(os.environ["NAME"], os.getenv("WAIT", "1m"), lease_seconds=15) as token:
        exec(os.getenv("BLOCK", ""))
        print(token)
        while os.path.exists(os.environ["FLAG"]): time.sleep(0.2)
        print("working")
threading.Thread(target=hold).start() if os.getenv("THREAD") else hold()
"#;

/// Prints its token, and then a line if it lives to see `$FLAG` removed.
const WORK: &str = r#"trap "" TERM; echo $LOCK_TOKEN
while [ -e "$FLAG" ]; do sleep 0.2; done; echo working"#;

/// Starts the servers, or says that the test is skipped.
async fn start(group: Group) -> Option<Api> {
    start_if_installed(group, ["curl", "python3"]).await
}

async fn start_if_installed(group: Group, programs: [&str; 2]) -> Option<Api> {
    for program in programs {
        let version = process::Command::new(program).arg("--version").output();
        if !version.is_ok_and(|output| output.status.success()) {
            skip(&format!("the HTTP examples need {program}"));
            return None;
        }
    }
    Some(Api::start(group).await)
}

fn shell(urls: &str, name: &str) -> Command {
    let mut command = Command::new("sh");
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/http"));
    command.envs([("LOCK_URLS", urls), ("LOCK_LEASE_SECONDS", "15")]);
    command.envs([("NAME", name), ("WORK", WORK), ("PROGRAM", PROGRAM)]);
    command.env("no_proxy", "*");
    for variable in [
        "LOCK_TLS_CA",
        "LOCK_TLS_CERT",
        "LOCK_TLS_KEY",
        "LOCK_ACCESS_TOKEN",
    ] {
        command.env_remove(variable);
    }
    command
}

/// A running example.
struct Job {
    program: Program,
    flag: NamedTempFile,
}

impl Job {
    fn start(urls: &str, name: &str, script: &str) -> Self {
        let flag = NamedTempFile::new().expect("a file");
        let mut command = shell(urls, name);
        command.args(["-c", script]).env("FLAG", flag.path());
        let program = Program::start(command);
        Self { program, flag }
    }

    async fn token(&mut self) -> u64 {
        self.program.line().await.parse().expect("a token")
    }

    /// Lets the work end. Returns the status as a shell shows it, the rest of stdout, and stderr.
    async fn finish(mut self) -> (i32, String, String) {
        drop(self.flag);
        let (out, err) = self.program.rest().await;
        let status = self.program.exited().await;
        let code = status.code().or_else(|| Some(128 + status.signal()?));
        (code.expect("it has exited"), out, err)
    }
}

#[derive(Clone, Copy)]
enum Proxy {
    Forwards,
    Silent,
    Resets,
    Replies(u16),
}

/// Returns the URL of a proxy in front of the first server.
async fn proxy(api: &Api, behaviour: watch::Receiver<Proxy>) -> String {
    proxy_by(api, move || *behaviour.borrow()).await
}

/// The same for a proxy that treats its first connections as `script` says, and forwards the rest.
async fn scripted_proxy(api: &Api, script: &'static [Proxy]) -> String {
    let mut script = script.iter().copied();
    proxy_by(api, move || script.next().unwrap_or(Proxy::Forwards)).await
}

async fn proxy_by(api: &Api, mut behaviour: impl FnMut() -> Proxy + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let server = api.addresses[0].clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve(client, server.clone(), behaviour()));
        }
    });
    url
}

async fn serve(mut client: TcpStream, server: String, proxy: Proxy) -> std::io::Result<u64> {
    match proxy {
        Proxy::Forwards => {
            copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?).await?;
        }
        // Closing a connection with unread data resets it.
        Proxy::Resets => return client.readable().await.map(|()| 0),
        Proxy::Silent => {}
        Proxy::Replies(status) => {
            let reply = format!("HTTP/1.1 {status} Error\r\nContent-Length: 6\r\n\r\n<html>");
            client.write_all(reply.as_bytes()).await?;
        }
    }
    copy(&mut client, &mut sink()).await
}

/// Returns the URLs of five proxies, and the switch for all of them.
async fn five_proxies(api: &Api) -> (String, watch::Sender<Proxy>) {
    let (switch, behaviour) = watch::channel(Proxy::Forwards);
    let urls = join_all((0..5).map(|_| proxy(api, behaviour.clone()))).await;
    (urls.join(" "), switch)
}

/// Waits for a lock in a session with this lease, and returns the session.
async fn take(api: &Api, name: &str, lease: &str) -> String {
    let session = api.open(0, &format!("lease={lease}")).await;
    let form = format!("name={name}&wait=1m");
    api.acquire(0, &session, &form).await;
    session
}

/// Lets more than the examples' lease pass on the servers' clock.
async fn outlast_a_lease(api: &Api, timer: &str) {
    take(api, timer, "16s").await;
    take(api, timer, "1m").await;
}

async fn assert_nothing_held(api: &Api) {
    let (_, locks) = api.ask(0, "GET /v1/locks", "", "").await;
    assert_eq!(locks["locks"], serde_json::json!([]));
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_examples_get_past_dead_servers_and_proxy_errors() {
    let Some(api) = start(Group::cluster()).await else {
        return;
    };
    // The socket is bound but does not listen, so connections to its port are refused.
    let dead = TcpSocket::new_v4().expect("a socket");
    dead.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let mut urls = vec![format!(
        "http://{}",
        dead.local_addr().expect("it is bound")
    )];
    for status in [502, 504] {
        urls.push(proxy(&api, watch::channel(Proxy::Replies(status)).1).await);
    }
    let urls = format!("{} {}", urls.join(" "), api.urls());
    for (script, status, expected) in [
        (
            "echo in | sh lock.sh 'a b/%' sh -c 'cat; exit 3'",
            3,
            "in\n",
        ),
        ("sh lock.sh a echo no stdin <&-", 0, "no stdin\n"),
        ("python3 lock.py", 0, "the lock is held by token"),
    ] {
        let (code, out, err) = Job::start(&urls, "", script).finish().await;
        assert_eq!((code, &*err), (status, ""), "{script}");
        assert!(out.starts_with(expected), "{script}: {out}");
        assert_nothing_held(&api).await;
    }
}

async fn stops_in_time(api: &Api, name: String, script: &str) {
    let (urls, switch) = five_proxies(api).await;
    let mut job = Job::start(&urls, &name, script);
    job.token().await;
    switch.send_replace(Proxy::Silent);
    take(api, &name, "1m").await;
    switch.send_replace(Proxy::Forwards);
    let (_, out, err) = job.finish().await;
    assert_eq!(out, "", "{script}: {err}");
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn with_silent_servers_all_work_stops_before_the_next_holder_starts() {
    let Some(api) = start(Group::pair()).await else {
        return;
    };
    let scripts = [
        SHELL.to_owned(),
        format!("{SHELL} | cat & wait"),
        r#"sh lock.sh "$NAME" sh -c '(sh -c "$WORK" &) | cat'"#.to_owned(),
        PYTHON.to_owned(),
        format!("{PYTHON} | cat & wait"),
        format!("export THREAD=1; {PYTHON}"),
    ];
    let cases = scripts.iter().enumerate();
    join_all(cases.map(|(case, script)| stops_in_time(&api, case.to_string(), script))).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn one_responding_server_keeps_the_lock_and_the_place_in_the_queue() {
    let Some(api) = start(Group::pair()).await else {
        return;
    };
    let case = async |name, script| {
        let (urls, switch) = five_proxies(&api).await;
        let mut holder = Job::start(&format!("{urls} {}", api.urls()), name, script);
        let token = holder.token().await;
        switch.send_replace(Proxy::Silent);
        let mut waiter = Job::start(&api.urls(), name, script);
        api.has_waiters(0, name, 1).await;
        outlast_a_lease(&api, &format!("{name}-timer")).await;
        switch.send_replace(Proxy::Replies(502));
        let finished = (0, "working\n".to_owned(), String::new());
        assert_eq!(holder.finish().await, finished, "{script}");
        assert!(waiter.token().await > token);
        assert_eq!(waiter.finish().await, finished, "{script}");
    };
    tokio::join!(case("sh", SHELL), case("py", PYTHON));
}

/// A pair that has lost its state waits for the old holders only for 5 s, whatever their lease.
#[tokio::test]
async fn the_examples_notice_a_loss_long_before_their_lease_is_due() {
    let Some(api) = start(Group::pair()).await else {
        return;
    };
    let scripts = [
        "LOCK_LEASE_SECONDS=3600 exec sh lock.sh a sh -c 'echo $LOCK_TOKEN; exec sleep 3600'",
        "exec python3 -uBc 'import lock, time
with lock.lock(\"b\", lease_seconds=3600) as token: time.sleep(1); print(token); time.sleep(3600)'",
    ];
    for (name, script) in ["a", "b"].into_iter().zip(scripts) {
        let mut job = Job::start(&api.urls(), name, script);
        let token = format!("--token={}", job.token().await);
        let mut breaking = api.group.lockc(&["break", name, &token, "--reason=test"]);
        breaking.assert().success();
        let (_, _, err) = job.finish().await;
        assert!(err.contains("the lock was lost"), "{script}: {err}");
    }
}

#[tokio::test]
async fn a_forked_child_that_exits_leaves_the_lock_to_its_parent() {
    let Some(api) = start(Group::pair()).await else {
        return;
    };
    let block = "\nif not os.fork(): raise SystemExit\nos.wait()";
    let mut job = Job::start(
        &api.urls(),
        "job",
        &format!("export BLOCK='{block}'; {PYTHON}"),
    );
    let token = job.token().await;
    let (_, lock) = api.ask(0, "GET /v1/lock?name=job", "", "").await;
    assert_eq!(lock["holders"][0]["token"], token, "{lock}");
    assert_eq!(job.finish().await.0, 0);
    assert_nothing_held(&api).await;
}

#[tokio::test]
async fn the_script_refuses_a_time_limit_that_is_not_a_whole_number() {
    for limit in ["1m", "-1", "08"] {
        let script = format!("LOCK_WAIT_SECONDS={limit} sh lock.sh a true");
        let (code, _, err) = Job::start("http://unused", "", &script).finish().await;
        assert!(code == 2 && err.contains("LOCK_WAIT_SECONDS"), "{err}");
    }
}

#[tokio::test]
async fn the_urls_may_be_separated_by_commas() {
    let Some(api) = start(Group::pair()).await else {
        return;
    };
    for separator in [",", ", "] {
        let urls = api.urls().replace(' ', separator);
        for script in ["sh lock.sh a true", "python3 lock.py"] {
            let (code, _, err) = Job::start(&urls, "", script).finish().await;
            assert_eq!((code, &*err), (0, ""), "{script}");
        }
    }
}

/// The shell block of the pages on HTTP that has `text`.
fn documented(text: &str) -> &'static str {
    let pages = concat!(
        include_str!("../../../../docs/http.md"),
        include_str!("../../../../docs/job-api.md")
    );
    let blocks = pages.split("```sh\n").skip(1);
    let mut blocks = blocks.filter_map(|rest| rest.split("```").next());
    blocks.find(|block| block.contains(text)).expect("a block")
}

#[tokio::test]
async fn the_first_example_of_the_docs_holds_and_releases_a_lock() {
    let Some(api) = start_if_installed(Group::pair(), ["curl", "jq"]).await else {
        return;
    };
    let script = documented("/v1/locks/acquire").replace("127.0.0.1:5190", &api.addresses[0]);
    let (code, out, err) = Job::start("", "", &format!("set -e\n{script}"))
        .finish()
        .await;
    assert_eq!(code, 0, "{err}");
    assert!(out.contains("\"tokens\": [\n"), "{out}");
    assert_nothing_held(&api).await;
}

#[tokio::test]
async fn the_first_example_of_the_docs_repeats_a_503_and_exits_without_a_lock() {
    use Proxy::{Forwards, Replies};
    let Some(api) = start_if_installed(Group::pair(), ["curl", "jq"]).await else {
        return;
    };
    let refuses_each_once = &[Replies(503), Forwards, Replies(503), Forwards, Replies(503)];
    for (replies, works) in [(&refuses_each_once[..], true), (&[Replies(409)], false)] {
        let url = scripted_proxy(&api, replies).await;
        let script = documented("/v1/locks/acquire").replace("http://127.0.0.1:5190", &url);
        let script = script.replace("\nsession=", "\necho works\nsession=");
        let (code, out, err) = Job::start("", "", &script).finish().await;
        assert_eq!((code == 0, out.contains("works")), (works, works), "{err}");
        assert_nothing_held(&api).await;
    }
}

/// Points a script of the manual at the first of `LOCK_URLS`.
fn at_first_url(script: &str) -> String {
    let rest = script.strip_prefix("url=http://127.0.0.1:5190\n");
    format!("url=${{LOCK_URLS%% *}}\n{}", rest.expect("it sets its URL"))
}

#[tokio::test]
async fn the_poll_loop_of_the_docs_waits_for_the_lock() {
    let Some(api) = start_if_installed(Group::pair(), ["curl", "jq"]).await else {
        return;
    };
    let holder = api.open(0, "lease=1h").await;
    let token = api.acquire(0, &holder, "name=backup").await;
    let script = at_first_url(documented("poll=true")) + "echo $token";
    let url = scripted_proxy(&api, &[Proxy::Resets, Proxy::Forwards, Proxy::Resets]).await;
    let mut job = Job::start(&url, "", &script);
    api.has_waiters(0, "backup", 1).await;
    api.release(0, &holder, "name=backup").await;
    assert!(job.token().await > token);
}

#[tokio::test]
async fn the_job_of_the_docs_runs_until_it_has_succeeded_also_through_outages() {
    use Proxy::{Forwards, Replies, Resets, Silent};
    let Some(api) = start_if_installed(Group::pair(), ["curl", "jq"]).await else {
        return;
    };
    let recipe = documented("/v1/locks/record").replace("$(date +%s)", "1933124400");
    // The acquire, the recording and the close each fail at first.
    let outages = &[
        Resets,
        Replies(503),
        Forwards,
        Resets,
        Silent,
        Forwards,
        Resets,
    ];
    let failing = scripted_proxy(&api, outages).await;
    let loses_lock = r#"curl -fs -H "$session" -d name=reports/hourly $url/v1/locks/release"#;
    for (urls, report, code, output, outcome) in [
        (api.urls(), "sh -c 'echo no; exit 3'", 3, "no\n", "failed"),
        (api.urls(), "sh -c 'exit 137'", 137, "", "at_most"),
        (api.urls(), loses_lock, 1, "", ""),
        (failing, "echo ran", 0, "ran\n", "succeeded"),
        (api.urls(), "echo again", 0, "", "succeeded"),
    ] {
        let recipe = recipe.replace("./report", report);
        let script = at_first_url(&recipe);
        let (status, out, err) = Job::start(&urls, "", &script).finish().await;
        assert_eq!((status, &*out), (code, output), "{err}");
        let (_, lock) = api.ask(0, "GET /v1/lock?name=reports/hourly", "", "").await;
        assert_eq!(lock["state"], "free");
        let (_, history) = api.ask(0, "GET /v1/history", "", "").await;
        let last = history["grants"].as_array().and_then(|it| it.last());
        let reported = last.expect("a grant")["outcome"].as_str();
        assert_eq!(reported.unwrap_or_default(), outcome, "{report}");
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_follow_loop_of_the_docs_outlasts_a_leader_that_hangs() {
    for group in [Group::pair(), Group::cluster()] {
        let Some(api) = start_if_installed(group, ["curl", "jq"]).await else {
            return;
        };
        let session = api.open(0, "lease=1h").await;
        api.acquire(0, &session, "name=db/leader&value=one").await;
        let script = format!("urls=$LOCK_URLS\n{}", documented("/v1/locks/observe"));
        let mut job = Job::start(&api.urls(), "", &script);
        assert_eq!(job.program.line().await, "\"one\"");
        api.group.signal(0, Signal::STOP);
        api.ask(
            1,
            "POST /v1/locks/value",
            &session,
            "name=db/leader&value=two",
        )
        .await;
        assert_eq!(job.program.line().await, "\"two\"");
    }
}

#[cfg(target_os = "linux")] // The options of `script` differ on other systems.
#[tokio::test]
async fn the_command_of_the_script_can_use_the_terminal() {
    let Some(api) = start(Group::pair()).await else {
        return;
    };
    let mut script = shell(&api.urls(), "job");
    script.args(["-c", r#"SHELL=/bin/sh exec script "$@""#, "-"]);
    let line = "sh lock.sh job sh -c 'read a; read b </dev/tty; echo $a+$b'";
    let mut terminal = lockservice_test_support::terminal::Terminal::start(script, line);
    terminal.types("1\n2\n").await;
    terminal.shows("1+2").await;
}
