//! Servers that bootstrap alone under a name with several addresses, as the replicas of a scaled
//! Compose service do. Each has its own `/etc/hosts`, in a mount namespace.

use std::fs;

use lockservice::testkit::{Process, Reserved, wait_until};
use lockservice_test_support::launch::{Launch, TIMEOUT};
use lockservice_test_support::skip::{skip, skip_without_root};

use crate::support::lockc::Lockc;
use crate::support::missing_namespaces;

const HOSTS: [&str; 3] = ["127.0.48.1", "127.0.48.2", "127.0.48.3"];

/// The directory and the port of some replicas.
struct Service {
    place: tempfile::TempDir,
    port: String,
    _reserved: Reserved,
}

impl Service {
    fn new() -> Self {
        let reserved = Reserved::tcp().expect("a port");
        let address = reserved.addr().to_string();
        Self {
            place: tempfile::tempdir().expect("a directory"),
            port: address.rsplit(':').next().expect("a port").to_owned(),
            _reserved: reserved,
        }
    }

    /// Starts a replica that listens on `listen`, and resolves the name to `hosts`.
    fn start(&self, listen: &str, hosts: &[&str], options: &str) -> Process {
        let place = self.place.path();
        let port = &self.port;
        let lines: Vec<_> = hosts.iter().map(|host| format!("{host} locks\n")).collect();
        fs::write(place.join(format!("{listen}.hosts")), lines.concat()).expect("a file");
        let line = format!(
            "member --data-dir {listen} --listen {listen}:{port} --advertise locks:{port} \
             --servers locks:{port} --bootstrap {options}"
        );
        Launch::lockd(line.split_whitespace())
            .under(["unshare", "--mount"])
            .after(format!("mount --bind {listen}.hosts /etc/hosts"))
            .env("RESOLV_MULTI", "on")
            .spawn(place)
    }

    /// Starts three replicas, each of which finds its own address first.
    fn start_three(&self, options: &str) -> [Process; 3] {
        [0, 1, 2].map(|replica| {
            let mut hosts = HOSTS;
            hosts.rotate_left(replica);
            self.start(hosts[0], &hosts, options)
        })
    }
}

/// Returns the log of a replica once it has bootstrapped, or has decided not to.
async fn decision(replica: &Process) -> String {
    let has_decided = async || {
        let log = replica.log();
        log.contains("not bootstrapping") || log.contains("bootstrapped")
    };
    wait_until("it has decided", TIMEOUT, has_decided).await;
    replica.log()
}

async fn assert_none_bootstraps(replicas: &[Process]) {
    for replica in replicas {
        let log = decision(replica).await;
        assert!(!log.contains("bootstrapped"), "{log}");
        assert!(log.contains("give each server a name of its own"), "{log}");
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn replicas_that_share_a_name_form_no_cluster() {
    if let Some(why) = missing_namespaces(&["--mount"]) {
        return skip(why);
    }
    let service = Service::new();
    assert_none_bootstraps(&service.start_three("")).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn replicas_that_share_a_name_and_its_certificate_form_no_cluster() {
    if let Some(why) = missing_namespaces(&["--mount"]) {
        return skip(why);
    }
    let service = Service::new();
    Lockc::at(format!("locks:{}", service.port))
        .into_assert()
        .current_dir(service.place.path())
        .args(["cert", "init", "tls"])
        .assert()
        .code(0);
    let tls = "--tls-ca tls/ca.pem --tls-cert tls/locks.pem --tls-key tls/locks-key.pem";
    assert_none_bootstraps(&service.start_three(tls)).await;
}

#[tokio::test]
async fn a_server_bootstraps_if_no_other_has_an_address_of_its_name() {
    if let Some(why) = missing_namespaces(&["--mount"]) {
        return skip_without_root(why);
    }
    let service = Service::new();
    // The first server listens on both addresses of its name, and the second on only one.
    let at_both = service.start("locks", &HOSTS[..2], "");
    let at_one = service.start(HOSTS[2], &[HOSTS[2], "127.0.48.4"], "");
    for replica in [at_both, at_one] {
        let log = decision(&replica).await;
        assert!(log.contains("bootstrapped"), "{log}");
    }
}
