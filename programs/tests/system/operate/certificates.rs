//! The procedures of `docs/security.md`, one after the other on the same servers.

use lockservice::testkit::wait_until;
use lockservice_test_support::launch::TIMEOUT;
use rustix::process::Signal;

use super::application::Application;
use super::site::{CLUSTER, PAIR, Site};

const SERVER_FILES: &str = "--tls-ca etc/ca.pem --tls-cert etc/HOST.pem --tls-key etc/HOST-key.pem";
const CLIENT_FILES: &str =
    "export LOCK_TLS_CA=etc/ca.pem LOCK_TLS_CERT=etc/client.pem LOCK_TLS_KEY=etc/client-key.pem";

async fn restart_with(site: &mut Site, options: &str) {
    site.options = format!("{SERVER_FILES} {options}");
    site.rolling_restart().await;
}

/// Runs a script that changes files, and waits until the first `servers` have reloaded them.
async fn install(site: &Site, servers: usize, script: &str) {
    let reloads = |server| site.log(server).matches("policy have changed").count();
    let before: Vec<_> = (0..servers).map(reloads).collect();
    site.sh(script);
    for (server, before) in before.into_iter().enumerate() {
        site.signal(server, Signal::HUP);
        wait_until("it reloads", TIMEOUT, async || reloads(server) > before).await;
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn enabling_tls_and_replacing_a_certificate_the_ca_and_a_key() {
    for hosts in [PAIR, CLUSTER] {
        let mut site = Site::start(hosts).await;
        site.sh("lockc cert init tls; cp -a tls etc");
        restart_with(&mut site, "--tls allow").await;
        site.profile = CLIENT_FILES;
        let mut application = Application::start(&site).await;
        restart_with(&mut site, "--tls prefer").await;
        restart_with(&mut site, "--tls require").await;

        let all = hosts.len();
        for (servers, step) in [
            (
                1,
                "lockc cert renew tls 127.0.0.1; cp tls/127.0.0.1.pem etc",
            ),
            (all, "lockc cert init new; cat new/ca.pem >> etc/ca.pem"),
            (all, "cp new/127.* new/client* etc"),
            (all, "cp new/ca.pem etc"),
            (
                1,
                "lockc cert revoke new 127.0.0.1; lockc cert server new 127.0.0.1
                 cp new/127.0.0.1*.pem etc",
            ),
        ] {
            install(&site, servers, step).await;
            application.check(&site);
        }
        restart_with(&mut site, "--tls-crl new/revoked.crl").await;
        application.check(&site);
        application.stop().await;
    }
}
