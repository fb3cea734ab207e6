//! Writes lines so that one that was cut short does not spoil the next.

use std::io;
use std::os::fd::AsFd;

use super::write::{write_all, write_some};

/// Writes lines to a descriptor.
pub(super) struct Lines<W> {
    pub(super) to: W,
    pub(super) tail: Tail,
}

/// How an output ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tail {
    /// With a whole line, or it is empty.
    Whole,
    /// With so many bytes of a line that this process could not finish.
    Torn(u64),
    /// With a line that another process has not finished.
    Foreign,
}

impl<W: AsFd> Lines<W> {
    pub(super) const fn new(to: W) -> Self {
        Self {
            to,
            tail: Tail::Whole,
        }
    }

    /// Writes a line with its line end.
    ///
    /// # Errors
    ///
    /// If the line is lost. A part of it may be written.
    pub(super) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.tail != Tail::Whole {
            write_all(&self.to, b"\n")?;
            self.tail = Tail::Whole;
        }
        let mut written = 0;
        while written < line.len() {
            written += write_some(&self.to, &line[written..])?;
            self.tail = Tail::Torn(written as u64);
        }
        self.tail = Tail::Whole;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_line_is_ended_before_the_next_one_begins() {
        let (from, to) = io::pipe().expect("a pipe");
        let mut output = Lines::new(to);
        output.tail = Tail::Torn(1);
        output.write(b"a\n").expect("it is written");
        output.write(b"b\n").expect("it is written");
        drop(output);
        assert_eq!(io::read_to_string(from).expect("text"), "\na\nb\n");
    }
}
