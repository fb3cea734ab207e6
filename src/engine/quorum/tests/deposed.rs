//! A leader that still reaches its followers, and does not know that they have voted for another.

use std::time::Duration;

use tarpc::context::current;

use crate::engine::quorum::link::Client;
use crate::engine::quorum::protocol::{Candidacy, Position};
use crate::engine::quorum::tests::fixtures::{Member, cluster};
use crate::protocol::{SessionTerms, connect};
use crate::rpc::{Batcher, Purpose, dial, without_deadline};
use crate::service::Refusal;
use crate::transport::Network;
use crate::types::{ClientId, ClusterId, Lease, MemberId, Term};

/// Gets the vote of `voter` for `candidate`, in a term that the cluster has not reached.
async fn win_vote(network: &dyn Network, cluster: ClusterId, voter: &Member, candidate: MemberId) {
    let purpose = Purpose::Member {
        from: candidate,
        to: voter.id,
        cluster,
    };
    let dialed = dial(network, &voter.address, purpose).await;
    let stream = dialed.unwrap();
    let (batcher, dispatch) = Batcher::over(stream, 1);
    tokio::spawn(dispatch);
    let last = Position {
        term: Term(99),
        index: 99,
    };
    let candidacy = Candidacy::new(Term(100), candidate, Some(last));
    let client = Client::from(batcher);
    let ballot = client.vote(without_deadline(), candidacy).await;
    assert!(ballot.unwrap().unwrap().is_granted);
}

/// The requests arrive before the next periodic heartbeat, which would tell the leader.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_followers_have_voted_in_a_later_term_neither_reads_nor_renews() {
    let (network, cluster, [leader, one, other]) = cluster().await;
    let server = connect(&*network, &leader.address).await.unwrap();
    let client = ClientId::random();
    let terms = SessionTerms::nameless(Lease::new(Duration::from_mins(1)).unwrap());
    let opened = server.open_session(current(), client, Some(terms)).await;
    let session = opened.unwrap().unwrap().session;
    let read_and_renew = async || {
        let (read, renewed) = tokio::join!(
            server.show(current(), "a".to_owned()),
            server.keep_alive(current(), client, session),
        );
        [read.unwrap().map(drop), renewed.unwrap()]
    };
    assert_eq!(read_and_renew().await, [Ok(()); 2]);

    win_vote(&*network, cluster, &one, other.id).await;
    win_vote(&*network, cluster, &other, one.id).await;
    assert_eq!(read_and_renew().await, [Err(Refusal::NotReady); 2]);
}
