//! The `main.rs` of a driver without the test, which `scripts/compare-release` builds against the
//! library of a release.

#![allow(unused, reason = "the test uses the rest")]

mod driver;
mod protocol;
mod ways;

mod settings {
    pub(crate) fn variable(name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

fn main() -> std::process::ExitCode {
    driver::run(&settings::variable(driver::ROLE).expect("the test sets the role"))
}
