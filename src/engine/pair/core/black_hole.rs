//! Detects an MTU black hole between the servers, and limits the size of frames accordingly.
//!
//! Some network paths carry small packets and drop large packets, for instance a tunnel with a
//! wrong path MTU. Then the peer answers probes and heartbeats, but batches never arrive. If a
//! frame is not acknowledged for a whole `peer_timeout` while the peer answers, frames become small
//! until a frame of the lost size is acknowledged, and new streams are dialed with a small TCP
//! segment size. Larger frames are tried with exponential backoff, because each failed trial stalls
//! replication for a `peer_timeout`.

use std::time::Duration;

use super::Now;
#[cfg(test)]
use super::tests::Names;
use crate::config::{MAX_PAYLOAD_BYTES, MAX_PAYLOADS_IN_FLIGHT, MIN_PAYLOAD_BYTES};

/// The first and the longest pause before larger frames are tried, in `peer_timeout`s.
const FIRST_PAUSE: u32 = 8;
const LONGEST_PAUSE: u32 = 512;

/// How much a primary may send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FrameLimits {
    /// The maximum payload of a frame. A single command may be larger.
    pub(super) bytes: usize,
    /// The maximum number of payloads in flight.
    pub(super) in_flight: usize,
}

/// What the primary knows about the frame sizes that reach its peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BlackHoleDetector {
    limit: usize,
    /// The smallest lost frame, until a frame of that size is acknowledged.
    lost: Option<Lost>,
    /// When the first lost frame was sent, until replication makes progress again.
    stalled_since: Option<Now>,
    small_segments: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Lost {
    bytes: usize,
    /// When frames may grow again, and the pause before that.
    grow_at: Now,
    pause: Duration,
}

impl BlackHoleDetector {
    pub(super) const fn new() -> Self {
        Self {
            limit: MAX_PAYLOAD_BYTES,
            lost: None,
            stalled_since: None,
            small_segments: false,
        }
    }

    /// After a loss, frames go one at a time, because several would share a large packet.
    pub(super) const fn limits(&self) -> FrameLimits {
        FrameLimits {
            bytes: self.limit,
            in_flight: match self.lost {
                Some(_) => 1,
                None => MAX_PAYLOADS_IN_FLIGHT,
            },
        }
    }

    /// Whether to dial streams with small segments.
    pub(super) const fn needs_small_segments(&self) -> bool {
        self.small_segments
    }

    /// Whether a frame was lost, and replication has made no progress since.
    pub(super) const fn is_stalled(&self) -> bool {
        self.stalled_since.is_some()
    }

