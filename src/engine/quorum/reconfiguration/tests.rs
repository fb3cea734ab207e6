use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::sleep;

use crate::administration::{Client, connect, form};
use crate::engine::quorum::entry::{Entry, Membership};
use crate::engine::quorum::protocol::{Append, Appended, ConsensusClient, Position, Vote};
use crate::rpc::{Batcher, Purpose, dial, without_deadline};
use crate::server::simulated::SimulatedDisk;
use crate::server::{MemberOptions, Server};
use crate::service::Versions;
use crate::testkit::wait_until;
use crate::transport::{Addr, MemoryNetwork, Network};
use crate::types::{ClusterId, MemberId, Term};

const TIMEOUT: Duration = Duration::from_mins(1);

struct Member {
    id: MemberId,
    address: Addr,
    disk: SimulatedDisk,
    administrator: Client,
    task: AbortHandle,
}

impl Member {
    async fn start(network: &Arc<dyn Network>, number: u64) -> Self {
        let address: Addr = format!("memory:{number}").parse().unwrap();
        let mut options = MemberOptions::new("unused".into(), address.clone());
        options.network = network.clone();
        let disk = SimulatedDisk::new(number << 32);
        let server = Server::bind_simulated(options, &disk).await.unwrap();
        let task = tokio::spawn(server.run(pending())).abort_handle();
        let administrator = connect(network, &address).await.unwrap();
        let description = administrator.describe(without_deadline()).await.unwrap();
        Self {
            id: description.member,
            address,
            disk,
            administrator,
            task,
        }
    }

    /// The number of members, if this one leads.
    async fn leads(&self) -> Option<usize> {
        let members = self.administrator.members(without_deadline()).await;
        members.unwrap().ok().map(|it| it.len())
    }
}

/// Returns an idle cluster, whose first member leads.
async fn cluster() -> (Arc<dyn Network>, ClusterId, [Member; 3]) {
    let network: Arc<dyn Network> = Arc::new(MemoryNetwork::default());
    let mut members = [
        Member::start(&network, 1).await,
        Member::start(&network, 2).await,
        Member::start(&network, 3).await,
    ];
    let addresses = members.each_ref().map(|it| it.address.clone());
    let cluster = form(&network, &addresses).await.unwrap();
    // The paused clock advances only while no member has work.
    sleep(TIMEOUT).await;
    wait_until("a member leads", TIMEOUT, async || {
        members.rotate_left(1);
        members[0].leads().await.is_some()
    })
    .await;
    (network, cluster, members)
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_the_first_commit_of_a_new_leader() {
    let (_network, _, members) = cluster().await;
    for member in &members {
        member.disk.set_sync_time(Duration::from_millis(500));
    }
    let [old, new, _] = &members;
    let transferred = old.administrator.transfer(without_deadline(), new.id).await;
    assert_eq!(transferred.unwrap(), Ok(()));
    let removed = new.administrator.remove(without_deadline(), old.id).await;
    assert_eq!(removed.unwrap(), Ok(()));
    assert_eq!(new.leads().await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_leader_completes_the_joint_consensus_that_an_older_release_has_begun() {
    let (network, cluster, members) = cluster().await;
    let [old, one, other] = &members;
    let progress = old.administrator.progress(without_deadline()).await;
    let (term, index) = progress.unwrap().unwrap();
    old.task.abort();

    // The test sends the last entry of the old leader, in a term that no election has reached.
    let joint = Entry::Membership(Membership {
        voters: vec![[old.id, one.id, other.id].into(), [one.id, other.id].into()],
        members: members
            .iter()
            .map(|it| (it.id, it.address.clone()))
            .collect(),
    });
    let at = Position {
        term: Term(term.0 + 10),
        index: index + 1,
    };
    let append = Append {
        leader: Vote {
            term: at.term,
            candidate: old.id,
            is_elected: true,
        },
        previous: Some(Position { term, index }),
        entries: vec![(at, joint.encode())],
        committed: None,
    };
    for member in [one, other] {
        let purpose = Purpose::Member {
            from: old.id,
            to: member.id,
            cluster,
        };
        let stream = dial(&*network, &member.address, purpose).await.unwrap();
        let (client, dispatch) = Batcher::over(stream, Versions::OURS.newest, 1);
        tokio::spawn(dispatch);
        let client = ConsensusClient::from(client);
        let appended = client.append(without_deadline(), append.clone()).await;
        assert_eq!(appended.unwrap(), Ok(Appended::Done));
    }

    wait_until("two members are left", TIMEOUT, async || {
        one.leads().await == Some(2) || other.leads().await == Some(2)
    })
    .await;
}
