//! Reads the lines of a shell's input, as editors and other shells save them.
//!
//! The input may be interactive, so nothing is read beyond the end of a line.

use std::io;

use tokio::io::{AsyncBufRead, AsyncReadExt as _, Chain, Take};

/// The longest line, in bytes or UTF-16 units: room for the longest name and value, and blanks.
pub(super) const MAX_LINE_BYTES: usize = 8 * 1024;

/// The byte order mark. `cat` leaves one where each file began.
const BOM: char = '\u{feff}';

/// Why a line cannot be read as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum LineError {
    #[error("the line is not UTF-8: save the input as UTF-8")]
    NotUtf8,
    #[error("the line is neither UTF-8 nor UTF-16: save the input as UTF-8")]
    NotUtf16,
    /// A lone carriage return does not end a line, because a name that contains one could otherwise
    /// inject a command.
    #[error("the line contains a carriage return: lines must end with LF or CRLF")]
    CarriageReturn,
    #[error("the line has more than {MAX_LINE_BYTES} bytes")]
    TooLong,
}

#[derive(Debug, Clone, Copy)]
enum Encoding {
    Utf8,
    Utf16(fn([u8; 2]) -> u16),
}

impl Encoding {
    /// Detects the encoding. A command begins with an ASCII character, which reveals UTF-16 even
    /// without a byte order mark.
    fn of(start: &[u8]) -> Self {
        match start {
            [0xff, 0xfe] | [1..=0x7f, 0] => Self::Utf16(u16::from_le_bytes),
            [0xfe, 0xff] | [0, _] => Self::Utf16(u16::from_be_bytes),
            _ => Self::Utf8,
        }
    }

    const fn unit_bytes(self) -> usize {
        match self {
            Self::Utf8 => 1,
            Self::Utf16(_) => 2,
        }
    }

    fn is_line_feed(self, unit: [u8; 2]) -> bool {
        match self {
            Self::Utf8 => unit[0] == b'\n',
            Self::Utf16(decode) => decode(unit) == u16::from(b'\n'),
        }
    }

    fn decode(self, line: &[u8]) -> Result<String, LineError> {
        let Self::Utf16(decode) = self else {
            return String::from_utf8(line.to_vec()).map_err(|_| LineError::NotUtf8);
        };
        let (units, rest) = line.as_chunks();
        let text: Result<String, _> =
            char::decode_utf16(units.iter().copied().map(decode)).collect();
        // UTF-32 looks like UTF-16 with a NUL beside each character.
        let text = text.ok().filter(|it| rest.is_empty() && !it.contains('\0'));
        text.ok_or(LineError::NotUtf16)
    }
}

/// The lines of an input.
pub(super) struct Lines<R> {
    input: Chain<io::Cursor<Vec<u8>>, Take<R>>,
    encoding: Encoding,
}

impl<R: AsyncBufRead + Unpin> Lines<R> {
    /// Waits for the first two bytes, which tell the encoding.
    pub(super) async fn begin(mut input: R) -> io::Result<Self> {
        let mut start = Vec::new();
        (&mut input).take(2).read_to_end(&mut start).await?;
        // A terminal reports the end of input only once, so another read after the end would block.
        let rest = input.take(if start.len() < 2 { 0 } else { u64::MAX });
        Ok(Self {
            encoding: Encoding::of(&start),
            input: io::Cursor::new(start).chain(rest),
        })
    }

    /// Returns the next line without the white space around it; none at the end of the input.
    pub(super) async fn next(&mut self) -> io::Result<Option<Result<String, LineError>>> {
        let width = self.encoding.unit_bytes();
        let mut line = Vec::new();
        let mut unit = [0; 2];
        let mut count = 0;
        while self.input.read(&mut unit[count % width..][..1]).await? > 0 {
            if count < MAX_LINE_BYTES * width {
                line.push(unit[count % width]);
            }
            count += 1;
            if count % width == 0 && self.encoding.is_line_feed(unit) {
                break;
            }
        }
        Ok(match count {
            0 => None,
            _ if count > line.len() => Some(Err(LineError::TooLong)),
            _ => Some(self.encoding.decode(&line).and_then(|it| trimmed(&it))),
        })
    }
}

fn trimmed(line: &str) -> Result<String, LineError> {
    let line = line.trim_start_matches(BOM).trim();
    if line.contains('\r') {
        return Err(LineError::CarriageReturn);
    }
    Ok(line.to_owned())
}
