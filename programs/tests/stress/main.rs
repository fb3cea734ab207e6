//! Clients keep the contract of `docs/contract.md` under load, and with several faults at once.
//!
//! A [`run`] starts real [`servers`] and [`clients`]. Each client is a driver, which executes the
//! requests of the [`protocol`] and reports on them. A seed draws the [`load`] and the [`faults`].
//! All that happens is recorded in a [`history`], which the [`judge`] reads at the end.
//! Ordinary programs run beside the load as [`bystanders`], by which we also [`compare`] releases.
//!
//! A seed repeats what is drawn, but not the timing. [`settings`] has the variables.
//!
//! ```sh
//! cargo test --test stress -- judge::                # only the tests of the judge
//! STRESS_SEEDS=7 STRESS_LANGUAGES=rust,lockc cargo test --test stress -- seeds::cluster
//! ```

mod bystanders;
mod clients;
mod compare;
mod controls;
mod driver;
mod faults;
mod history;
mod judge;
mod load;
mod nginx;
mod protocol;
mod rates;
mod run;
mod seeds;
mod servers;
mod settings;
mod stage;
mod ways;

use std::process::ExitCode;

use libtest_mimic::{Arguments, Trial};
use lockservice_test_support::deployment::Engine;

use self::settings::{Settings, variable};

fn main() -> ExitCode {
    if let Some(role) = variable(driver::ROLE) {
        return driver::run(&role);
    }
    let mut tests = judge::tests::all();
    tests.extend(seeds::tests());
    for engine in Engine::BOTH {
        let test = move || seeds::run(engine, &Settings::from_env()?, seeds::judge_seed);
        tests.push(Trial::test(format!("seeds::{engine}"), test));
        // It needs the release that `scripts/compare-release` builds.
        let test = move || seeds::run(engine, &Settings::from_env()?, compare::judge_seed);
        tests.push(Trial::test(format!("compare::{engine}"), test).with_ignored_flag(true));
    }
    libtest_mimic::run(&Arguments::from_args(), tests).exit_code()
}
