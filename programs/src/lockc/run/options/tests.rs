use std::num::NonZeroU32;

use super::*;
use crate::lockc::args::{Cli, Command};
use crate::lockc::request::Outer;
use crate::options::tests::parse;
use lockservice::types::SessionId;

fn run(line: &str) -> RunOptions {
    match parse::<Cli>(line).expect(line).command {
        Command::Run(options) => options,
        other => panic!("{line}: {other:?}"),
    }
}

fn refused(line: &str) {
    let error = parse::<Cli>(line).expect_err(line);
    assert!(error.use_stderr(), "{line}");
}

#[test]
fn what_follows_the_name_and_its_options_belongs_to_the_command() {
    for (line, command) in [
        ("lockc run a ls -n -w 5 a", "ls -n -w 5 a"),
        ("lockc run a -- ls -n --help", "ls -n --help"),
        ("lockc run -n a ls --servers x", "ls --servers x"),
        ("lockc run a -n -s -- ls -- -x", "ls -- -x"),
        ("lockc run a -n -s ls -- -x", "ls -- -x"),
        ("lockc run a -- -odd", "-odd"),
    ] {
        let options = run(line);
        assert_eq!(options.name.as_str(), "a", "{line}");
        assert_eq!(options.command.join(" ".as_ref()), command, "{line}");
    }
    assert!(!run("lockc run a ls -n").request.nonblock);
}

#[test]
fn the_first_word_of_a_command_is_no_name() {
    for (line, checked) in [
        ("lockc run -- make test", Err(NoNameError)),
        ("lockc run -n -- make test -- x", Err(NoNameError)),
        ("lockc run a -- make test", Ok(())),
        ("lockc run a git log -- x", Ok(())),
        ("lockc run a -- git log -- x", Ok(())),
        ("lockc run -- -a make", Ok(())),
        ("lockc run --any a b -- make", Ok(())),
        ("lockc run --any a b make", Err(NoNameError)),
        ("lockc run x --any a b -- make", Err(NoNameError)),
        ("lockc run --any a b -n make", Err(NoNameError)),
    ] {
        let words: Vec<_> = line.split(' ').map(OsString::from).collect();
        assert_eq!(run(line).check_name(words.into_iter()), checked, "{line}");
    }
}

#[test]
fn options_stand_before_or_after_the_name() {
    for line in [
        "lockc run -s -w 1.5 -E 9 --lease 4s a ls",
        "lockc run a -sw1.5 -E9 --lease 4s -- ls",
        "lockc run -s a -w 1500ms -E 9 --lease 4s ls",
    ] {
        let options = run(line);
        assert!(options.request.shared, "{line}");
        assert_eq!(
            options.request.wait,
            Some(Duration::from_millis(1_500)),
            "{line}"
        );
        assert_eq!(options.request.conflict_exit_code(), 9, "{line}");
        let [lease, grace] = [4_000, 800].map(Duration::from_millis);
        let terms = options.terms().expect(line);
        assert_eq!((terms.lease, terms.grace), (lease, grace), "{line}");
    }
}

#[test]
fn the_names_of_any_end_at_an_option_or_at_the_command() {
    for (line, names, command) in [
        ("lockc run --any a -- ls", &["a"][..], "ls"),
        (
            "lockc run --any a b -- git log -- x",
            &["a", "b"],
            "git log -- x",
        ),
        (
            "lockc run --any a b -n --any c -- ls -n",
            &["a", "b", "c"],
            "ls -n",
        ),
    ] {
        let options = run(line);
        let found: Vec<_> = options.names().iter().map(LockName::as_str).collect();
        assert_eq!(found, names, "{line}");
        assert_eq!(options.command().join(" ".as_ref()), command, "{line}");
    }
}

#[test]
fn a_lock_can_have_permits() {
    let permits = run("lockc run --permits 5 a ls").request.permits;
    assert_eq!(permits.map(NonZeroU32::get), Some(5));
}

