//! Writes to a descriptor that other processes may share.

use std::io;
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

/// Writes all of `bytes`. Blocks for as long as that takes.
///
/// # Errors
///
/// If nothing more can be written. A part may have been.
pub(super) fn write_all(to: impl AsFd, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let count = write_some(&to, bytes)?;
        bytes = &bytes[count..];
    }
    Ok(())
}

/// Writes some of `bytes`, and returns how many.
///
/// Another program may share the descriptor and have made it non-blocking. So a write that would
/// block is no error: it is repeated when there is room.
///
/// # Errors
///
/// If none can be written.
pub(super) fn write_some(to: impl AsFd, bytes: &[u8]) -> io::Result<usize> {
    loop {
        match rustix::io::write(&to, bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => return Ok(count),
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => wait_for_room(&to)?,
            Err(error) => return Err(error.into()),
        }
    }
}

fn wait_for_room(to: impl AsFd) -> io::Result<()> {
    match poll(&mut [PollFd::new(&to, PollFlags::OUT)], None) {
        Ok(_) | Err(Errno::INTR) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Waits until a pipe or socket has no reader. Returns false if the system cannot tell.
pub(super) fn wait_for_end(to: impl AsFd) -> bool {
    // macOS reports a hang-up only if some event is requested. `POLLRDBAND` is requested because it
    // hardly ever occurs.
    while poll(&mut [PollFd::new(&to, PollFlags::RDBAND)], None) == Err(Errno::INTR) {}
    has_ended(to)
}

/// Whether a pipe or socket has no reader now. On macOS, [`wait_for_end`] also wakes for a device,
/// for input, and if the other side has only stopped writing.
fn has_ended(to: impl AsFd) -> bool {
    let mut watched = [PollFd::new(&to, PollFlags::OUT)];
    while poll(&mut watched, Some(&Timespec::default())) == Err(Errno::INTR) {}
    let ended = PollFlags::HUP | PollFlags::ERR;
    watched[0].revents().intersects(ended)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::unix::net::UnixStream;
    use std::thread;

    use super::*;

    #[test]
    fn an_output_that_others_have_made_non_blocking_takes_everything() {
        let (to, mut from) = UnixStream::pair().expect("a pair of sockets");
        to.set_nonblocking(true).expect("an option");
        let bytes = vec![b'x'; 4 * 1024 * 1024];
        let expected = bytes.len();
        let writing = thread::spawn(move || write_all(to, &bytes));
        let mut read = Vec::new();
        from.read_to_end(&mut read).expect("it can be read");
        writing.join().expect("no panic").expect("it was written");
        assert_eq!(read.len(), expected);
    }

    #[test]
    fn a_reader_that_has_gone_is_an_error() {
        let (to, from) = UnixStream::pair().expect("a pair of sockets");
        drop(from);
        let error = write_all(to, b"x").expect_err("nobody reads");
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }

    #[test]
    fn the_end_of_a_reader_is_noticed() {
        let (to, from) = UnixStream::pair().expect("a pair of sockets");
        let waiting = thread::spawn(move || wait_for_end(to));
        drop(from);
        assert!(waiting.join().expect("no panic"));
        let (from, to) = io::pipe().expect("a pipe");
        drop(from);
        assert!(wait_for_end(to));
    }

    #[test]
    fn a_reader_that_has_only_stopped_writing_has_not_gone() {
        let (to, from) = UnixStream::pair().expect("a pair of sockets");
        from.shutdown(std::net::Shutdown::Write).expect("connected");
        assert!(!has_ended(to));
    }
}
