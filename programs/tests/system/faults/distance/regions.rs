//! Three members with TLS, each behind a delaying proxy.

use std::io;
use std::net::SocketAddr;
use std::process::Output;
use std::time::Duration;

use lockservice::testkit::{Process, Reserved};
use lockservice::transport::{Tls, TlsFiles};
use lockservice::{Clerk, Servers};
use lockservice_test_support::launch::{Launch, TIMEOUT, wait_for_log};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::support::lockc::Lockc;
use crate::support::whole::wait_until_whole;

pub(super) struct Regions {
    pub(super) members: Vec<Member>,
    dir: TempDir,
}

pub(super) struct Member {
    pub(super) process: Process,
    port: Reserved,
}

impl Regions {
    /// Starts a cluster, and waits until it is whole.
    pub(super) async fn start(round_trip: Duration, options: &[&str]) -> Self {
        let mut regions = Self {
            members: Vec::new(),
            dir: tempfile::tempdir().expect("a directory"),
        };
        let init = Launch::lockc(["cert", "init", "tls"]);
        let (code, log) = init.run(regions.dir.path()).await;
        assert_eq!(code, Some(0), "{log}");
        for _ in 0..3 {
            regions.start_member(round_trip, options).await;
        }
        regions.succeed(&["members", "init"]).await;
        regions.wait_until_whole().await;
        regions
    }

    /// Returns its advertised address.
    pub(super) async fn start_member(&mut self, round_trip: Duration, options: &[&str]) -> String {
        let number = self.members.len();
        let dir = self.dir.path();
        let port = Reserved::tcp().expect("a port");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let advertised = listener.local_addr().expect("it is bound").to_string();
        let listen = port.addr().to_string();
        let process = Launch::lockd(["member", "--listen", &listen, "--advertise", &advertised])
            .args(["--data-dir", &number.to_string()])
            .args(self.tls())
            .args(options)
            .spawn(dir);
        wait_for_log(&process, &listen).await;
        let upstream = listen.parse().expect("a socket address");
        tokio::spawn(proxy(listener, upstream, round_trip / 2));
        self.members.push(Member { process, port });
        advertised
    }

    pub(super) async fn clerk(&self) -> Clerk {
        let file = |name| self.dir.path().join(format!("tls/{name}.pem"));
        let files = TlsFiles::new(file("127.0.0.1"), file("127.0.0.1-key"), file("ca"));
        let servers = Servers::of(self.members.iter().map(|it| it.port.addr().clone()));
        let builder = Clerk::builder(servers.expect("a list")).timeout(TIMEOUT);
        let builder = builder.tls(Tls::new(files).expect("valid files"));
        builder.connect().await.expect("it serves")
    }

    fn tls(&self) -> [String; 3] {
        let dir = self.dir.path().display();
        [
            ("cert", "127.0.0.1"),
            ("key", "127.0.0.1-key"),
            ("ca", "ca"),
        ]
        .map(|(option, file)| format!("--tls-{option}={dir}/tls/{file}.pem"))
    }

    /// Runs `lockc` next to the members.
    async fn lockc(&self, args: &[&str]) -> Output {
        let address = |member: &Member| member.port.addr().to_string();
        let servers: Vec<_> = self.members.iter().map(address).collect();
        let lockc = Lockc::at(servers.join(",")).args(self.tls()).args(args);
        lockc.into_tokio().output().await.expect("lockc runs")
    }

    pub(super) async fn succeed(&self, args: &[&str]) -> String {
        let output = self.lockc(&[&["--timeout=1m"], args].concat()).await;
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    async fn status(&self) -> Value {
        let output = self.lockc(&["status", "--json"]).await;
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    pub(super) async fn wait_for_status(
        &self,
        what: &str,
        holds: impl Fn(&Value) -> bool,
    ) -> Value {
        let begun = Instant::now();
        loop {
            let status = self.status().await;
            if holds(&status) {
                return status;
            }
            assert!(begun.elapsed() < TIMEOUT, "waiting until {what}: {status}");
            sleep_until(Instant::now() + Duration::from_millis(100)).await;
        }
    }

    /// Returns the leader.
    pub(super) async fn wait_until_whole(&self) -> usize {
        let status = wait_until_whole(TIMEOUT, async || self.status().await).await;
        let leader = (0..3).find(|member| status["servers"][member]["role"] == "leader");
        leader.expect("one leads")
    }

    pub(super) async fn wait_until_all_log(&self, text: &str) {
        for member in &self.members {
            wait_for_log(&member.process, text).await;
        }
    }
}

async fn proxy(listener: TcpListener, upstream: SocketAddr, delay: Duration) {
    while let Ok((mut near, _)) = listener.accept().await {
        tokio::spawn(async move {
            // The TCP handshake takes one round trip.
            sleep_until(Instant::now() + 2 * delay).await;
            let mut far = TcpStream::connect(upstream).await?;
            near.set_nodelay(true)
                .and_then(|()| far.set_nodelay(true))?;
            let near = near.split();
            let far = far.split();
            tokio::try_join!(carry(near.0, far.1, delay), carry(far.0, near.1, delay))
        });
    }
}

/// Delays every byte by the same time, however many are on their way.
async fn carry(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, delay: Duration) -> io::Result<()> {
    let (sent, mut in_flight) = mpsc::channel(4_096);
    let read = async move {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let _ = sent
                .send((Instant::now() + delay, buffer[..count].to_vec()))
                .await;
        }
        Ok(())
    };
    let write = async {
        while let Some((due, bytes)) = in_flight.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
