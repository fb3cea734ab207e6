use std::time::Duration;

use super::*;
use crate::transport::Servers;

fn read(variables: &[(&str, &str)]) -> Result<ClerkBuilder, EnvError> {
    let value = |name: &'static str| variables.iter().find(|(it, _)| *it == name);
    Environment(|name| value(name).map(|(_, value)| OsString::from(value))).builder()
}

#[track_caller]
fn assert_same(variables: &[(&str, &str)], expected: &ClerkBuilder) {
    let builder = read(variables).expect("valid settings");
    assert_eq!(format!("{builder:?}"), format!("{expected:?}"));
}

#[test]
fn each_variable_sets_its_option() {
    let expected = Clerk::builder(Servers::new("a:1", "unix:/b").expect("a list"))
        .timeout(Duration::from_millis(500))
        .discovery(false)
        .name(" me ")
        .inside(SessionId(7));
    let variables = [
        ("LOCK_SERVERS", " a:1, unix:/b\r"),
        ("LOCK_TIMEOUT", " 0.5\n"),
        ("LOCK_NO_DISCOVERY", "Yes "),
        ("LOCK_SESSION_NAME", " me "),
        ("LOCK_SESSION", "7"),
    ];
    assert_same(&variables, &expected);
}

#[test]
fn unset_and_empty_variables_leave_the_defaults() {
    let default = Clerk::builder(Servers::default());
    assert_same(&[], &default);
    assert_same(&TLS_FILES.map(|name| (name, "")), &default);
    let variables = [
        ("LOCK_SERVERS", " "),
        ("LOCK_TIMEOUT", ""),
        ("LOCK_NO_DISCOVERY", "0"),
        ("LOCK_SESSION_NAME", ""),
        ("LOCK_SESSION", "3fac5152"),
    ];
    assert_same(&variables, &default);
}

#[test]
fn an_error_names_its_variable_and_the_cause() {
    let long = "x".repeat(257);
    for (name, value, cause) in [
        ("LOCK_SERVERS", "a", "HOST:PORT"),
        ("LOCK_SERVERS", "memory:a", "in-memory"),
        ("LOCK_TIMEOUT", "soon", "write 500ms"),
        ("LOCK_TIMEOUT", "0", "from 1ms"),
        ("LOCK_NO_DISCOVERY", "maybe", "expected `true`"),
        ("LOCK_SESSION_NAME", &long, "256"),
    ] {
        let error = read(&[(name, value)]).expect_err(value);
        assert_eq!(error.variable(), name);
        let text = crate::Error::from(error).to_string();
        assert!(text.starts_with(name) && text.contains(cause), "{text}");
    }
}

#[cfg(unix)]
#[test]
fn a_value_that_is_not_utf_8_is_refused() {
    use std::os::unix::ffi::OsStringExt as _;
    let bytes = |name| (name == "LOCK_SERVERS").then(|| OsString::from_vec(b"unix:\xff".into()));
    let error = Environment(bytes).builder().expect_err("not text");
    assert_eq!(error.to_string(), "LOCK_SERVERS: the value must be UTF-8");
}

#[test]
fn incomplete_or_conflicting_tls_variables_are_refused() {
    let [cert, key, ca, token] = TLS_FILES;
    for (set, culprit) in [
        (&[cert][..], key),
        (&[cert, key], ca),
        (&[ca], cert),
        (&[token], ca),
        (&[token, ca, key], token),
    ] {
        let variables: Vec<_> = set.iter().map(|name| (*name, "a.pem")).collect();
        let error = read(&variables).expect_err(culprit);
        assert_eq!(error.variable(), culprit, "{error}");
        assert!(!error.to_string().contains("a.pem"), "{error}");
    }
}

#[test]
fn without_the_feature_tls_each_of_its_variables_is_refused() {
    let only = |set| TLS_FILES.map(|name| (name, (name == set).then(|| PathBuf::from("a"))));
    assert_eq!(forbid(&only("none")), Ok(()));
    for name in TLS_FILES {
        let error = forbid(&only(name)).expect_err(name);
        assert_eq!(error.variable(), name);
    }
}
