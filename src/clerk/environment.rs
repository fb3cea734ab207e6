//! Configures a clerk from the environment variables that `lockc` reads.

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fmt::Display;
use std::path::PathBuf;

use super::error::EnvError;
use super::{Clerk, ClerkBuilder};
use crate::settings;
#[cfg(feature = "_tls")]
use crate::settings::{Credentials, FileSetting};
#[cfg(feature = "_tls")]
use crate::transport::{Tls, TlsError};
use crate::types::{SessionId, SessionName};

/// The variables that name a certificate, its key, a CA and an access token.
pub(crate) const TLS_FILES: [&str; 4] = [
    "LOCK_TLS_CERT",
    "LOCK_TLS_KEY",
    "LOCK_TLS_CA",
    "LOCK_ACCESS_TOKEN",
];

impl ClerkBuilder {
    /// Returns a builder with the settings of the environment, as `lockc` reads them.
    ///
    /// | variable | sets |
    /// |---|---|
    /// | `LOCK_SERVERS` | the servers, separated by commas; default: the pair of `lockd dev` |
    /// | `LOCK_TIMEOUT` | [`timeout`](Self::timeout): `500ms`, `2s`, or seconds without a unit |
    /// | `LOCK_NO_DISCOVERY` | if `true` or `1`, turns [`discovery`](Self::discovery) off |
    /// | `LOCK_SESSION_NAME` | [`name`](Self::name) |
    /// | `LOCK_SESSION` | [`inside`](Self::inside); `lockc run` sets it for its command |
    /// | `LOCK_TLS_CERT`, `LOCK_TLS_KEY`, `LOCK_TLS_CA` | the files for TLS: all three, or none |
    /// | `LOCK_ACCESS_TOKEN` | the file of an access token, instead of a certificate and its key |
    ///
    /// An empty variable counts as unset. The builder's methods override the variables. The files
    /// are read before this returns.
    ///
    /// A `LOCK_TIMEOUT` that is set, even to 10 s, also ends a job's
    /// [wait to record](super::OnceGuard::succeed) its success in an outage.
    ///
    /// # Errors
    ///
    /// [`EnvError`] if a value or a file is invalid. Also if a file is named and the crate has no
    /// feature for TLS: the clerk never falls back to plaintext.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use lockservice::ClerkBuilder;
    /// # async fn example() -> Result<(), lockservice::Error> {
    /// let clerk = ClerkBuilder::from_env()?.connect().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[expect(
        clippy::disallowed_methods,
        reason = "an application asks for it by the name of this function"
    )]
    pub fn from_env() -> Result<Self, EnvError> {
        Environment(std::env::var_os::<&'static str>).builder()
    }

    /// As [`from_env`](Self::from_env), with the variables that `look_up` returns.
    #[doc(hidden)]
    pub fn from_variables(
        look_up: impl Fn(&'static str) -> Option<OsString>,
    ) -> Result<Self, EnvError> {
        Environment(look_up).builder()
    }
}

/// Looks up variables by name.
struct Environment<F>(F);

impl<F: Fn(&'static str) -> Option<OsString>> Environment<F> {
    fn builder(&self) -> Result<ClerkBuilder, EnvError> {
        let servers = self.trimmed("LOCK_SERVERS", settings::servers)?;
        let mut builder = Clerk::builder(servers.unwrap_or_default());
        if let Some(timeout) = self.trimmed("LOCK_TIMEOUT", settings::duration)? {
            builder = builder.timeout(timeout);
        }
        if let Some(is_off) = self.trimmed("LOCK_NO_DISCOVERY", settings::switch)? {
            builder = builder.discovery(!is_off);
        }
        if let Some(name) = self.parsed("LOCK_SESSION_NAME", str::parse::<SessionName>)? {
            builder = builder.name(name.as_str());
        }
        // `lockc run` sets a number. Any other value is ignored, because it belongs to another
        // program, and may name an HTTP session.
        if let Ok(Some(outer)) = self.parsed("LOCK_SESSION", str::parse) {
            builder = builder.inside(SessionId(outer));
        }
        let files = TLS_FILES.map(|name| (name, self.value(name).map(PathBuf::from)));
        #[cfg(feature = "_tls")]
        if let Some(tls) = load(&files)? {
            builder = builder.tls(tls);
        }
        #[cfg(not(feature = "_tls"))]
        forbid(&files)?;
        Ok(builder)
    }

    /// Treats an empty variable as unset: unit files and shells leave one if a value is missing.
    fn value(&self, name: &'static str) -> Option<OsString> {
        self.0(name).filter(|value| !value.is_empty())
    }

    fn parsed<T, E: Display>(
        &self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, EnvError> {
        let Some(value) = self.value(name) else {
            return Ok(None);
        };
        let text = value.to_str();
        let text = text.ok_or_else(|| EnvError::new(name, "the value must be UTF-8"))?;
        let parsed = parse(text).map_err(|error| EnvError::new(name, error))?;
        Ok(Some(parsed))
    }

    /// As [`parsed`](Self::parsed), for a value that never begins or ends with white space.
    fn trimmed<T, E: Display>(
        &self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, EnvError> {
        let unless_blank = |text: &str| match text.trim() {
            "" => Ok(None),
            text => parse(text).map(Some),
        };
        Ok(self.parsed(name, unless_blank)?.flatten())
    }
}

/// Each of [`TLS_FILES`], with its value.
type Files = [(&'static str, Option<PathBuf>); 4];

#[cfg(feature = "_tls")]
fn load(files: &Files) -> Result<Option<Tls>, EnvError> {
    let files = files.each_ref().map(|(name, it)| (*name, it.as_deref()));
    let [cert, key, ca, token] = files;
    let credentials = Credentials::of([cert, key, ca], token);
    let credentials = credentials.map_err(|error| EnvError::new(error.setting, error))?;
    let loaded = credentials.map(Credentials::load).transpose();
    loaded.map_err(|error| EnvError::new(variable_of(&error, files), error))
}

/// Returns the variable whose file `error` is about.
#[cfg(feature = "_tls")]
fn variable_of(error: &TlsError, files: [FileSetting<'_>; 4]) -> &'static str {
    use TlsError::{Exposed, Invalid, Unreadable};
    let (Unreadable { path, .. } | Exposed { path } | Invalid { path, .. }) = error;
    let set = files.into_iter();
    let set = set.filter_map(|(name, file)| Some((name, file?)));
    // The error omits a nonexistent path that may be the secret itself. So if no path matches the
    // error, a variable whose file does not exist is chosen.
    let likeliest = set.min_by_key(|(_, file)| (file != path, file.exists()));
    likeliest.expect("a file was read").0
}

/// Fails if any file is named, in a build that cannot encrypt.
#[cfg(any(test, not(feature = "_tls")))]
fn forbid(files: &Files) -> Result<(), EnvError> {
    let problem = "it requires TLS: build `lockservice` with the feature `tls` or \
                   `tls-aws-lc-rs`, or unset it";
    let set = files.iter().find(|(_, file)| file.is_some());
    set.map_or(Ok(()), |(name, _)| Err(EnvError::new(name, problem)))
}
