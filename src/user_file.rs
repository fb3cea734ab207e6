//! Reads the files that users name: configuration, policy, certificates, keys, tokens and records.
//!
//! Every file has a size limit. Text is UTF-8 or UTF-16, as editors and shells on Windows save it.
//! No error repeats a file's contents, even if they were given in place of its path.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

/// What a file holds, and how large it may be.
#[derive(Debug, Clone, Copy)]
pub struct FileKind {
    name: &'static str,
    max_mebibytes: u64,
}

/// A file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {source}", .path.display())]
pub struct FileError {
    /// The path, or a description of the file if the path may be a secret.
    pub path: PathBuf,
    /// The cause.
    pub source: io::Error,
}

impl FileKind {
    /// The options of `lockd`.
    pub const CONFIG: Self = Self::new("configuration", 1);
    /// An access policy. The limit has room for some 30,000 identities.
    pub const POLICY: Self = Self::new("access policy", 4);
    /// A certificate with its intermediates.
    pub const CERTIFICATE: Self = Self::new("certificate", 1);
    /// A private key.
    pub const KEY: Self = Self::new("private key", 1);
    /// A bundle of CA certificates. That of an operating system has up to 1 MiB.
    pub const CA: Self = Self::new("CA", 4);
    /// Certificate revocation lists. The limit has room for some 300,000 entries.
    pub const CRL: Self = Self::new("CRL", 16);
    /// An access token.
    pub const TOKEN: Self = Self::new("access token", 1);
    /// Saved records of jobs. The limit has room for an export of over a million.
    pub const RECORDS: Self = Self::new("records", 256);

    /// A backup, or an export, that a cluster is restored from.
    pub const BACKUP: Self = Self::new("backup", 4_096);

    /// The size of the largest file that can be read, in bytes.
    #[must_use]
    pub const fn max_bytes(self) -> u64 {
        self.max_mebibytes << 20
    }

    const fn new(name: &'static str, max_mebibytes: u64) -> Self {
        Self {
            name,
            max_mebibytes,
        }
    }

    /// Reads a file.
    ///
    /// # Errors
    ///
    /// [`FileError`] if it cannot be read, or exceeds the limit.
    pub fn read(self, path: &Path) -> Result<Vec<u8>, FileError> {
        let file = File::open(path).map_err(|source| self.unopened(path, source))?;
        self.read_limited(file).map_err(|source| FileError {
            path: path.to_owned(),
            source,
        })
    }

    /// Reads a text file.
    ///
    /// # Errors
    ///
    /// [`FileError`] if it cannot be read, exceeds the limit, or is neither UTF-8 nor UTF-16.
    pub fn read_text(self, path: &Path) -> Result<String, FileError> {
        let file = File::open(path).map_err(|source| self.unopened(path, source))?;
        self.read_text_from(file, path)
    }

    /// Reads text from a stream, which errors call `path`.
    ///
    /// # Errors
    ///
    /// As for [`read_text`](Self::read_text).
    pub fn read_text_from(self, stream: impl Read, path: &Path) -> Result<String, FileError> {
        let text = self.read_limited(stream).and_then(|bytes| {
            decode(&bytes).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
        });
        text.map_err(|source| FileError {
            path: path.to_owned(),
            source,
        })
    }

    /// Counts the bytes as they arrive, because pipes and devices have no size.
    fn read_limited(self, file: impl Read) -> io::Result<Vec<u8>> {
        let limit = self.max_bytes();
        let mut bytes = Vec::new();
        if file.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
            let name = self.name;
            let limit = self.max_mebibytes;
            let problem = format!("the {name} file must not be larger than {limit} MiB");
            return Err(io::Error::new(ErrorKind::FileTooLarge, problem));
        }
        Ok(bytes)
    }

    fn unopened(self, path: &Path, source: io::Error) -> FileError {
        let text = path.to_string_lossy();
        let source = if unquoted(text.trim()) == text.trim() {
            source
        } else {
            with_hint(&source, "the value has literal quotes: remove them")
        };
        let (path, source) = if may_be_secret(text.trim()) {
            let hint = "expected the path of a file, not its contents (the value is not shown, as \
                        it may be a secret)";
            (
                format!("the {} file", self.name).into(),
                with_hint(&source, hint),
            )
        } else if text.trim() != text {
            let hint = "the path begins or ends with whitespace";
            (path.to_owned(), with_hint(&source, hint))
        } else {
            (path.to_owned(), source)
        };
        FileError { path, source }
    }
}

