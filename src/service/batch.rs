//! Which requests may share a batch.
//!
//! A batch is answered as a whole, in one frame. So a long poll travels alone, or it would delay
//! the other answers. So does a request whose answer may fill the frame.

use super::{Answer, Kind, LockServiceRequest, LockServiceResponse, Refusal, Request};

/// The first version of the protocol that has batches.
pub(crate) const BATCHES_SINCE: u16 = 13;

/// The maximum number of requests in a batch. 32: enough to make a message cheap, and few enough
/// that a busy client works on one batch while the servers work on another.
pub const MAX_BATCH_REQUESTS: usize = 32;

/// The result of each request of a batch, in their order.
pub type Answers = Vec<Result<Answer, Refusal>>;

/// How a server answers a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// At once, in a few bytes. Only these share a batch.
    Small,
    /// At once, in up to a frame.
    Large,
    /// When something happens.
    Held,
}

/// Whether an answer has the right type for its request.
pub(crate) type Fits = fn(&Answer) -> bool;

impl Request {
    pub(crate) const fn class(&self) -> Class {
        match self {
            Self::OpenSession { .. }
            | Self::Call { .. }
            | Self::Acquire { .. }
            | Self::Release { .. }
            | Self::Retain { .. }
            | Self::Break { .. }
            | Self::AcquireWith { .. }
            | Self::SetValue { .. }
            | Self::KeepAlive { .. }
            | Self::CloseSession { .. } => Class::Small,
            Self::FindEntry { .. }
            | Self::Show { .. }
            | Self::ShowReleased { .. }
            | Self::List { .. }
            | Self::Holdings { .. } => Class::Large,
            Self::Watch(watch) if watch.hold.is_zero() => Class::Large,
            Self::Poll { .. } | Self::LongPoll { .. } | Self::Watch(_) => Class::Held,
        }
    }

    /// The check of its answer. A faulty server must not make its client panic.
    pub(crate) const fn fits(&self) -> Fits {
        match self {
            Self::OpenSession { .. } => |it| matches!(it, Answer::Opened(_)),
            Self::Call { .. }
            | Self::Release { .. }
            | Self::Retain { .. }
            | Self::SetValue { .. }
            | Self::Break { .. } => |it| matches!(it, Answer::Call(_)),
            Self::Acquire { .. } | Self::AcquireWith { .. } => {
                |it| matches!(it, Answer::Acquired(_))
            }
            Self::Show { .. } | Self::ShowReleased { .. } => |it| matches!(it, Answer::Lock(_)),
            Self::List { .. } => |it| matches!(it, Answer::Page(_)),
            Self::Watch(_) => |it| matches!(it, Answer::Updates(_)),
            Self::Poll { .. } | Self::LongPoll { .. } => {
                |it| matches!(it, Answer::Notifications(_))
            }
            Self::Holdings { .. } => |it| matches!(it, Answer::Holdings(_)),
            Self::FindEntry { .. } => |it| matches!(it, Answer::Entry(_)),
            Self::KeepAlive { .. } | Self::CloseSession { .. } => |it| matches!(it, Answer::Done),
        }
    }
}

/// The message of a tarpc service that carries clients' requests.
pub trait Envelope: tarpc::RequestName + Kind + Send + 'static {
    /// The service's response.
    type Response: Kind + std::fmt::Debug + Send + 'static;

    /// Wraps a request, for any version of the protocol that has it.
    fn single(request: Request) -> Self;
    /// Wraps a batch.
    fn batch(requests: Vec<Request>) -> Self;
    /// Unwraps the response to either.
    fn answers(response: Self::Response) -> Answers;
}

impl Envelope for LockServiceRequest {
    type Response = LockServiceResponse;

    fn single(request: Request) -> Self {
        request.into()
    }

    fn batch(requests: Vec<Request>) -> Self {
        Self::Batch { requests }
    }

    fn answers(response: LockServiceResponse) -> Answers {
        match response {
            LockServiceResponse::Batch(answers) => answers.0,
            single => vec![single.into_answer()],
        }
    }
}

/// Implements [`Envelope`] for a service with the methods `relay` and `relay_batch`.
#[cfg(feature = "server")]
macro_rules! relays {
    ($request:ident, $response:ident) => {
        impl $crate::service::Envelope for $request {
            type Response = $response;

            fn single(request: $crate::service::Request) -> Self {
                use $crate::service::Request::{Show, ShowReleased};
                // The reverse of `Request::unbatched`.
                let request = match request {
                    ShowReleased { name } => Show { name },
                    request => request,
                };
                Self::Relay { request }
            }

            fn batch(requests: Vec<$crate::service::Request>) -> Self {
                Self::RelayBatch { requests }
            }

            fn answers(response: $response) -> $crate::service::Answers {
                match response {
                    $response::Relay(answer) => vec![answer],
                    $response::RelayBatch(answers) => answers.0,
                    _ => Vec::new(),
                }
            }
        }
    };
}

#[cfg(feature = "server")]
pub(crate) use relays;

/// The result of a batch of one request.
pub(crate) fn sole_answer(answers: Answers) -> Result<Answer, Refusal> {
    <[_; 1]>::try_from(answers).map_or(Err(Refusal::Internal), |[answer]| answer)
}