#[test]
fn the_defaults_are_those_that_the_help_tells() {
    let options = run("lockc run a ls");
    assert_eq!(
        (options.request.shared, options.request.permits),
        (false, None)
    );
    let [lease, grace] = [10, 2].map(Duration::from_secs);
    let terms = Terms {
        is_nested: false,
        is_single_child: false,
        lease,
        grace,
        at_most: None,
    };
    assert_eq!(options.terms(), Ok(terms));
    assert_eq!(
        (options.request.wait, options.request.conflict_exit_code()),
        (None, 1)
    );
    assert_eq!(
        run("lockc run -w 0 a ls").request.wait,
        Some(Duration::ZERO)
    );
}

#[test]
fn a_wait_is_seconds_or_a_duration_and_not_negative() {
    for (wait, millis) in [("0", 0), ("0.5", 500), ("30", 30_000), ("2m", 120_000)] {
        let options = run(&format!("lockc run -w {wait} a ls"));
        assert_eq!(
            options.request.wait,
            Some(Duration::from_millis(millis)),
            "{wait}"
        );
    }
    for wait in ["-1", "-0.1", "-1s"] {
        let error = parse::<Cli>(&format!("lockc run -w {wait} a ls")).expect_err(wait);
        assert!(
            error.to_string().contains("must not be negative"),
            "{error}"
        );
    }
}

#[test]
fn a_lock_is_kept_for_a_day_at_most() {
    let kept = |time: &str| parse::<Cli>(&format!("lockc run --at-least {time} a ls"));
    for (time, seconds) in [("60s", 60), ("24h", 86_400)] {
        assert!(kept(time).is_ok(), "{time}");
        let options = run(&format!("lockc run --at-least {time} a ls"));
        assert_eq!(
            options.at_least,
            Some(Duration::from_secs(seconds)),
            "{time}"
        );
    }
    for (time, why) in [("25h", "at most a day"), ("-1s", "not be negative")] {
        let error = kept(time).expect_err(time).to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn an_outer_session_is_a_number_and_anything_else_is_none() {
    assert_eq!(run("lockc run a ls").request.outer(), None);
    for (text, number) in [("17", Some(17)), ("", None), ("x", None), ("-1", None)] {
        assert_eq!(Outer::from(text), Outer(number.map(SessionId)), "{text}");
    }
}

#[test]
fn a_command_must_have_time_to_end_and_time_to_run() {
    run("lockc run --lease 2s --grace 1s a ls")
        .terms()
        .expect("accepted");
    let error = run("lockc run --lease 2s --grace 1001ms a ls").terms();
    let error = error.expect_err("it is too long").to_string();
    assert!(
        error.starts_with("--grace 1s 1ms is too long for --lease 2s"),
        "{error}"
    );
}

#[test]
fn what_makes_no_sense_is_refused() {
    for line in [
        "lockc run",
        "lockc run a",
        "lockc run a --",
        "lockc run -n -w 1 a ls",
        "lockc run -w -1 a ls",
        "lockc run --permits 0 a ls",
        "lockc run --permits 4294967296 a ls",
        "lockc run --permits 2 -s a ls",
        "lockc run -w soon a ls",
        "lockc run -w inf a ls",
        "lockc run -E 256 a ls",
        "lockc run --lease 99ms a ls",
        "lockc run --lease 2h a ls",
        "lockc run --lease 0.05 a ls",
        "lockc run -x a ls",
        "lockc run --any -- ls",
        "lockc run -s --any a b -- ls",
        "lockc run --permits 2 --any a b -- ls",
        "lockc run --once k --any a b -- ls",
        "lockc run --once k --once-per 1h a ls",
        "lockc run --once k -s a ls",
        "lockc run --once-per 1h --permits 2 a ls",
        "lockc run --once-per 1h --at-least 1m a ls",
        "lockc run --once-per 1month a ls",
        "lockc run --once-per 1M a ls",
        "lockc run --once-per 1y a ls",
        "lockc run --remember 1d a ls",
        "lockc run --at +5m a ls",
        "lockc run --once k --at +5m a ls",
        "lockc run --once k --remember always a ls",
        "lockc run -q a ls",
    ] {
        refused(line);
    }
}
