//! What a procedure must not harm: a holder, a resource that checks tokens, and jobs that are done.

use super::site::Site;
use crate::support::program::Program;

/// The arguments of `lockc run` for each job. The last has text that a shell would interpret.
const JOBS: [&str; 6] = [
    "--once k --remember 1d -- -hyphen",
    "--once k/.once-per/5s/7 --remember 1d nested --",
    "--once v42 --remember forever db/migrate --",
    "--once-per 1h --at 2031-04-05 reports/hourly --",
    "--once-per 30d --remember 30d --at 2031-04-05 reports/monthly --",
    "--once='-x $(false) /.once/ ü\n' --remember 3660d \"it's\n; false\" --",
];

pub(super) struct Application {
    holder: Option<Program>,
    /// The highest token that the resource has seen.
    pub(super) fence: u64,
}

impl Application {
    pub(super) async fn start(site: &Site) -> Self {
        run_jobs(site, "true");
        let hold = "exec lockc run --lease 1m held -- sh -c 'echo $LOCK_TOKEN; cat'";
        let mut holder = Program::start(site.shell(hold).into());
        Self {
            fence: holder.line().await.parse().expect("a token"),
            holder: Some(holder),
        }
    }

    /// Checks that the resource accepts a new holder.
    pub(super) fn write(&mut self, site: &Site) {
        let token = site.sh("lockc run fenced -- printenv LOCK_TOKEN");
        let token = token.parse().expect("a token");
        assert!(token > self.fence, "{token} after {}", self.fence);
        self.fence = token;
    }

    /// Checks the resource, that no job runs again, and that a running holder excludes others.
    pub(super) fn check(&mut self, site: &Site) {
        self.write(site);
        run_jobs(site, "false");
        if self.holder.is_some() {
            site.sh("lockc run -n -E 0 held -- false");
        }
    }

    /// Ends the holder's work, which must have run under its lock throughout.
    pub(super) async fn stop(&mut self) {
        let mut holder = self.holder.take().expect("it runs");
        holder.close_stdin();
        assert_eq!(
            holder.exited().await.code(),
            Some(0),
            "{:?}",
            holder.rest().await
        );
    }
}

fn run_jobs(site: &Site, command: &str) {
    site.sh(&JOBS
        .map(|job| format!("lockc run {job} {command}"))
        .join("\n"));
}
