//! The message for a common mistake names its cure, and a plausible value gets no warning.

use super::test_dir::TestDir;
use crate::support::fixture::Fixture;
use crate::support::lockc::Lockc;

const MONTHS: &str = "`M` means months; write `m` for minutes";

#[tokio::test]
async fn months_bring_a_warning_only_where_minutes_are_more_plausible() {
    let fixture = Fixture::new().await;
    for (words, warned) in [
        ("run --at-most 30M x true", Some("--at-most 30M")),
        ("run -w 1h5M x true", Some("--wait 1h5M")),
        ("ls --timeout 5M", Some("--timeout 5M")),
        ("run -q --once-per 1h --at +5M y true", Some("--at +5M")),
        ("run -q --once-per @monthly --at -1M z true", None),
        ("run -q --once 5M --remember 6M x true", None),
        ("run --at-most 1month -w 500 5M true 5M", None),
        ("jobs check x --within 14M", None),
        ("jobs check x --within 15M", Some("--within 15M")),
    ] {
        let ended = fixture.output(words).await;
        let warning = warned.map(|it| format!("lockc: warning: {it}: {MONTHS}\n"));
        assert_eq!(ended.stderr, warning.unwrap_or_default(), "{words}");
        assert_eq!(ended.code, Some(0), "{words}");
    }
    let ls = fixture.lockc().env("LOCK_TIMEOUT", "5M").words("ls");
    let ended = ls.output().await;
    assert!(ended.stderr.contains("LOCK_TIMEOUT=5M: `M`"), "{ended:?}");
}

#[tokio::test]
async fn a_refused_value_is_told_its_own_limit_or_its_right_spelling() {
    for (command, option, expected) in [
        ("run", "--at-least=30M", "at most a day (`M` means months"),
        ("run", "--at-least=0", "at least 1ms, and at most a day\n"),
        ("run", "--lease=30M", "to an hour (`M` means months"),
        ("run", "--grace=0", "to half of the lease\n"),
        ("run", "--once-per=5M", MONTHS),
        ("run", "--permits=5M", "a whole number\n"),
        ("run", "--once-per=daily", "did you mean `@daily`?"),
        ("run", "--once-per=often", "write 500ms"),
        ("jobs check", "--once-per=Hourly", "did you mean `@hourly`?"),
        ("ls", "--servers=a:1 b:1", "separated by commas"),
        ("ls", "--servers=[::1]:1;[::1]:2", "separated by commas"),
        ("ls", "--servers=::1:5100", "must be in brackets"),
        ("cert init", "--san=a b", "separated by commas"),
    ] {
        let ended = Lockc::new().words(command).args([option]).output().await;
        assert_eq!(ended.code, Some(2), "{option}");
        assert!(ended.stderr.contains(expected), "{option}: {ended:?}");
    }
}

#[tokio::test]
async fn literal_quotes_are_named_and_a_secret_within_them_is_not() {
    for (value, is_shown) in [
        ("/missing/client-key.pem", true),
        ("0123456789abcdef", false),
    ] {
        for quote in ["\"", "'", ""] {
            let quoted = format!("{quote}{value}{quote}");
            let lockc = Lockc::new().env("LOCK_TLS_CERT", &quoted);
            let lockc = lockc
                .env("LOCK_TLS_KEY", &quoted)
                .env("LOCK_TLS_CA", &quoted);
            let said = lockc.words("ls").output().await.stderr;
            assert_eq!(said.contains("literal quotes"), !quote.is_empty(), "{said}");
            assert_eq!(said.contains(value), is_shown, "{said}");
        }
    }
}

#[tokio::test]
async fn a_quote_counts_towards_the_length_of_a_secret() {
    let token = "0123456789abcde'";
    let lockc = Lockc::new().env("LOCK_TLS_CERT", token);
    let lockc = lockc.env("LOCK_TLS_KEY", token).env("LOCK_TLS_CA", token);
    let said = lockc.words("ls").output().await.stderr;
    assert!(said.contains("may be a secret"), "{said}");
    assert!(!said.contains("0123456789"), "{said}");
}

#[tokio::test]
async fn unlock_of_an_owned_lock_mentions_break() {
    let fixture = Fixture::new().await;
    let mut shell = fixture.start("shell");
    shell.answer("acquire x").await;
    let ended = fixture.output("unlock x").await;
    assert_eq!(ended.code, Some(1));
    assert!(ended.stderr.contains("`lockc break`"), "{ended:?}");
}

#[tokio::test]
async fn a_client_at_the_http_port_is_told_of_that_mistake() {
    let place = TestDir::new();
    let directory = tempfile::tempdir().expect("a directory");
    let http = format!("unix:{}/http", directory.path().display());
    let mut lockd = place.start(&["dev", "--http", &http]);
    lockd.line_with(&http).await;
    let ended = Lockc::at(&http).words("status --timeout 30").output().await;
    assert_eq!(ended.code, Some(69));
    assert!(ended.stdout.contains("--http"), "{ended:?}");
}
