//! Names the sessions of `lockc`, for people who want to know who holds a lock.

use std::env;
use std::ffi::OsStr;

use crate::cluster::Cluster;
use lockservice::types::SessionName;

/// Replaces the end of a command that is too long.
const CUT: char = '…';

/// Returns `--session-name`, or else a name such as ``deploy@web-3, pid 4711, `./nightly` ``.
///
/// Other clients can read it, so it has no arguments: they may contain secrets.
pub(super) fn session_name(cluster: &Cluster, program: impl AsRef<OsStr>) -> String {
    let program = program.as_ref().to_string_lossy();
    let default = || name_of(&user(), &host(), std::process::id(), &program);
    given(cluster).unwrap_or_else(default)
}

/// Returns `--session-name`, or else a name such as `ops@ws`, for what outlasts this process.
pub(super) fn author(cluster: &Cluster) -> String {
    given(cluster).unwrap_or_else(|| {
        let mut name = format!("{}@{}", user(), host());
        name.truncate(name.floor_char_boundary(SessionName::MAX_BYTES));
        name
    })
}

fn given(cluster: &Cluster) -> Option<String> {
    Some(cluster.options.session_name.as_ref()?.as_str().to_owned())
}

fn host() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// Returns the user of this process. Services and containers often run without either variable.
#[expect(clippy::disallowed_methods, reason = "the environment names the user")]
fn user() -> String {
    let named = ["USER", "LOGNAME"].into_iter().filter_map(env::var_os);
    let mut named = named.filter(|name| !name.is_empty());
    match named.next() {
        Some(name) => name.to_string_lossy().into_owned(),
        None => user_of(rustix::process::getuid().as_raw()),
    }
}

/// Returns a user's name from the system's list of users; the user's number if it is not there.
fn user_of(uid: u32) -> String {
    listed_name(uid).unwrap_or_else(|| uid.to_string())
}

fn listed_name(uid: u32) -> Option<String> {
    let user = nix::unistd::User::from_uid(uid.into()).ok()??;
    Some(user.name)
}

fn name_of(user: &str, host: &str, pid: u32, command: &str) -> String {
    let mut name = format!("{user}@{host}, pid {pid}, `{command}");
    let most = SessionName::MAX_BYTES - '`'.len_utf8();
    if name.len() > most {
        name.truncate(name.floor_char_boundary(most - CUT.len_utf8()));
        name.push(CUT);
    }
    name.push('`');
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_tells_user_host_process_and_command() {
        let name = name_of("deploy", "web-3", 4711, "./nightly");
        assert_eq!(name, "deploy@web-3, pid 4711, `./nightly`");
    }

    #[test]
    fn a_user_without_a_name_is_told_by_a_number() {
        assert_eq!(user_of(0), "root");
        let unlisted = 3_999_999_999;
        assert_eq!(user_of(unlisted), unlisted.to_string());
    }

    #[test]
    fn a_name_that_is_too_long_is_cut_off_between_characters() {
        for blanks in 0..3 {
            let command = " ".repeat(blanks) + &"ä".repeat(200);
            let name = name_of("me", "here", 1, &command);
            assert!(name.ends_with("ä…`"), "{name}");
            assert!(SessionName::new(name.as_str()).is_ok(), "{name}");
        }
    }
}
