//! Which certificate is admitted for which purpose, under an access policy.

use std::sync::Arc;

use lockservice::clerk::{DialError, Rejection};
use lockservice::internals::administration::{self, Description};
use lockservice::internals::rpc::{Purpose, RunId, dial, without_deadline};
use lockservice::transport::Stream;
use lockservice::types::MemberId;
use lockservice::{Network, ServerId, Servers, SystemNetwork};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use crate::tls::certificates::{Ca, Identity, san};
use crate::tls::cluster::{Cluster, HOSTS};
use crate::tls::pair::{Pair, TIMEOUT};

const POLICY: &str = "[[identity]]\nname = 'ops'\nsan = ['ops']\nroles = ['ops']\n\
                      [role.ops]\nadmin = true\n'*' = ['lock']";

/// Certificates that are not in the policy, and whether each is that of the server on `host`.
fn certificates(ca: &Ca, host: &str) -> [(Identity, bool); 6] {
    let both = || vec![ServerAuth, ClientAuth];
    [
        ("client-only", host, vec![ClientAuth], false),
        ("both-usages", "app.example", both(), false),
        ("no-usage", "app.example", vec![], false),
        ("wildcard", "*.apps.example", both(), false),
        ("host-both-usages", host, both(), true),
        ("host-no-usage", host, vec![], true),
    ]
    .map(|(file, name, usages, is_server)| {
        let identity = ca.issue(file, |it| {
            it.subject_alt_names = vec![san(name)];
            it.extended_key_usages = usages;
        });
        (identity, is_server)
    })
}

fn network(identity: &Identity) -> Arc<dyn Network> {
    identity.tls().over(Arc::new(SystemNetwork::default()))
}

async fn open(identity: &Identity, address: &str, purpose: Purpose) -> Result<Stream, Rejection> {
    let address = address.parse().expect("an address");
    let dialed = dial(&*network(identity), &address, purpose).await;
    dialed.map_err(|error| match error {
        DialError::Rejected(why) => why,
        error => panic!("{error}"),
    })
}

/// A cluster that has bootstrapped itself, and holds the lock `x`.
struct Guarded {
    cluster: Cluster,
    ops: Identity,
    access: Vec<String>,
}

impl Guarded {
    async fn start() -> Self {
        Self::with_policy(Some(POLICY)).await
    }

    async fn with_policy(policy: Option<&str>) -> Self {
        let mut cluster = Cluster::new();
        let access: Vec<_> = policy
            .iter()
            .flat_map(|it| cluster.write_policy(it))
            .collect();
        let servers = format!("--servers={}", cluster.list());
        let options = [access.clone(), vec![servers, "--bootstrap".to_owned()]].concat();
        cluster.start_three(&options).await;
        let ops = cluster.ca.client("ops");
        cluster.wait_until_whole(Some(&ops)).await;
        let this = Self {
            cluster,
            ops,
            access,
        };
        this.expect(&[0, 1, 2], &["lock", "x"], 0);
        this
    }

    async fn run(&mut self, member: usize) {
        self.cluster.start(member, &self.access).await;
    }

    async fn add(&mut self, member: usize) {
        self.run(member).await;
        self.expect(
            &[0, 1],
            &["members", "add", &self.cluster.addresses[member]],
            0,
        );
    }

    /// Runs `lockc` as the administrator.
    #[track_caller]
    fn expect(&self, servers: &[usize], args: &[&str], code: i32) {
        let servers: Vec<_> = servers
            .iter()
            .map(|it| &*self.cluster.addresses[*it])
            .collect();
        let mut lockc = self.cluster.lockc_as(&self.ops, args);
        lockc
            .env("LOCK_SERVERS", servers.join(","))
            .env("LOCK_TIMEOUT", "40s");
        lockc.assert().code(code);
    }

    async fn describe(&self, member: usize) -> Description {
        let address = self.cluster.addresses[member].parse().expect("an address");
        let client = administration::connect(&network(&self.ops), &address).await;
        client
            .expect("it is admitted")
            .describe(without_deadline())
            .await
            .expect("it replies")
    }

    async fn id(&self, member: usize) -> String {
        self.describe(member).await.member.to_string()
    }

    /// The purpose of a connection to the first member.
    async fn as_member(&self, from: MemberId) -> Purpose {
        let first = self.describe(0).await;
        Purpose::Member {
            from,
            to: first.member,
            cluster: first.cluster.expect("it has one"),
        }
    }
}

#[tokio::test]
async fn a_pair_admits_only_the_certificate_of_the_other_host() {
    let mut pair = Pair::new();
    let policy = pair.path().join("access.toml");
    std::fs::write(&policy, POLICY).expect("a file");
    let access = format!("--access={}", policy.display());
    pair.start(0, &pair.ca.server(HOSTS[0]), &[&access]).await;
    let servers = Servers::of(pair.addresses.clone())
        .expect("a pair")
        .fingerprint();
    let peer = Purpose::Peer {
        from: ServerId::B,
        servers,
        run: RunId(1),
    };
    for (identity, is_server) in certificates(&pair.ca, HOSTS[1]) {
        for (purpose, expected) in [
            (peer, (!is_server).then_some(Rejection::NotThatServer)),
            (Purpose::Administration, Some(Rejection::NotAdmin)),
        ] {
            let opened = open(&identity, &pair.addresses[0], purpose).await;
            assert_eq!(opened.err(), expected, "{identity:?} for {purpose:?}");
        }
    }
}

