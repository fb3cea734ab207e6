//! The `lockd` processes of a run. Unlike the test kit's, they serve HTTP and TLS.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use lockservice_test_support::deployment::{Deployment, Engine};
use lockservice_test_support::launch::{Launch, succeed};
use lockservice_test_support::testbed::Testbed;
use lockservice_test_support::wait::Verdict;

use crate::settings::root;

/// The certificate of all clients.
pub(crate) const CLIENT: &str = "tls/client";

/// Starts the servers, and waits until they are whole.
pub(crate) async fn start(
    engine: Engine,
    has_tls: bool,
    programs: &Path,
    dir: &Path,
) -> Verdict<Deployment> {
    let servers = Deployment::new(Testbed::new(programs, dir.to_owned()), engine, has_tls).await?;
    // If a killed client had a session without a lease, that session must expire within the run.
    let expiring = |lockd: Launch| lockd.args(["--session-ttl=15s"]);
    match engine {
        Engine::Pair => servers.start(2, expiring),
        Engine::Cluster => {
            let mut cc = Command::new("cc");
            cc.args(["-shared", "-fPIC", "-o", "disk.so"])
                .current_dir(dir);
            cc.arg(root().join("programs/tests/system/faults/matrix/faulty_disk.c"));
            succeed(cc).await?;
            servers.start(1, |lockd| expiring(lockd).env("LD_PRELOAD", "./disk.so"));
        }
    }
    servers.leader_once_whole(CLIENT).await?;
    Ok(servers)
}

/// Makes the syncs of all members wait, or lets them go on.
pub(crate) fn hold_syncs(servers: &Deployment, are_held: bool) -> io::Result<()> {
    fs::write(servers.dir.join("fault"), if are_held { "1" } else { "" })
}
