//! The answers that a primary holds back until the backup's acknowledgement makes them safe.
//!
//! The answer to a command waits until the command's op is acknowledged. A read or a refusal has no
//! op, and could come from the stale state of a primary that was replaced during a pause. So such
//! an answer waits for a frame that was sent after the request arrived (rule M5), like Raft's
//! `ReadIndex`. It also waits for the last applied op, because a frame can be acknowledged before
//! earlier commands: a heartbeat beside a batch, or the first frame of a new stream.

use std::collections::VecDeque;

#[cfg(test)]
use super::tests::Names;
use super::{FrameNumber, Reply};
use crate::engine::leader::PendingRequest;
use crate::service::{Answer, Refusal};
use crate::types::OpNumber;

/// A held answer, with its request: if this server steps down, the new primary answers that
/// request.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct PendingAnswer<T> {
    pub(super) request: PendingRequest<T>,
    pub(super) result: Result<Answer, Refusal>,
}

impl<T> PendingAnswer<T> {
    pub(super) fn into_reply(self) -> Reply<T> {
        Reply {
            to: self.request.to,
            result: self.result,
        }
    }
}

/// All answers that wait for the backup, each queue in the order of release.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct PendingAnswers<T> {
    for_op: VecDeque<(OpNumber, PendingAnswer<T>)>,
    for_frame: VecDeque<(FrameNumber, OpNumber, PendingAnswer<T>)>,
}

impl<T> PendingAnswers<T> {
    pub(super) const fn new() -> Self {
        Self {
            for_op: VecDeque::new(),
            for_frame: VecDeque::new(),
        }
    }

    /// Adds an answer that is safe once `op` is acknowledged. Ops must not decrease.
    pub(super) fn push_for_op(&mut self, op: OpNumber, pending: PendingAnswer<T>) {
        debug_assert!(self.for_op.back().is_none_or(|(last, _)| *last <= op));
        self.for_op.push_back((op, pending));
    }

    /// Adds an answer that is safe once `op` is acknowledged, and `frame` or a later one too.
    /// Neither may decrease.
    pub(super) fn push_for_frame(
        &mut self,
        frame: FrameNumber,
        op: OpNumber,
        pending: PendingAnswer<T>,
    ) {
        let last = self.for_frame.back();
        debug_assert!(last.is_none_or(|last| last.0 <= frame && last.1 <= op));
        self.for_frame.push_back((frame, op, pending));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.for_op.is_empty() && self.for_frame.is_empty()
    }

    pub(super) fn wants_frame(&self) -> bool {
        !self.for_frame.is_empty()
    }

    /// Removes the next answer that is safe once `acked` is acknowledged.
    pub(super) fn pop_for_op(&mut self, acked: OpNumber) -> Option<PendingAnswer<T>> {
        let (op, _) = self.for_op.front()?;
        if *op > acked {
            return None;
        }
        self.for_op.pop_front().map(|(_, pending)| pending)
    }

    /// Removes the next answer that is safe once frame `acked` is acknowledged, and all ops up to
    /// `acked_op`.
    pub(super) fn pop_for_frame(
        &mut self,
        acked: FrameNumber,
        acked_op: OpNumber,
    ) -> Option<PendingAnswer<T>> {
        let (frame, op, _) = self.for_frame.front()?;
        if *frame > acked || *op > acked_op {
            return None;
        }
        self.for_frame.pop_front().map(|(_, _, pending)| pending)
    }

    /// Removes all answers.
    pub(super) fn into_all(self) -> impl Iterator<Item = PendingAnswer<T>> {
        let for_op = self.for_op.into_iter().map(|(_, pending)| pending);
        for_op.chain(self.for_frame.into_iter().map(|(_, _, pending)| pending))
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, names: &mut impl Names) {
        let frames = self.for_frame.iter_mut();
        frames.for_each(|(frame, _, _)| names.frame(frame));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Via;
    use crate::service::Request;
    use crate::types::{ClientId, SessionId};

    #[test]
    fn an_answer_without_an_op_waits_for_its_frame_and_for_the_op_it_depends_on() {
        let client = ClientId::from_u128(1);
        let session = SessionId(1);
        let request = PendingRequest {
            to: (),
            via: Via::Client,
            request: Request::KeepAlive { client, session },
        };
        let result = Ok(Answer::Done);
        let pending = PendingAnswer { request, result };
        let mut waiting = PendingAnswers::new();
        for frame in [5, 6] {
            waiting.push_for_frame(FrameNumber(frame), OpNumber(30), pending.clone());
        }
        let mut is_safe = |frame, op| {
            let popped = waiting.pop_for_frame(FrameNumber(frame), OpNumber(op));
            popped.is_some()
        };
        assert!(!is_safe(4, 30) && !is_safe(4, 31));
        assert!(!is_safe(5, 29) && !is_safe(7, 29));
        assert!(is_safe(5, 30) && !is_safe(5, 30));
        assert!(is_safe(7, 31));
    }
}
