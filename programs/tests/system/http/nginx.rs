//! The nginx configuration of the manual, at a real nginx.

use std::fs;

use lockservice::testkit::{Proxy, wait_until};
use lockservice_test_support::skip::skip;
use rustix::process::Signal;
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::timeout;

use super::api::Api;
use crate::support::group::{Group, TIMEOUT};
use crate::support::program::Program;

const NGINX: &str = "nginx";

/// The manual's configuration, with these addresses and with all files in nginx's prefix.
fn configuration(listen: &str, servers: &[String]) -> String {
    let page = include_str!("../../../../docs/load-balancers.md");
    let (_, rest) = page.split_once("```nginx\n").expect("a block");
    let (recipe, _) = rest.split_once("```").expect("its end");
    let mut recipe = recipe.replace("127.0.0.1:8080", listen);
    for (port, server) in (5190..).zip(servers) {
        recipe = recipe.replace(&format!("127.0.0.1:{port}"), server);
    }
    assert!(!recipe.contains("127.0.0.1"), "{recipe}");
    let modules = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = modules.map(|it| format!("{it}_temp_path nginx;")).join(" ");
    format!(
        "daemon off; master_process off; pid nginx.pid; error_log nginx.log; events {{}}\n\
         http {{ access_log off; {paths}\n{recipe} }}"
    )
}

/// Starts nginx before `servers`, and adds its address to those of `api`. `None` without nginx.
async fn start(api: &mut Api, servers: &[String]) -> Option<Program> {
    if Command::new(NGINX).arg("-v").output().await.is_err() {
        skip(&format!("the recipe for a reverse proxy needs {NGINX}"));
        return None;
    }
    let listen = api.group.socket("proxy");
    let file = api.group.path().join("nginx.conf");
    fs::write(&file, configuration(&listen, servers)).expect("it is written");
    let mut nginx = Command::new(NGINX);
    nginx.arg("-p").arg(api.group.path()).arg("-c").arg(file);
    let nginx = Program::start(nginx);
    let listens = async || {
        UnixStream::connect(listen.trim_start_matches("unix:"))
            .await
            .is_ok()
    };
    wait_until("nginx listens", TIMEOUT, listens).await;
    api.addresses.push(listen);
    Some(nginx)
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn an_acquire_through_nginx_does_not_wait_for_a_host_that_has_vanished() {
    let mut api = Api::start_on_sockets(Group::pair()).await;
    let server = api.addresses[0].parse().expect("an address");
    let host = Proxy::start(server).await.expect("a proxy");
    let mut servers = api.addresses.clone();
    let proxy = servers.len();
    servers.push(host.addr().to_string().replace("127.0.0.1", "localhost"));
    let Some(_nginx) = start(&mut api, &servers).await else {
        return;
    };
    let session = api.open(proxy, "lease=1h").await;
    let ask_each_server = async || {
        for _ in &servers {
            let acquire = api.acquire(proxy, &session, "name=job");
            timeout(TIMEOUT, acquire).await.expect("nginx answers");
        }
    };
    ask_each_server().await;
    // Open connections fall silent, and new ones fail.
    host.drop_replies();
    host.refuse_new();
    ask_each_server().await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn every_renewal_through_nginx_is_answered_while_a_server_hangs() {
    let mut api = Api::start_on_sockets(Group::cluster()).await;
    let servers = api.addresses.clone();
    let proxy = servers.len();
    let Some(_nginx) = start(&mut api, &servers).await else {
        return;
    };
    let session = api.open(proxy, "lease=1h").await;
    let token = api.acquire(proxy, &session, "name=job").await;
    api.group.signal(0, Signal::STOP);
    // nginx uses the servers in turn, so one of these renewals goes first to the hung server.
    for _ in 0..api.group.size() {
        let is_renewed = async || {
            let renewal = api.ask(proxy, "POST /v1/sessions/renew", &session, "");
            let (_, renewed) = timeout(TIMEOUT, renewal).await.expect("nginx answers");
            renewed["tokens"][0] == token
        };
        wait_until("the session is renewed", TIMEOUT, is_renewed).await;
    }
}
