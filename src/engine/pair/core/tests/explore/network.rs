//! The messages between the servers, and how they get lost.

use std::collections::VecDeque;
use std::rc::Rc;

use super::cores::{Attempt, Caller};
use crate::engine::pair::core::{FrameNumber, InStream, ProbeResult};
use crate::engine::pair::protocol::{Frame, FrameAnswer, PeerInfo};
use crate::service::{Answer, Refusal, Request};
use crate::types::{ServerId, View};

/// One direction of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Pipe<M> {
    pub(super) queue: VecDeque<M>,
    /// Whether it is closed after what is in the queue.
    pub(super) ended: bool,
    /// Whether anybody reads it.
    pub(super) read: bool,
    /// Whether its messages are stuck, because large packets get lost.
    pub(super) stuck: bool,
}

impl<M> Pipe<M> {
    pub(super) const fn new() -> Self {
        Self {
            queue: VecDeque::new(),
            ended: false,
            read: true,
            stuck: false,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.read && !self.stuck && (self.ended || !self.queue.is_empty())
    }

    pub(super) fn send(&mut self, message: M) {
        if self.read && !self.ended {
            self.queue.push_back(message);
        }
    }

    /// Marks that nobody reads it any more.
    pub(super) fn abandon(&mut self) {
        self.queue.clear();
        self.read = false;
    }

    /// Loses what is in flight; the reader notices.
    pub(super) fn break_off(&mut self) {
        self.queue.clear();
        self.ended = true;
        self.stuck = false;
    }
}

/// A stream that a primary dialed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Conn {
    pub(super) from: ServerId,
    /// Its number at the other end.
    pub(super) accepted: InStream,
    pub(super) forth: Pipe<(FrameNumber, Rc<Frame>)>,
    pub(super) back: Pipe<(FrameNumber, FrameAnswer)>,
}

impl Conn {
    pub(super) const fn new(from: ServerId, accepted: InStream) -> Self {
        Self {
            from,
            accepted,
            forth: Pipe::new(),
            back: Pipe::new(),
        }
    }

    /// The server that dialed closes it; its messages can still be read.
    pub(super) fn close_by_dialer(&mut self) {
        // The dialer's messages may still arrive late, or never.
        self.forth.stuck = false;
        self.forth.ended = true;
        self.back.abandon();
        for (number, _) in &mut self.forth.queue {
            *number = FrameNumber(u64::MAX);
        }
    }

    /// The server that accepted closes it; its answers can still be read.
    pub(super) fn close_by_acceptor(&mut self) {
        self.back.ended = true;
        self.forth.abandon();
    }

    pub(super) fn reset(&mut self) {
        self.forth.break_off();
        self.back.break_off();
    }

    pub(super) const fn is_over(&self) -> bool {
        !self.forth.read && !self.back.read
    }
}

/// The request of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum PeerRequest {
    Who(PeerInfo),
    StepDown(View),
}

/// A message outside of the streams.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Message {
    /// A probe, on its own connection. If nobody awaits it, its sender has begun another one.
    Probe {
        asks: PeerRequest,
        stream: InStream,
        awaited: bool,
    },
    /// The result of the receiver's probe.
    Probed(ProbeResult),
    Relay {
        who: Caller,
        request: Rc<Request>,
    },
    Relayed {
        who: Attempt,
        result: Option<Result<Answer, Refusal>>,
    },
    AnnounceView(View),
    /// A client's request to a paused server.
    Request {
        who: Attempt,
        request: Rc<Request>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Flight {
    pub(super) to: ServerId,
    pub(super) message: Message,
}

impl Flight {
    /// The message to the sender whose connection breaks, if it waits for an answer.
    pub(super) fn bounce(self) -> Option<Self> {
        let sender = self.to.peer();
        let (to, message) = match self.message {
            Message::Probe { awaited: true, .. } => (sender, Message::Probed(ProbeResult::Broken)),
            Message::Probed(ProbeResult::Answered(_)) => {
                (self.to, Message::Probed(ProbeResult::Broken))
            }
            Message::Probed(result) => (self.to, Message::Probed(result)),
            Message::Relay {
                who: Caller::Relay(who),
                ..
            } => (sender, Message::Relayed { who, result: None }),
            Message::Relayed { who, .. } => (self.to, Message::Relayed { who, result: None }),
            Message::Request { who, request } => (self.to, Message::Request { who, request }),
            Message::Probe { .. } | Message::Relay { .. } | Message::AnnounceView(_) => {
                return None;
            }
        };
        Some(Self { to, message })
    }
}
