//! Forwards one connection through the proxy: each direction checks the injected faults before
//! every write.
//!
//! The faults change only on the thread that forwards, and there is no await between the check and
//! the write. So once a fault is injected, no byte passes that the fault forbids.

use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use tokio::time::sleep;

use super::active_faults::ActiveFaults;
use super::latency::DelayLine;
use super::socket::Socket;
use super::{Direction, Faults, Flow, Treatment};
use crate::poison::locked;
use crate::testkit::Traffic;

/// How a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// Both sides closed it, or it broke.
    Over,
    /// The server refused the connection.
    Refused,
}

/// The context of every pump: the active faults, and the counters.
#[derive(Debug, Clone)]
pub(super) struct Gauge {
    pub(super) faults: ActiveFaults,
    pub(super) traffic: Arc<Mutex<Traffic>>,
}

impl Gauge {
    pub(super) fn count<T>(&self, change: impl FnOnce(&mut Traffic) -> T) -> T {
        change(&mut locked(&self.traffic))
    }

    fn treatment(&self, direction: Direction) -> Treatment {
        *self.faults.now().of(direction)
    }
}

/// Transfers bytes between `client` and the server that `dial` reaches, until the connection ends.
/// Dropping this resets it.
pub(super) async fn carry(
    client: Socket,
    dial: impl Future<Output = io::Result<Socket>>,
    gauge: Gauge,
) -> End {
    let _open = Open::count(&gauge);
    let handshake = gauge.faults.until(|faults| !faults.silent).await.round_trip;
    if !handshake.is_zero() {
        sleep(handshake).await;
    }
    gauge.faults.until(Faults::is_plugged).await;
    let server = match dial.await {
        Ok(server) => server,
        Err(error) if is_refusal(&error) => return End::Refused,
        Err(_) => return End::Over,
    };
    let mut requests = Pump::new(Direction::Requests, gauge.clone());
    let mut replies = Pump::new(Direction::Replies, gauge.clone());
    let both = tokio::try_join!(
        requests.run(&client, &server),
        replies.run(&server, &client)
    );
    // A reset is a packet too, so it waits for an unplugged host.
    gauge.faults.until(Faults::is_plugged).await;
    if both.is_ok() {
        client.close();
        server.close();
    }
    End::Over
}

/// Whether connecting failed because no process listens there.
pub(super) fn is_refusal(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound
    )
}

/// Counts a connection as open while this exists.
struct Open(Gauge);

impl Open {
    fn count(gauge: &Gauge) -> Self {
        gauge.count(|traffic| {
            traffic.accepted += 1;
            traffic.open += 1;
        });
        Self(gauge.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.count(|traffic| traffic.open -= 1);
    }
}

/// Transfers the bytes of one direction.
struct Pump {
    direction: Direction,
    gauge: Gauge,
    /// Whether bytes of this stream were discarded, so that later ones make no sense.
    lost: bool,
    line: DelayLine,
}

impl Pump {
    fn new(direction: Direction, gauge: Gauge) -> Self {
        Self {
            direction,
            gauge,
            lost: false,
            line: DelayLine::default(),
        }
    }

    async fn run(&mut self, from: &Socket, to: &Socket) -> io::Result<()> {
        let mut buffer = vec![0; 16 * 1024];
        loop {
            let length = self.read(from, &mut buffer).await?;
            self.count(|flow| flow.arrived += length as u64);
            let delay = self.gauge.treatment(self.direction).delay;
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if length == 0 {
                self.gate().await;
                return to.shutdown_write().await;
            }
            let hole = self.gauge.treatment(self.direction).hole;
            if hole.is_some_and(|bytes| length > bytes) {
                self.count(|flow| flow.discarded += length as u64);
                return self.swallow(from, &mut buffer).await;
            }
            self.deliver(&buffer[..length], to).await?;
        }
    }

    /// Discards everything from now on, because TCP delivers nothing after a lost packet. Returns
    /// an error when the sender closes the connection.
    async fn swallow(&mut self, from: &Socket, buffer: &mut [u8]) -> io::Result<()> {
        loop {
            let length = from.read(buffer).await?;
            if length == 0 {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            self.count(|flow| flow.discarded += length as u64);
        }
    }

    /// Reads bytes. Returns an error when the stream may pass again although it has lost bytes.
    async fn read(&mut self, from: &Socket, buffer: &mut [u8]) -> io::Result<usize> {
        let direction = self.direction;
        let faults = &self.gauge.faults;
        let latency = || faults.now().latency(direction);
        tokio::select! {
            biased;
            _ = faults.until(|faults| !faults.of(direction).discarded), if self.lost => {
                Err(io::ErrorKind::ConnectionReset.into())
            }
            length = self.line.read(from, buffer, latency) => length,
        }
    }

    async fn deliver(&mut self, mut chunk: &[u8], to: &Socket) -> io::Result<()> {
        while !chunk.is_empty() {
            let treatment = self.gate().await;
            if treatment.discarded {
                self.lost = true;
                self.count(|flow| flow.discarded += chunk.len() as u64);
                return Ok(());
            }
            if self.lost {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            let length = poll_fn(|cx| self.poll_write(cx, chunk, to)).await?;
            chunk = &chunk[length..];
        }
        Ok(())
    }

    /// Writes and counts in one step, so that the receiver of bytes finds them counted. Writes
    /// nothing if a fault has begun during the wait for room.
    fn poll_write(
        &self,
        cx: &mut Context<'_>,
        chunk: &[u8],
        to: &Socket,
    ) -> Poll<io::Result<usize>> {
        let faults = self.gauge.faults.now();
        if faults.holds(self.direction) || faults.of(self.direction).discarded {
            return Poll::Ready(Ok(0));
        }
        self.count(|flow| {
            let length = ready!(to.poll_write(cx, chunk))?;
            flow.passed += length as u64;
            Poll::Ready(Ok(length))
        })
    }

    /// Waits while this direction is held.
    async fn gate(&self) -> Treatment {
        let is_open = |faults: &Faults| !faults.holds(self.direction);
        *self.gauge.faults.until(is_open).await.of(self.direction)
    }

    fn count<T>(&self, change: impl FnOnce(&mut Flow) -> T) -> T {
        self.gauge
            .count(|traffic| change(traffic.of(self.direction)))
    }
}
