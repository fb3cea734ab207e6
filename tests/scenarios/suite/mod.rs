//! The ten scenarios. The tests of the programs run them too, on `lockd` processes.
//!
//! Every answer is compared with the only correct one. Where clients compete, the whole history
//! must be linearizable. At the end all servers are made whole, and the invariants are checked.

pub(crate) mod crowd;
pub(crate) mod engines;
pub(crate) mod failures;
pub(crate) mod fixture;
mod lost_reply;

use lockservice::testkit::Verb;

use self::lost_reply::{HeldBy, LostReply};

/// Makes each scenario a test on the given servers.
macro_rules! scenarios {
    ($($name:ident => $scenario:expr,)*) => {
        $(#[tokio::test]
        async fn $name() {
            use $crate::suite::*;
            $scenario.await;
        })*
    };
    ($servers:expr) => {
        scenarios! {
            basic_lock_unlock => failures::none($servers),
            primary_failure => failures::of_the_primary($servers),
            primary_failure_just_before_reply_1_lock_of_a_free_name =>
                LOCK_THAT_SUCCEEDS.run($servers),
            primary_failure_just_before_reply_2_lock_of_its_own_name =>
                LOCK_THAT_THE_SAME_CLIENT_HOLDS.run($servers),
            primary_failure_just_before_reply_3_lock_of_another_clients_name =>
                LOCK_THAT_ANOTHER_CLIENT_HOLDS.run($servers),
            primary_failure_just_before_reply_4_unlock_of_a_free_name =>
                UNLOCK_THAT_FAILS.run($servers),
            primary_failure_just_before_reply_5_unlock_of_another_clients_name =>
                UNLOCK_OF_ANOTHER_CLIENTS_LOCK.run($servers),
            backup_failure => failures::of_the_backup($servers),
            multiple_clients_with_primary_failure =>
                crowd::each_with_its_own_lock($servers),
            multiple_clients_single_lock_primary_failure =>
                crowd::all_with_one_lock($servers),
        }
    };
}
pub(crate) use scenarios;

pub(crate) const LOCK_THAT_SUCCEEDS: LostReply = LostReply {
    held_by: HeldBy::Nobody,
    verb: Verb::Lock,
    answer: true,
};

pub(crate) const LOCK_THAT_THE_SAME_CLIENT_HOLDS: LostReply = LostReply {
    held_by: HeldBy::TheSameClient,
    verb: Verb::Lock,
    answer: false,
};

pub(crate) const LOCK_THAT_ANOTHER_CLIENT_HOLDS: LostReply = LostReply {
    held_by: HeldBy::AnotherClient,
    verb: Verb::Lock,
    answer: false,
};

pub(crate) const UNLOCK_THAT_FAILS: LostReply = LostReply {
    held_by: HeldBy::Nobody,
    verb: Verb::Unlock,
    answer: false,
};

pub(crate) const UNLOCK_OF_ANOTHER_CLIENTS_LOCK: LostReply = LostReply {
    held_by: HeldBy::AnotherClient,
    verb: Verb::Unlock,
    answer: true,
};
