//! The combinations of TLS files that are valid. An incomplete one never means plaintext.

use std::path::Path;

use crate::transport::{Tls, TlsError, TlsFiles};

/// The name of an option or a variable, and the file that it names if it is set.
pub type FileSetting<'a> = (&'static str, Option<&'a Path>);

/// How a client proves who it is.
#[derive(Debug)]
pub enum Credentials<'a> {
    /// By a certificate.
    Certificate(TlsFiles),
    /// By an access token.
    AccessToken {
        /// The file of the token.
        token: &'a Path,
        /// The file of the servers' CAs.
        ca: &'a Path,
    },
}

/// The settings for TLS are incomplete, or conflict.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct CredentialsError {
    /// The name of the setting to correct.
    pub setting: &'static str,
    message: String,
}

/// Returns the files of a certificate, its key and a CA; none if none of them is set.
///
/// # Errors
///
/// [`CredentialsError`] if only some are set.
pub fn tls_files(settings: [FileSetting<'_>; 3]) -> Result<Option<TlsFiles>, CredentialsError> {
    match settings {
        [(_, None), (_, None), (_, None)] => Ok(None),
        [(_, Some(cert)), (_, Some(key)), (_, Some(ca))] => Ok(Some(TlsFiles::new(cert, key, ca))),
        [(setting, None), _, _] | [_, (setting, None), _] | [_, _, (setting, None)] => {
            let [cert, key, ca] = settings.map(|(name, _)| name);
            let message =
                format!("TLS needs all of {cert}, {key} and {ca}, and {setting} is missing");
            Err(CredentialsError { setting, message })
        }
    }
}

impl<'a> Credentials<'a> {
    /// Chooses by the settings of a certificate, its key and a CA, and that of an access token.
    /// None if none of them is set.
    ///
    /// # Errors
    ///
    /// [`CredentialsError`] if one is missing, or there are both a certificate and a token.
    pub fn of(
        certificate: [FileSetting<'a>; 3],
        (name, token): FileSetting<'a>,
    ) -> Result<Option<Self>, CredentialsError> {
        let Some(token) = token else {
            return Ok(tls_files(certificate)?.map(Self::Certificate));
        };
        let (setting, message) = match certificate {
            [_, _, (ca, None)] => (ca, format!("{name} needs {ca} too")),
            [(_, None), (_, None), (_, Some(ca))] => {
                return Ok(Some(Self::AccessToken { token, ca }));
            }
            [(other, Some(_)), _, _] | [_, (other, Some(_)), _] => {
                let advice = "set either a certificate or an access token";
                (name, format!("{name} conflicts with {other}: {advice}"))
            }
        };
        Err(CredentialsError { setting, message })
    }

    /// Reads the files.
    ///
    /// # Errors
    ///
    /// [`TlsError`] if one cannot be used.
    pub fn load(self) -> Result<Tls, TlsError> {
        match self {
            Self::Certificate(files) => Tls::new(files),
            Self::AccessToken { token, ca } => Tls::with_access_token(token, ca),
        }
    }
}
