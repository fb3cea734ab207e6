//! Tests of reading the file of an access policy.

use std::assert_matches;
use std::fs;
use std::num::NonZeroU32;

use super::*;

const GOOD: &str = r#"
[[identity]]
name = "billing"
san = ["spiffe://corp/billing", "Billing"]
roles = ["billing"]

[[identity]]
name = "ops"
uid = [1001]
roles = ["billing", "operator"]

[quota.billing]
sessions = 500
calls-per-second = 2000

[role.billing]
"billing/*" = ["lock", "look"]
"leader/billing" = ["lock"]
admin = ["look"]

[role.operator]
"*" = ["look", "break"]
admin = true
"#;

fn file(text: &str) -> Result<PolicyFile, String> {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("access.toml");
    fs::write(&path, text).expect("a file");
    PolicyFile::read(&path).map_err(|error| {
        let error = error.to_string();
        let name = error.split_once("access.toml:").expect("it names the file");
        name.1.trim().to_owned()
    })
}

#[test]
fn a_file_says_who_may_do_what_and_by_which_line() {
    let file = file(GOOD).expect("it is good");
    let line = |who: &str, right, lock: &str| {
        let rule = file.rule(who, right, &lock.parse().expect("a name"));
        rule.map(|rule| rule.line)
    };
    assert_eq!(line("billing", Right::Lock, "billing/a"), Some(17));
    assert_eq!(line("billing", Right::Lock, "leader/billing"), Some(18));
    assert_eq!(line("billing", Right::Look, "leader/billing"), None);
    assert_eq!(line("billing", Right::Look, "admin"), Some(19));
    assert_eq!(line("ops", Right::Break, "billing/a"), Some(22));
    assert_eq!(line("nobody", Right::Look, "billing/a"), None);

    let known = |credential| file.policy.identify(&[credential]);
    let ops = known(Credential::User(1001)).expect("known");
    assert!(ops.is_admin && ops.name == "ops");
    let billing = known(Credential::name("spiffe://corp/billing")).expect("known");
    assert!(!billing.is_admin);
    let quotas = Quotas {
        sessions: NonZeroU32::new(500),
        calls_per_second: NonZeroU32::new(2_000),
        ..Quotas::default()
    };
    assert_eq!(
        [&billing, &ops].map(|it| it.quotas),
        [quotas, Quotas::default()]
    );
    assert_eq!(known(Credential::name("bILLING")), Some(billing));
    assert_eq!(known(Credential::name("spiffe://corp/Billing")), None);
}

/// Servers of different releases compare their digests. This is that of 0.15.0.
#[test]
fn the_digest_of_a_policy_with_shared_roles_stays_the_same() {
    let digest = file(GOOD).expect("it is good").policy.digest();
    assert_eq!(digest.to_string(), "cdd94525fa2fc92c");
}

#[test]
fn a_policy_without_an_identity_is_refused() {
    for text in ["", "# [[identity]]\n", "[role.a]\n'*' = ['lock']"] {
        let error = PolicyFile::parse(Path::new("a.toml"), text).expect_err(text);
        assert_matches!(error, PolicyFileError::Empty(_));
    }
}

#[test]
fn a_mistake_is_named_with_its_line() {
    for (text, expected) in [
        ("[[identity]", "1: "),
        ("\n[[identity]]\nnames = 'a'", "3: unknown field `names`"),
        (
            "[[identity]]\nname = 'a'\nroles = ['b']",
            "3: unknown role `b`",
        ),
        (
            "[role.a]\n'x*' = ['see']",
            "2: expected a list of `lock`, `look` and `break`",
        ),
        ("[role.a]\n'x*y' = ['lock']", "2: invalid pattern `x*y`: "),
        ("[role.a]\nx = true", "2: `x` needs a list of rights"),
        (
            "[[identity]]\nname = 'a'\n[[identity]]\nname = 'a'",
            "4: duplicate identity `a`",
        ),
        (
            "[[identity]]\nname = 'a'\nuid = [7]\n[[identity]]\nname = 'b'\nuid = [7]",
            "`uid 7` is both `a` and `b`",
        ),
        (
            "[[identity]]\nname = 'a'\ntoken-sha256 = [\n'12']",
            "4: a SHA-256 hash must have 64 hexadecimal digits",
        ),
        ("[quota.a]\nsessions = 7", "1: unknown identity `a`"),
        (
            "[[identity]]\nname = 'a'\n[quota.a]\nlocks = 0",
            "4: invalid value: integer `0`, expected a nonzero u32",
        ),
        (
            "[[identity]]\nname = 'a'\nuid = [65534]",
            "uid 65534 of `a` is not allowed",
        ),
    ] {
        let error = file(text).expect_err(text);
        assert!(error.starts_with(expected), "{text}: {error}");
    }
}

#[test]
fn only_a_rule_that_grants_less_than_a_wider_one_of_its_role_is_a_warning() {
    let warned = |rules: &str| {
        let text = format!("[[identity]]\nname = 'a'\nsan = ['a']\n[role.r]\n{rules}");
        file(&text).expect(rules).warnings.len()
    };
    for (rules, expected) in [
        ("'*' = ['lock']\n'secret/*' = []", 1),
        ("'é/*' = ['lock', 'look']\n'é/' = ['look']\n'é/b/*' = []", 2),
        ("'*' = ['lock']\n'a/*' = ['lock']", 0),
        ("'*' = ['lock', 'look']\n'a/*' = ['break']", 0),
        ("'*' = ['look']\n'a/*' = ['lock', 'look']", 0),
        ("'a' = ['lock']\n'a*' = []\n'b/*' = ['lock']", 0),
        ("'*' = ['lock']\n[role.other]\n'secret/*' = []", 0),
    ] {
        assert_eq!(warned(rules), expected, "{rules}");
    }
}