/// Removes the quotes that a shell would have removed, but Docker's `--env-file` keeps.
fn unquoted(text: &str) -> &str {
    text.trim_matches(['"', '\''])
}

fn with_hint(error: &io::Error, hint: &str) -> io::Error {
    io::Error::new(error.kind(), format!("{error}; {hint}"))
}

/// The length of the shortest secret, an access token: half of 128 bits in hexadecimal digits.
pub(crate) const MIN_SECRET_BYTES: usize = 16;

/// Whether a path that cannot be opened may be a key or a token. A token can be any word, with
/// slashes too, so a path needs evidence: a usual extension, or a part that exists.
fn may_be_secret(text: &str) -> bool {
    const EXTENSIONS: [&str; 9] = [
        "pem", "crt", "cer", "der", "key", "crl", "toml", "token", "json",
    ];
    let path = Path::new(unquoted(text));
    let is_usual = |extension| EXTENSIONS.iter().any(|usual| extension == *usual);
    let exists = |part: &Path| part.parent().is_some() && part.symlink_metadata().is_ok();
    let is_path = path.extension().is_some_and(is_usual) || path.ancestors().any(exists);
    text.contains('\n') || (text.len() >= MIN_SECRET_BYTES && !is_path)
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EncodingError {
    #[error("line {line} is not valid UTF-8: save the file as UTF-8")]
    Utf8 { line: usize },
    #[error("the text is neither UTF-8 nor UTF-16: save the file as UTF-8")]
    Other,
}

/// Decodes text, without its byte order marks. `cat` leaves one where each file began.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    // Every supported file format begins with an ASCII character, so a zero byte beside that
    // character reveals UTF-16 even without a byte order mark.
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let valid = &bytes[..error.utf8_error().valid_up_to()];
            let line = valid.split(|byte| *byte == b'\n').count();
            EncodingError::Utf8 { line }
        })?,
    };
    let lines = text.split_inclusive('\n');
    Ok(lines.map(|it| it.trim_start_matches('\u{feff}')).collect())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (units, []) = bytes.as_chunks() else {
        return Err(EncodingError::Other);
    };
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    let text = text.ok().filter(|text| !text.contains('\0'));
    text.ok_or(EncodingError::Other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_the_same_in_every_supported_encoding() {
        for text in ["a\u{e9}\nb", "\u{feff}a\u{e9}\n\u{feff}b"] {
            let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
            let all: [Vec<u8>; 3] = [
                text.into(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ];
            for bytes in all {
                assert_eq!(decode(&bytes).as_deref(), Ok("a\u{e9}\nb"));
            }
        }
    }

    #[test]
    fn other_encodings_are_not_guessed() {
        assert_eq!(decode(b"a\n\xe9"), Err(EncodingError::Utf8 { line: 2 }));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(EncodingError::Other));
        assert_eq!(decode(b"\xff\xfea"), Err(EncodingError::Other));
    }

    #[test]
    fn a_file_may_be_as_large_as_its_limit() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        for (length, expected) in [
            (1 << 20, Ok(1 << 20)),
            ((1 << 20) + 1, Err(ErrorKind::FileTooLarge)),
        ] {
            file.as_file().set_len(length).expect("it is ours");
            let read = FileKind::CONFIG.read(file.path());
            assert_eq!(
                read.map(|it| it.len()).map_err(|it| it.source.kind()),
                expected
            );
        }
    }

    #[test]
    fn a_missing_path_is_shown_and_a_possible_secret_is_not() {
        for (value, is_shown) in [
            ("token", true),
            ("records-1933124400.json", true),
            ("missing/billing-key.pem", true),
            ("src/missing/secrets/token", true),
            ("0123456789abcdef", false),
            ("/0123456789/abcdef+=", false),
            ("header.payload.signature", false),
        ] {
            let error = FileKind::TOKEN.read(Path::new(value)).expect_err(value);
            assert_eq!(
                format!("{error} {error:?}").contains(value),
                is_shown,
                "{value}"
            );
        }
    }
}
