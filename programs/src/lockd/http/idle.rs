//! Runs hyper on a connection only while its requests arrive, so that an idle one has no buffers.
//!
//! hyper never shrinks a buffer. It keeps one for the largest response and one for the largest
//! request, each of which can take hundreds of KiB, whereas the memory budget allows 16 KiB for a
//! connection. Closing the connection would cost a client a handshake for each such exchange.
//!
//! hyper's timeout for a header says when it can be dropped: that timeout runs only between
//! requests, and leaves the stream open.

use std::convert::Infallible;
use std::error::Error as _;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, join, split};
use tokio::time::{Instant, timeout_at};

use super::answer::Answer;

/// How long a connection keeps its buffers after a response. Too low: a busy connection allocates
/// them for each request. Too high: a burst of large responses leaves many of them at once.
pub(super) const KEEP_BUFFERS: Duration = Duration::from_millis(100);

/// Answers requests until the connection ends, or no header is complete within `idle_timeout`.
/// Returns the error of the stream, if it has failed.
///
/// An answer to a request whose body was not read to its end must close the connection. Otherwise
/// hyper may wait for the next header while a part of that answer is still in its buffer.
pub(super) async fn serve<F: Future<Output = Answer>>(
    stream: impl AsyncRead + AsyncWrite,
    idle_timeout: Duration,
    answer: impl Fn(Request<Incoming>) -> F,
) -> io::Result<()> {
    let (mut reader, mut writer) = split(stream);
    let has_answered = AtomicBool::new(false);
    let answer = |request| {
        has_answered.store(true, Ordering::Relaxed);
        answer(request)
    };
    let mut deadline = Instant::now() + idle_timeout;
    let mut unparsed = Vec::new();
    loop {
        let stream = join(unparsed.as_slice().chain(&mut reader), &mut writer);
        // The box keeps hyper's state out of the task, which stays.
        unparsed = match Box::pin(serve_until_idle(stream, &answer)).await? {
            Some(unparsed) => unparsed,
            None => return Ok(()),
        };
        if has_answered.swap(false, Ordering::Relaxed) {
            deadline = Instant::now() + idle_timeout - KEEP_BUFFERS;
        }
        // At the end of the stream, hyper reads that end again, and closes its own direction.
        match timeout_at(deadline, reader.read_buf(&mut unparsed)).await {
            Ok(read) => read?,
            Err(_) => return Ok(()),
        };
    }
}

/// Returns what has arrived of the next header, or none if the connection has ended.
async fn serve_until_idle<F: Future<Output = Answer>>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    answer: impl Fn(Request<Incoming>) -> F,
) -> io::Result<Option<Vec<u8>>> {
    let service = service_fn(|request| answer(request).map(Ok::<_, Infallible>));
    let mut serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(KEEP_BUFFERS)
        .serve_connection(TokioIo::new(stream), service);
    let Err(error) = (&mut serving).await else {
        return Ok(None);
    };
    if error.is_timeout() {
        // The bytes are copied, because they refer to the whole buffer.
        return Ok(Some(serving.into_parts().read_buf.to_vec()));
    }
    match error.source().and_then(|it| it.downcast_ref::<io::Error>()) {
        Some(cause) => Err(io::Error::new(cause.kind(), cause.to_string())),
        None => Ok(None),
    }
}
