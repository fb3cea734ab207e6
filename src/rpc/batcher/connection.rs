//! The task of a [`Batcher`](super::Batcher): makes batches of what is queued, writes them, and
//! hands out the replies.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{self, Poll};

use futures::task::AtomicWaker;
use postcard::serialized_size;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tarpc::client::RpcError;
use tarpc::context::Context;
use tokio::sync::{mpsc, oneshot};
use tracing::Span;

use super::{Reply, checked, client_span};
use crate::config::MAX_REQUEST_BYTES;
use crate::rpc::pipeline::Pipeline;
use crate::rpc::{Failure, without_deadline};
use crate::service::{Envelope, Fits, MAX_BATCH_REQUESTS, Request};
use crate::transport::Stream;

/// The maximum size of the requests of a batch, in bytes. The rest of the frame is for tarpc.
const MAX_BATCH_BYTES: usize = MAX_REQUEST_BYTES - 128;

/// A sweep visits every message, so it waits until one caller in this many has given up. Otherwise
/// a relay of thousands of polls would take quadratic time while their clients leave.
const SWEEP_RATIO: usize = 16;

type Response<E> = Result<<E as Envelope>::Response, RpcError>;

/// What a caller has queued, and where the reply goes.
#[derive(Debug)]
pub(super) enum Queued<E: Envelope> {
    /// A request that may share a batch.
    Small(Request, oneshot::Sender<Reply>),
    /// A message of its own.
    Alone(Box<(Context, E)>, oneshot::Sender<Response<E>>),
}

/// Counts the callers that have given up since the task last swept its messages for them.
#[derive(Debug, Default)]
pub(super) struct Abandoned {
    callers: AtomicUsize,
    task: AtomicWaker,
}

impl Abandoned {
    pub(super) fn notify(&self) {
        self.callers.fetch_add(1, Ordering::Release);
        self.task.wake();
    }

    /// Resets the count and returns true, if at least `least` callers have given up.
    fn take(&self, least: usize, cx: &task::Context<'_>) -> bool {
        self.task.register(cx.waker());
        self.callers.load(Ordering::Relaxed) >= least && self.callers.swap(0, Ordering::Acquire) > 0
    }
}

/// Who waits for the response to a message.
enum Callers<E: Envelope> {
    /// The span lasts until the response.
    Batch(Vec<(Fits, oneshot::Sender<Reply>)>, Span),
    Alone(oneshot::Sender<Response<E>>),
}

impl<E: Envelope> Callers<E> {
    fn have_gone(&self) -> bool {
        match self {
            Self::Batch(callers, _) => callers.iter().all(|(_, to)| to.is_closed()),
            Self::Alone(to) => to.is_closed(),
        }
    }

    fn reply(self, response: Response<E>) {
        let (callers, _span) = match self {
            Self::Batch(callers, span) => (callers, span),
            Self::Alone(to) => return drop(to.send(response)),
        };
        let failure = match response.map(E::answers) {
            Ok(answers) if answers.len() == callers.len() => {
                for ((fits, to), answer) in callers.into_iter().zip(answers) {
                    let _ = to.send(checked(fits, answer));
                }
                return;
            }
            Ok(_) => Failure::Disconnected,
            Err(error) => error.into(),
        };
        for (_, to) in callers {
            let _ = to.send(Err(failure.clone()));
        }
    }
}

/// Runs until the connection ends, or the last client is gone.
pub(super) async fn run<E: Envelope<Response: DeserializeOwned> + Serialize>(
    stream: Stream,
    queue: mpsc::Receiver<Queued<E>>,
    abandoned: Arc<Abandoned>,
    max_in_flight: usize,
) -> io::Result<()> {
    let mut connection = Connection {
        queue,
        pipeline: Pipeline::new(stream),
        abandoned,
        max_in_flight,
        arrived: Vec::new(),
        small: Vec::new(),
        has_yielded: false,
        unsent: VecDeque::new(),
        answered: VecDeque::new(),
    };
    let ended = poll_fn(|cx| connection.poll(cx)).await;
    connection.queue.close();
    // A stopping server sends its last answers together with the end of the stream, so some answers
    // may not have reached their callers yet.
    connection.reply(connection.answered.len());
    if ended? == End::NoClient {
        connection.pipeline.cancel(|_| true)?;
        connection.pipeline.close().await?;
    }
    Ok(())
}

#[derive(PartialEq, Eq)]
enum End {
    ClosedByServer,
    NoClient,
}

