//! The tests of owned locks that need a process. The others are in `tests/library/owned/`.

mod blocked;
mod once;
mod recording;
mod session;

use std::time::Duration;

use lockservice::{Clerk, Servers};

/// Long enough that no lease ends by chance.
const LONG: Duration = Duration::from_mins(1);

/// Connects a clerk with this lease.
async fn clerk(servers: &Servers, lease: Duration) -> Clerk {
    Clerk::builder(servers.clone())
        .lease(lease)
        .connect()
        .await
        .expect("a server answers")
}
