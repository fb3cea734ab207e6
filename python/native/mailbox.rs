//! A queue from Rust threads to Python.

use std::io::{self, Read as _, Write as _};
use std::mem;
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::Mutex;

use lockservice::internals::poison::locked;

/// A queue with a file descriptor that is readable while there are items, and at times without any.
pub(crate) struct Mailbox<T> {
    items: Mutex<Vec<T>>,
    capacity: usize,
    reader: UnixStream,
    writer: UnixStream,
}

impl<T> Mailbox<T> {
    pub(crate) fn new(capacity: usize) -> io::Result<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self {
            items: Mutex::default(),
            capacity,
            reader,
            writer,
        })
    }

    /// Adds `item`, unless the mailbox is full. Never blocks.
    pub(crate) fn post(&self, item: T) {
        let mut items = locked(&self.items);
        let was_empty = items.is_empty();
        if items.len() < self.capacity {
            items.push(item);
        }
        drop(items);
        if was_empty {
            // The write may fail if the socket's buffer is full, but then the socket is readable
            // already.
            let _ = (&self.writer).write(&[0]);
        }
    }

    pub(crate) fn take(&self) -> Vec<T> {
        // The socket is drained before the items are taken. In the other order, the wakeup for an
        // item that is posted between the two steps would be lost.
        let _ = (&self.reader).read(&mut [0; 64]);
        mem::take(&mut locked(&self.items))
    }

    pub(crate) fn fileno(&self) -> RawFd {
        self.reader.as_raw_fd()
    }
}