/// A message passes through these fields in their order.
struct Connection<E: Envelope> {
    queue: mpsc::Receiver<Queued<E>>,
    /// Empty between polls; kept for its memory.
    arrived: Vec<Queued<E>>,
    /// The requests for the next batches.
    small: Vec<(Request, oneshot::Sender<Reply>)>,
    /// The messages that wait for room in the pipeline.
    unsent: VecDeque<(Context, E, Callers<E>)>,
    pipeline: Pipeline<E, E::Response, Callers<E>>,
    answered: VecDeque<(Callers<E>, Response<E>)>,
    abandoned: Arc<Abandoned>,
    max_in_flight: usize,
    has_yielded: bool,
}

impl<E: Envelope<Response: DeserializeOwned> + Serialize> Connection<E> {
    fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<io::Result<End>> {
        while let Poll::Ready(count) = self.queue.poll_recv_many(cx, &mut self.arrived, usize::MAX)
        {
            if count == 0 {
                return Poll::Ready(Ok(End::NoClient));
            }
        }
        for queued in self.arrived.drain(..) {
            match queued {
                Queued::Small(request, to) => self.small.push((request, to)),
                Queued::Alone(message, to) => {
                    let (context, message) = *message;
                    let callers = Callers::Alone(to);
                    self.unsent.push_back((context, message, callers));
                }
            }
        }
        self.sweep(cx)?;
        while let Poll::Ready(response) = self.pipeline.poll_response(cx)? {
            match response {
                Some(response) => self.answered.push_back(response),
                None => return Poll::Ready(Ok(End::ClosedByServer)),
            }
        }
        // Tokio may run this task right after the first caller, before other callers that are
        // ready. The task yields once before it makes batches, so that their requests can join.
        if self.has_yielded || self.small.is_empty() {
            self.make_batches();
            self.write(cx)?;
        }
        // Only a quarter of the replies is handed out in each poll, so that the next requests of
        // those callers are sent before the other callers run. Otherwise all calls would move in
        // lockstep, and the client and the server would each wait while the other works.
        self.reply(self.answered.len().div_ceil(4));
        self.has_yielded = !self.small.is_empty() || !self.answered.is_empty();
        if self.has_yielded {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Drops or cancels the messages whose callers have gone.
    fn sweep(&mut self, cx: &task::Context<'_>) -> io::Result<()> {
        let messages = self.pipeline.in_flight() + self.unsent.len();
        let least = if messages + self.small.len() < self.max_in_flight {
            messages / SWEEP_RATIO
        } else {
            1 // At the limit of messages in flight, even one abandoned message is worth a sweep.
        };
        if self.abandoned.take(least.max(1), cx) {
            self.unsent.retain(|(.., callers)| !callers.have_gone());
            self.pipeline.cancel(Callers::have_gone)?;
        }
        Ok(())
    }

    fn make_batches(&mut self) {
        self.small.retain(|(_, to)| !to.is_closed());
        let mut rest = self.small.drain(..);
        while rest.len() > 0 {
            let length = batch_length(rest.as_slice());
            let batch = rest.by_ref().take(length).map(|(request, to)| {
                let fits = request.fits();
                (request, (fits, to))
            });
            let (requests, callers): (Vec<_>, _) = batch.unzip();
            let lone = <[_; 1]>::try_from(requests);
            let message = lone.map_or_else(E::batch, |[lone]| E::single(lone));
            let mut context = without_deadline();
            let callers = Callers::Batch(callers, client_span(&mut context, &message));
            self.unsent.push_back((context, message, callers));
        }
    }

    fn write(&mut self, cx: &mut task::Context<'_>) -> io::Result<()> {
        while !self.unsent.is_empty()
            && self.pipeline.in_flight() < self.max_in_flight
            && self.pipeline.poll_ready(cx)?.is_ready()
            && let Some((context, message, callers)) = self.unsent.pop_front()
        {
            if !callers.have_gone()
                && let Err((callers, error)) = self.pipeline.send(context, message, callers)
            {
                callers.reply(Err(error));
            }
        }
        let _ = self.pipeline.poll_flush(cx)?;
        Ok(())
    }

    fn reply(&mut self, messages: usize) {
        for (callers, response) in self.answered.drain(..messages) {
            callers.reply(response);
        }
    }
}

/// How many of these requests fit into the next batch.
fn batch_length(ready: &[(Request, oneshot::Sender<Reply>)]) -> usize {
    if ready.len() == 1 {
        return 1;
    }
    let mut bytes = 0;
    let fitting = ready
        .iter()
        .take(MAX_BATCH_REQUESTS)
        .take_while(|(request, _)| {
            bytes += serialized_size(request).unwrap_or(MAX_BATCH_BYTES);
            bytes <= MAX_BATCH_BYTES
        });
    fitting.count().max(1)
}
