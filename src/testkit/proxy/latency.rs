//! The bytes that are under way in one direction of a distant connection.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::socket::Socket;
use super::{Direction, Faults};

/// How many chunks may be under way before the sender waits, as for TCP's window.
const WINDOW_CHUNKS: usize = 4_096;

impl Faults {
    /// One direction's part of the round trip. Tokio's timers count whole milliseconds, so equal
    /// halves could both be rounded up.
    pub(super) fn latency(&self, direction: Direction) -> Duration {
        let half = self.round_trip / 2;
        let shorter = Duration::new(half.as_secs(), half.subsec_millis() * 1_000_000);
        match direction {
            Direction::Requests => self.round_trip.saturating_sub(shorter),
            Direction::Replies => shorter,
        }
    }
}

/// The results of reads, each with the time at which it arrives.
#[derive(Default)]
pub(super) struct DelayLine {
    under_way: VecDeque<(Instant, io::Result<Vec<u8>>)>,
    has_ended: bool,
}

impl DelayLine {
    /// Reads as [`Socket::read`] does, but later by the `latency` at the time of sending.
    pub(super) async fn read(
        &mut self,
        from: &Socket,
        buffer: &mut [u8],
        latency: impl Fn() -> Duration,
    ) -> io::Result<usize> {
        if self.under_way.is_empty() {
            let read = from.read(buffer).await;
            if latency().is_zero() {
                return read;
            }
            self.push(read, buffer, latency());
        }
        let arrival = self.under_way[0].0;
        while Instant::now() < arrival {
            let has_room = !self.has_ended && self.under_way.len() < WINDOW_CHUNKS;
            tokio::select! {
                biased;
                () = sleep_until(arrival) => {}
                read = from.read(buffer), if has_room => self.push(read, buffer, latency()),
            }
        }
        let chunk = self.under_way.pop_front().expect("it has arrived").1?;
        buffer[..chunk.len()].copy_from_slice(&chunk);
        Ok(chunk.len())
    }

    fn push(&mut self, read: io::Result<usize>, buffer: &[u8], latency: Duration) {
        self.has_ended = !matches!(read, Ok(1..));
        let chunk = read.map(|length| buffer[..length].to_vec());
        self.under_way.push_back((Instant::now() + latency, chunk));
    }
}