    /// How long replication has been stalled.
    pub(super) fn stalled_for(&self, now: Now) -> Duration {
        self.stalled_since
            .map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Notes that a frame of `bytes`, sent at `sent`, was not acknowledged for a whole
    /// `peer_timeout`. Returns whether this is the first loss.
    pub(super) fn on_lost(
        &mut self,
        bytes: usize,
        sent: Now,
        now: Now,
        peer_timeout: Duration,
    ) -> bool {
        let bytes = bytes.max(MIN_PAYLOAD_BYTES);
        let before = self.lost.take();
        let pause = before
            .as_ref()
            .map_or(peer_timeout * FIRST_PAUSE, |lost| lost.pause * 2);
        let pause = pause.min(peer_timeout * LONGEST_PAUSE);
        self.lost = Some(Lost {
            bytes: before.as_ref().map_or(bytes, |lost| lost.bytes.min(bytes)),
            grow_at: now.after(pause),
            pause,
        });
        self.limit = MIN_PAYLOAD_BYTES;
        self.stalled_since.get_or_insert(sent);
        self.small_segments = true;
        before.is_none()
    }

    /// Notes that replication has made progress.
    pub(super) const fn clear_stall(&mut self) {
        self.stalled_since = None;
    }

    /// Notes that a frame of `bytes` was acknowledged. Returns whether frames may be large again.
    pub(super) fn on_acked(&mut self, bytes: usize, now: Now) -> bool {
        if bytes == 0 {
            return false;
        }
        self.clear_stall();
        let Some(lost) = &self.lost else { return false };
        if bytes >= lost.bytes {
            self.lost = None;
            self.limit = MAX_PAYLOAD_BYTES;
            return true;
        }
        // Only a frame near the limit proves that the path carries that size.
        if now >= lost.grow_at && bytes * 2 > self.limit {
            self.limit = (self.limit * 2).min(MAX_PAYLOAD_BYTES);
        }
        false
    }

    /// Pretends that no frame has been acknowledged for `span`.
    #[cfg(test)]
    pub(super) fn stall(&mut self, now: Now, span: Duration) {
        self.stalled_since = Some(Now(now.0.saturating_sub(span)));
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, feed_timeout: Duration, names: &mut impl Names) {
        self.stalled_since
            .iter_mut()
            .for_each(|since| names.past(since, feed_timeout));
        self.limit = MAX_PAYLOAD_BYTES;
        names.forget(&mut self.lost);
        names.forget(&mut self.small_segments);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER_TIMEOUT: Duration = Duration::from_secs(1);

    fn at(seconds: u64) -> Now {
        Now(Duration::from_secs(seconds))
    }

    fn lose(detector: &mut BlackHoleDetector, bytes: usize, second: u64) -> bool {
        detector.on_lost(bytes, at(second - 1), at(second), PEER_TIMEOUT)
    }

    #[test]
    fn frames_are_small_from_a_lost_frame_until_one_of_its_size_is_acknowledged() {
        let mut detector = BlackHoleDetector::new();
        assert_eq!(detector.limit, MAX_PAYLOAD_BYTES);
        assert!(lose(&mut detector, 4_000, 1));
        assert_eq!(detector.limit, MIN_PAYLOAD_BYTES);
        assert!(detector.needs_small_segments());
        assert!(!detector.on_acked(1_000, at(8)));
        assert_eq!(detector.limit, MIN_PAYLOAD_BYTES, "the pause is not over");
        assert!(!detector.on_acked(100, at(9)));
        assert_eq!(
            detector.limit, MIN_PAYLOAD_BYTES,
            "small frames prove nothing"
        );
        assert!(!detector.on_acked(1_000, at(9)));
        assert!(!detector.on_acked(2_000, at(9)));
        assert_eq!(detector.limit, 4 * MIN_PAYLOAD_BYTES);
        assert!(detector.on_acked(4_000, at(9)));
        assert_eq!(detector.limit, MAX_PAYLOAD_BYTES);
    }

    #[test]
    fn larger_frames_are_tried_with_growing_pauses() {
        let mut detector = BlackHoleDetector::new();
        assert!(lose(&mut detector, 4_000, 1));
        assert!(!lose(&mut detector, 2_000, 10));
        detector.on_acked(1_000, at(25));
        assert_eq!(detector.limit, MIN_PAYLOAD_BYTES);
        detector.on_acked(1_000, at(26));
        assert_eq!(detector.limit, 2 * MIN_PAYLOAD_BYTES);
        for _ in 0..10 {
            lose(&mut detector, 2_000, 30);
        }
        detector.on_acked(1_000, at(30 + 511));
        assert_eq!(detector.limit, MIN_PAYLOAD_BYTES);
        detector.on_acked(1_000, at(30 + 512));
        assert_eq!(detector.limit, 2 * MIN_PAYLOAD_BYTES);
    }

    #[test]
    fn a_stall_lasts_from_the_first_lost_frame_to_the_next_acknowledged_one() {
        let mut detector = BlackHoleDetector::new();
        assert_eq!(detector.stalled_for(at(9)), Duration::ZERO);
        lose(&mut detector, 4_000, 1);
        lose(&mut detector, 1_000, 2);
        assert_eq!(detector.stalled_for(at(9)), Duration::from_secs(9));
        detector.on_acked(0, at(9));
        assert_eq!(detector.stalled_for(at(9)), Duration::from_secs(9));
        detector.on_acked(1, at(9));
        assert_eq!(detector.stalled_for(at(9)), Duration::ZERO);
    }
}
