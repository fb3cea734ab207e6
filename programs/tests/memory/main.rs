//! Servers with little memory, in control groups. Whatever clients do, a server refuses requests
//! before the system would kill it, and it survives the return of its peer.
//!
//! Where control groups cannot be made, as without root, each test is reported as ignored, with the
//! reason.

mod compacted;
mod fixture;
mod group;
mod idle;
mod refused;
mod synced;

use std::process::ExitCode;

use libtest_mimic::{Arguments, Trial};

fn main() -> ExitCode {
    libtest_mimic::run(&Arguments::from_args(), trials()).exit_code()
}

fn trials() -> Vec<Trial> {
    vec![
        trial!(compacted::a_small_member_keeps_its_log_within_its_limit),
        // It takes long: `.ci/run extras` runs it.
        trial!(compacted::a_member_of_the_manifest_keeps_its_log_within_its_limit)
            .with_ignored_flag(true),
        trial!(idle::members_with_hardly_any_locks_fit_into_the_smallest_limit),
        trial!(refused::a_client_that_locks_for_ever_is_refused_and_costs_no_server),
        trial!(synced::a_lone_primary_near_its_limit_survives_the_return_of_its_backup),
    ]
}

/// Makes a test of an async function. An error means that it cannot run here: the test is ignored,
/// with that reason.
#[macro_export]
macro_rules! trial {
    ($module:ident::$name:ident) => {
        Trial::ignorable_test(stringify!($name), || {
            let runtime = tokio::runtime::Runtime::new()?;
            Ok(match runtime.block_on($module::$name()) {
                Ok(()) => libtest_mimic::Completion::Completed,
                Err(reason) => lockservice_test_support::skip::skipped(&reason),
            })
        })
    };
}
