//! A follower compares the checkpoint of each batch with its own states.

use std::assert_matches;

use super::world::settings;
use super::*;
use crate::engine::quorum::entry::Batch;

/// A checkpoint that names no state.
const WRONG: Digest = Digest(1);

/// A follower, each of whose batches adds one op.
struct Follower(Core<()>);

impl Follower {
    /// Returns one at op 10, which has applied only the genesis, in term 1.
    fn new() -> Self {
        let mut follower = Self(Core::new(settings(A)));
        let cluster = ClusterId(1);
        let base = OpNumber(10);
        let begun = follower.commit(1, &Entry::Genesis { cluster, base });
        assert_eq!(begun, Ok(vec![]));
        follower
    }

    /// Returns one at `op`, which has read a snapshot of term 1.
    fn restored(op: u64) -> Self {
        let mut core = Core::new(settings(A));
        core.restore(Machine::new(OpNumber(op)).of_cluster(ClusterId(1)), Term(1));
        Self(core)
    }

    fn digest(&self) -> Digest {
        self.0.machine().digest()
    }

    fn commit(&mut self, term: u64, entry: &Entry) -> Result<Vec<Effect<()>>, Fault> {
        let term = Term(term);
        let entry = entry.encode();
        let mut effects = Vec::new();
        let input = Input::Committed { term, entry };
        self.0.step(Now::default(), input, &mut effects)?;
        Ok(effects)
    }

    fn batch(&mut self, term: u64, op: u64, digest: Digest) -> Result<Vec<Effect<()>>, Fault> {
        let batch = Batch {
            round: Round(0),
            time: UnixTime(0),
            checkpoint: (OpNumber(op), digest),
            commands: vec![Command::Clock { time: UnixTime(5) }],
        };
        self.commit(term, &Entry::Batch(batch))
    }
}

#[track_caller]
fn assert_diverged(result: Result<Vec<Effect<()>>, Fault>) {
    let fault = result.expect_err("the digests differ");
    assert_matches!(fault, Fault::Diverged { theirs: WRONG, .. });
}

#[test]
fn the_first_batch_of_a_term_is_compared_with_a_genesis_or_a_snapshot_too() {
    assert_diverged(Follower::new().batch(1, 10, WRONG));
    assert_diverged(Follower::restored(10).batch(2, 10, WRONG));
}

#[test]
fn a_member_that_is_ahead_at_the_start_of_a_term_stops_however_large_the_gap() {
    for op in [11, 1_000_000] {
        let mut follower = Follower::restored(op);
        assert_eq!(follower.commit(2, &Entry::Blank), Ok(vec![]));
        let ahead = Fault::Ahead {
            term: Term(2),
            ours: OpNumber(op),
            theirs: OpNumber(10),
        };
        assert_eq!(follower.batch(2, 10, WRONG), Err(ahead));
    }
}

#[test]
fn batches_that_were_in_flight_name_states_that_a_healthy_member_has_not_noted() {
    let mut follower = Follower::new();
    let genesis = follower.digest();
    for _ in 0..2 {
        assert_eq!(follower.batch(1, 10, genesis), Ok(vec![]));
    }
    assert_eq!(Follower::restored(11).batch(1, 10, genesis), Ok(vec![]));
}

#[test]
fn a_member_reports_a_leader_that_is_ahead_once_and_ignores_only_the_checkpoints_of_its_term() {
    // The snapshot of the second member is from the middle of that term.
    for mut follower in [Follower::new(), Follower::restored(10)] {
        let report = Effect::ReportDivergence(DivergedLeader {
            term: Term(1),
            ours: OpNumber(10),
            theirs: OpNumber(11),
        });
        assert_eq!(follower.batch(1, 11, WRONG), Ok(vec![report]));
        assert_eq!(follower.batch(1, 11, WRONG), Ok(vec![]));
        assert_eq!(follower.batch(1, 5_000, WRONG), Ok(vec![]));
        assert_eq!(follower.batch(2, 13, follower.digest()), Ok(vec![]));
        assert_diverged(follower.batch(2, 14, WRONG));
    }
}

#[test]
fn a_member_remembers_its_last_1024_states() {
    let mut follower = Follower::new();
    for op in 10..=10 + 1_024 {
        assert_eq!(follower.batch(1, op, follower.digest()), Ok(vec![]));
    }
    assert_diverged(Follower(follower.0.clone()).batch(1, 12, WRONG));
    assert_eq!(follower.batch(1, 11, WRONG), Ok(vec![]));
}