#[tokio::test]
async fn a_cluster_admits_only_the_certificates_of_its_members_hosts() {
    let it = Guarded::start().await;
    let ca = &it.cluster.ca;
    let first = &it.cluster.addresses[0];
    let known = it.as_member(it.describe(1).await.member).await;
    for (identity, is_member) in certificates(ca, HOSTS[1]) {
        for (purpose, why) in [
            (known, Rejection::NotThatServer),
            (it.as_member(MemberId(0)).await, Rejection::NotThatServer),
            (Purpose::Administration, Rejection::NotAdmin),
        ] {
            let opened = open(&identity, first, purpose).await;
            assert_eq!(
                opened.err(),
                (!is_member).then_some(why),
                "{identity:?} for {purpose:?}"
            );
        }
    }
    for other in [
        &it.ops,
        &ca.issue("third", |it| it.subject_alt_names = vec![san(HOSTS[2])]),
    ] {
        assert_eq!(
            open(other, first, known).await.err(),
            Some(Rejection::NotThatServer)
        );
    }
}

#[tokio::test]
async fn a_new_server_admits_only_the_hosts_of_its_list() {
    let mut cluster = Cluster::new();
    let [access] = cluster.write_policy(POLICY);
    let options = [
        access,
        "--servers=a.lock.example:1,b.lock.example:1".to_owned(),
    ];
    cluster.start(0, &options).await;
    let covering = cluster.ca.issue("covering", |it| {
        it.subject_alt_names = vec![san("*.lock.example")];
    });
    let certificates = certificates(&cluster.ca, "a.lock.example").into_iter();
    for (identity, is_listed) in certificates.chain([(covering, true)]) {
        let opened = open(&identity, &cluster.addresses[0], Purpose::Administration).await;
        assert_eq!(opened.is_ok(), is_listed, "{identity:?}");
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn removal_ends_the_connections_and_the_rights_of_a_member() {
    let it = Guarded::start().await;
    let first = &it.cluster.addresses[0];
    let id = it.describe(2).await.member;
    let removed = it
        .cluster
        .ca
        .issue("removed", |it| it.subject_alt_names = vec![san(HOSTS[2])]);
    let mut streams = vec![];
    for purpose in [it.as_member(id).await, Purpose::Administration] {
        streams.push((
            purpose,
            open(&removed, first, purpose)
                .await
                .expect("it is a member"),
        ));
    }
    it.expect(&[0, 1], &["members", "remove", &id.to_string()], 0);
    for (purpose, mut stream) in streams {
        assert!(
            timeout(TIMEOUT, stream.read_u8())
                .await
                .expect("it is closed")
                .is_err()
        );
        assert!(open(&removed, first, purpose).await.is_err(), "{purpose:?}");
    }
    it.cluster.logs(2, "removed from its cluster").await;
    it.expect(&[0, 1], &["members", "add", &it.cluster.addresses[2]], 0);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_member_that_slept_votes_for_one_that_joined_meanwhile() {
    let mut it = Guarded::start().await;
    it.cluster.kill(2);
    it.add(3).await;
    it.add(4).await;
    it.cluster.kill(1);
    it.expect(&[0, 3], &["lock", "y"], 0);
    it.cluster.kill_all();
    // Of these three members, only the new one (3) has a log recent enough to be elected, and it
    // needs both other votes.
    for member in [1, 2, 3] {
        it.run(member).await;
    }
    it.expect(&[2, 3], &["lock", "y"], 1);
}

/// Returns a cluster whose running majority is a member that was down during a membership change,
/// and a new member that it has never heard of.
async fn strangers(policy: Option<&str>) -> Guarded {
    let mut it = Guarded::with_policy(policy).await;
    it.cluster.kill(2);
    it.add(3).await;
    it.expect(&[1, 3], &["members", "remove", &it.id(0).await], 0);
    it.cluster.kill(0);
    it.cluster.kill(1);
    it.run(2).await;
    it
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn without_a_policy_a_member_that_knows_no_running_one_rejoins_by_itself() {
    strangers(None).await.expect(&[2, 3], &["lock", "x"], 1);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn under_a_policy_a_member_that_knows_no_running_one_needs_an_introduction() {
    let it = strangers(Some(POLICY)).await;
    it.cluster
        .logs(2, "`lockc members init` with the members that are running")
        .await;
    it.expect(&[2, 3], &["members", "init"], 0);
    it.expect(&[2, 3], &["lock", "x"], 1);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_member_moves_to_another_host_once_an_administrator_names_it() {
    let mut it = Guarded::start().await;
    it.cluster.kill(2);
    std::fs::rename(it.cluster.data_dir(2), it.cluster.data_dir(3)).expect("it moves");
    it.run(3).await;
    it.cluster.logs(3, "its new host is not trusted").await;
    it.expect(&[0, 1, 3], &["members", "init"], 0);
    it.cluster
        .logs(
            1,
            &format!("{} at {}", it.id(3).await, it.cluster.addresses[3]),
        )
        .await;
    it.cluster.kill(0);
    it.expect(&[1, 3], &["lock", "x"], 1);
}
