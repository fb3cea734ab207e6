//! Reads the input as the file of an access policy.

use std::path::Path;

use lockservice::clerk::Right;
use lockservice::internals::server::Credential;
use lockservice_programs::access::{PolicyFile, PolicyFileError};

/// Checks that the rules in a policy file and the server's policy grant the same rights, and that a
/// parse error names a line of the text.
pub fn policy(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    let file = match PolicyFile::parse(Path::new("access.toml"), text) {
        Ok(file) => file,
        Err(PolicyFileError::Invalid { line, .. }) => {
            assert!((1..=text.lines().count() + 1).contains(&line), "{line}");
            return;
        }
        Err(_) => return,
    };
    let clients = ["a", "b", "spiffe://a"].map(Credential::name);
    for client in clients.into_iter().chain([Credential::User(1)]) {
        let Some(identity) = file.policy.identify(&[client]) else {
            continue;
        };
        for lock in ["a", "a/b", "b"] {
            let lock = lock.parse().expect("a good name");
            for right in Right::ALL {
                let rule = file.rule(&identity.name, right, &lock);
                assert_eq!(rule.is_some(), identity.may(right, &lock));
            }
        }
    }
}
