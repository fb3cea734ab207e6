use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::poll_fn;
use futures::{FutureExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};

use super::*;

/// Counts the writes, which would be system calls on a socket.
struct Counted {
    inner: DuplexStream,
    writes: Arc<AtomicUsize>,
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

fn counted(inner: DuplexStream) -> (Stream, Arc<AtomicUsize>) {
    let writes = Arc::new(AtomicUsize::new(0));
    let stream = Stream::new(Counted {
        inner,
        writes: writes.clone(),
    });
    (stream, writes)
}

fn response(id: u64) -> Response<u64> {
    Response {
        request_id: id,
        message: Ok(id),
    }
}

type Near = Transport<Response<u64>, Response<u64>>;

#[tokio::test]
async fn a_long_batch_takes_several_writes() {
    let (near, _far) = duplex(64 * 1024);
    let (stream, writes) = counted(near);
    let mut near = Near::new(stream, 1024, Backpressure::Off);
    for id in 0..=2 * MESSAGES_IN_WRITE as u64 {
        near.feed(response(id)).await.expect("it fits");
    }
    assert_eq!(writes.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_flush_sends_its_messages_at_once_in_one_write() {
    let (near, _far) = duplex(1024);
    let (stream, writes) = counted(near);
    let mut near = Near::new(stream, 1024, Backpressure::Off);
    near.start_send_unpin(response(1)).expect("it fits");
    near.start_send_unpin(response(2)).expect("it fits");
    assert!(near.flush().now_or_never().is_some());
    assert_eq!(writes.load(Ordering::Relaxed), 1);
}

/// Returns two transports. The second one has filled the buffers between them.
async fn stuffed(backpressure: Backpressure) -> (Near, Near) {
    let (near, far) = duplex(64);
    let mut near = Near::new(Stream::new(near), 1024, Backpressure::Ignored);
    let mut far = Near::new(Stream::new(far), 1024, backpressure);
    near.send(response(7)).await.expect("it fits");
    while far.send(response(1)).now_or_never().is_some() {}
    (near, far)
}

#[tokio::test]
async fn a_server_does_not_read_while_its_client_does_not() {
    let (mut near, mut far) = stuffed(Backpressure::Off).await;
    assert!(far.next().now_or_never().is_none());
    let mut taken = 0;
    let read = poll_fn(|cx| {
        // The test polls in the same order as tarpc does: it reads, and then writes.
        let read = far.poll_next_unpin(cx);
        let _ = far.poll_flush_unpin(cx);
        while near.poll_next_unpin(cx).is_ready() {
            taken += 1;
        }
        read
    });
    let read = read.await.expect("a message").expect("a good one");
    assert_eq!(read.request_id, 7);
    assert!(taken > 0);
}

#[tokio::test]
async fn a_client_reads_even_while_its_server_does_not() {
    let (_near, mut far) = stuffed(Backpressure::Ignored).await;
    assert!(far.next().now_or_never().is_some());
}

#[tokio::test]
async fn buffers_are_small_until_many_messages_arrive_together() {
    let (near, far) = duplex(64 * 1024);
    let mut near = Near::new(Stream::new(near), 1024, Backpressure::Ignored);
    let mut far = Near::new(Stream::new(far), 1024, Backpressure::Ignored);
    let room = |end: &Near| end.frames.read_buffer().capacity();
    for id in 0..1_000 {
        near.send(response(id)).await.expect("somebody reads");
        far.next().await.expect("a message").expect("it is whole");
        assert_eq!(room(&far), SMALL_BUFFER);
    }
    for id in 0..100 {
        near.feed(response(id)).await.expect("it fits");
    }
    near.flush().await.expect("somebody reads");
    far.next().await.expect("a message").expect("it is whole");
    assert!(room(&far) >= LARGE_BUFFER - SMALL_BUFFER, "{}", room(&far));
}
