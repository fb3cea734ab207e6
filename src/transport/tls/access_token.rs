//! Access tokens, which clients can show instead of a certificate.
//!
//! A client without a certificate sends its token as soon as the connection is encrypted, before
//! anything else: a byte that says so, the length of the token in a byte, and the token.

use std::io;
use std::path::Path;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::files::{Reader, TlsError, check_access, invalid};
use super::provider::sha256;
use crate::types::AccessTokenHash;
use crate::user_file::{FileKind, MIN_SECRET_BYTES, decode};

/// The byte before a token. No preface begins with it.
const TOKEN: u8 = 1;

/// A secret string that authenticates a client. `Debug` does not print it.
#[derive(Clone)]
pub struct AccessToken(Box<str>);

impl AccessToken {
    /// Reads a token from a file.
    ///
    /// # Errors
    ///
    /// [`TlsError`] if the file cannot be read, if others can read it, or if it is no token.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        Self::read_with(&mut Reader::default(), path)
    }

    pub(super) fn read_with(reader: &mut Reader, path: &Path) -> Result<Self, TlsError> {
        let text = decode(&reader.bytes(FileKind::TOKEN, path)?).unwrap_or_default();
        check_access(path)?;
        let text = text.trim();
        let is_token = (MIN_SECRET_BYTES..=usize::from(u8::MAX)).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_token {
            let problem = format!(
                "has no access token: expected one line of {MIN_SECRET_BYTES} to {} printable \
                 ASCII characters, without spaces",
                u8::MAX
            );
            return Err(invalid(path, &problem));
        }
        Ok(Self(text.into()))
    }

    /// The hash of the token, which is all that a server stores.
    #[must_use]
    pub fn hash(&self) -> AccessTokenHash {
        hash(self.0.as_bytes())
    }

    /// Hashes the string that a client has presented, whether or not it is a valid token.
    #[cfg(feature = "server")]
    pub(crate) fn hash_of(token: &str) -> AccessTokenHash {
        hash(token.as_bytes())
    }

    /// Reads what a client without a certificate must send first.
    ///
    /// # Errors
    ///
    /// If the connection breaks, or the client sends something else.
    pub async fn receive(
        stream: &mut (impl AsyncRead + Send + Unpin),
    ) -> io::Result<AccessTokenHash> {
        if stream.read_u8().await? != TOKEN {
            let neither = "the client presented neither a certificate nor an access token";
            return Err(io::Error::new(io::ErrorKind::InvalidData, neither));
        }
        let mut token = vec![0; stream.read_u8().await?.into()];
        if token.len() < MIN_SECRET_BYTES {
            let short = "the client's access token is too short";
            return Err(io::Error::new(io::ErrorKind::InvalidData, short));
        }
        stream.read_exact(&mut token).await?;
        Ok(hash(&token))
    }

    /// Sends the token to a server.
    pub(super) async fn send(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let length = u8::try_from(self.0.len()).expect("it was checked");
        let bytes = [&[TOKEN, length], self.0.as_bytes()].concat();
        stream.write_all(&bytes).await
    }
}

impl std::fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AccessToken(..)")
    }
}

fn hash(token: &[u8]) -> AccessTokenHash {
    AccessTokenHash(sha256(token))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn token(text: &str) -> Result<AccessToken, TlsError> {
        let file = tempfile::NamedTempFile::new().expect("a private file");
        fs::write(&file, text).expect("it is ours");
        AccessToken::read(file.path())
    }

    #[tokio::test]
    async fn a_server_learns_the_hash_of_a_token() {
        let token = token("correct horse\n".replace(' ', "-").as_str());
        assert!(token.is_err(), "it is too short");
        let token = self::token(" 0123456789abcdef\n").expect("a token");
        assert_eq!(format!("{token:?}"), "AccessToken(..)");
        let mut sent = Vec::new();
        token.send(&mut sent).await.expect("memory");
        let received = AccessToken::receive(&mut &sent[..]).await.expect("a token");
        // The expected hash is the output of `printf 0123456789abcdef | sha256sum`.
        let expected = "9f9f5111f7b27a781f1f1ddde5ebc2dd2b796bfc7365c9c28b548e564176929f";
        assert_eq!(received.to_string(), expected);
        assert_eq!(received, token.hash());
    }

    #[tokio::test]
    async fn what_is_no_token_is_refused() {
        for text in [
            "",
            "0123456789 abcdef",
            "0123456789abcde\u{e9}",
            &"x".repeat(256),
        ] {
            let error = token(text).expect_err(text);
            assert!(error.to_string().contains("has no access token"), "{error}");
        }
        let received = AccessToken::receive(&mut &b"lockserv"[..]).await;
        assert_eq!(
            received.map_err(|it| it.kind()),
            Err(io::ErrorKind::InvalidData)
        );
        let received = AccessToken::receive(&mut &[TOKEN, 0][..]).await;
        assert_eq!(
            received.map_err(|it| it.kind()),
            Err(io::ErrorKind::InvalidData)
        );
        let received = AccessToken::receive(&mut &[TOKEN, 16, 0, 0][..]).await;
        assert_eq!(
            received.map_err(|it| it.kind()),
            Err(io::ErrorKind::UnexpectedEof)
        );
    }
}
