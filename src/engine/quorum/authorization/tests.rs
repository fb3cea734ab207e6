use std::sync::Arc;

use bytes::Bytes;

use crate::administration::form;
use crate::engine::quorum::protocol::{
    Append, Candidacy, ConsensusClient, SnapshotMeta, SnapshotPart, Transfer, Unanswered, Vote,
};
use crate::engine::quorum::tests::fixtures::Member;
use crate::engine::simulated::SimulatedDisk;
use crate::rpc::{Batcher, Purpose, dial, without_deadline};
use crate::transport::{Addr, MemoryNetwork, Network};
use crate::types::{MemberId, Term};

#[tokio::test(start_paused = true)]
async fn a_member_cannot_lead_or_stand_in_the_name_of_another() {
    let network: Arc<dyn Network> = Arc::new(MemoryNetwork::default());
    let addresses: [Addr; 1] = ["memory:a".parse().unwrap()];
    let disk = SimulatedDisk::new(1 << 32);
    let to = Member::start(&network, addresses[0].clone(), disk).await.id;
    let cluster = form(&network, &addresses).await.unwrap();

    let from = MemberId(2);
    let stream = dial(
        &*network,
        &addresses[0],
        Purpose::Member { from, to, cluster },
    )
    .await;
    let (client, dispatch) = Batcher::over(stream.unwrap(), 1);
    tokio::spawn(dispatch);
    let client = ConsensusClient::from(client);
    for (candidate, expected) in [(MemberId(3), Some(Unanswered)), (from, None)] {
        let leader = Vote {
            term: Term(0),
            candidate,
            is_elected: true,
        };
        let vote = Vote {
            is_elected: false,
            ..leader
        };
        let candidacy = Candidacy {
            vote,
            last: None,
            ignores_lease: false,
        };
        let append = Append {
            leader,
            previous: None,
            entries: vec![],
            committed: None,
        };
        let transfer = Transfer {
            leader,
            to,
            last: None,
        };
        let snapshot = SnapshotMeta::default();
        let part = SnapshotPart {
            leader,
            snapshot,
            number: 1,
            chunk: Bytes::new(),
            is_last: false,
        };
        let errors = [
            client
                .append(without_deadline(), append)
                .await
                .unwrap()
                .err(),
            client
                .vote(without_deadline(), candidacy)
                .await
                .unwrap()
                .err(),
            client
                .pre_vote(without_deadline(), candidacy)
                .await
                .unwrap()
                .err(),
            client
                .transfer(without_deadline(), transfer)
                .await
                .unwrap()
                .err(),
            client
                .install(without_deadline(), part)
                .await
                .unwrap()
                .err(),
        ];
        assert_eq!(errors, [expected; 5]);
    }
}
