//! The message for a common mistake names its cure, and a plausible value gets no warning.

use super::test_dir::TestDir;
use crate::support::fixture::Fixture;
use crate::support::lockc::Lockc;

const MONTHS: &str = "`M` is ambiguous: write `m` for minutes, or `months`";

#[tokio::test]
async fn the_unit_m_is_refused_and_its_two_meanings_can_be_spelled() {
    let fixture = Fixture::new().await;
    for (words, is_refused) in [
        ("run --at-most 30M x true", true),
        ("run -w 1h5M x true", true),
        ("ls --timeout 5M", true),
        ("run -q --once-per 1h --at +5M y true", true),
        ("run -q --once-per @monthly --at -1M z true", true),
        ("run -q --once a --remember 6M x true", true),
        ("run -q --once 5M --remember 6months x true", false),
        ("run --at-most 30m -w 500 5M true 5M", false),
        ("jobs check x --within 14M", true),
    ] {
        let ended = fixture.output(words).await;
        assert_eq!(ended.stderr.contains(MONTHS), is_refused, "{ended:?}");
        assert_eq!(ended.code, Some(if is_refused { 2 } else { 0 }), "{words}");
    }
    let ls = fixture.lockc().env("LOCK_TIMEOUT", "5M").words("ls");
    let ended = ls.output().await;
    assert!(ended.stderr.contains(MONTHS), "{ended:?}");
}

#[tokio::test]
async fn a_refused_value_is_told_its_own_limit_or_its_right_spelling() {
    for (command, option, expected) in [
        ("run", "--at-least=30M", MONTHS),
        ("run", "--at-least=0", "at least 1ms, and at most a day\n"),
        ("run", "--lease=2h", "to an hour\n"),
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
