use std::assert_matches;

use super::*;

fn command(line: &str) -> Result<ShellCommand, ShellCommandError> {
    line.parse()
}

fn name(name: &str) -> LockName {
    name.parse().expect("a good name")
}

/// `permits`: 0 for a lock.
fn plain(lock: &str, permits: u32) -> Acquisition {
    Acquisition {
        name: name(lock),
        permits: NonZeroU32::new(permits),
        options: Options::default(),
    }
}

#[test]
fn a_name_is_the_rest_of_its_line() {
    for (line, expected) in [
        ("lock a", ShellCommand::Call(Verb::Lock, name("a"))),
        ("unlock a", ShellCommand::Call(Verb::Unlock, name("a"))),
        (
            "  lock \t a b  \r",
            ShellCommand::Call(Verb::Lock, name("a b")),
        ),
        ("lock lock", ShellCommand::Call(Verb::Lock, name("lock"))),
        ("lock \"ä\"", ShellCommand::Call(Verb::Lock, name("\"ä\""))),
        ("acquire a b", ShellCommand::Acquire(plain("a b", 0))),
        ("try a", ShellCommand::Try(plain("a", 0))),
        ("permit 5 a b", ShellCommand::Acquire(plain("a b", 5))),
        ("try-permit  1  2", ShellCommand::Try(plain("2", 1))),
        ("release a  b", ShellCommand::Release(name("a  b"))),
        ("elect a b", ShellCommand::Elect(plain("a b", 0))),
        ("release a --json", ShellCommand::Release(name("a --json"))),
        (
            "unlock -- a --json",
            ShellCommand::Call(Verb::Unlock, name("a --json")),
        ),
        ("show a", ShellCommand::Show(name("a"))),
        ("why a b", ShellCommand::Why(name("a b"))),
    ] {
        assert_eq!(command(line), Ok(expected), "{line}");
    }
}

#[test]
fn a_name_and_a_value_each_extend_to_the_next_option() {
    for (line, lock, value, is_shared) in [
        ("acquire y --value v", "y", Some("v"), false),
        (
            "acquire a b\t--value=c  d --shared",
            "a b",
            Some("c  d"),
            true,
        ),
        (
            "acquire a --shared --value=--json",
            "a",
            Some("--json"),
            true,
        ),
        ("acquire a --value=", "a", Some(""), false),
        (
            "acquire backup --full - -5",
            "backup --full - -5",
            None,
            false,
        ),
        (
            "acquire a--value --values",
            "a--value --values",
            None,
            false,
        ),
        ("acquire rsync -s -n -w", "rsync -s -n -w", None, false),
        ("acquire -- a", "-- a", None, false),
        ("acquire -- y --value v", "y --value v", None, false),
    ] {
        let mut expected = plain(lock, 0);
        expected.options.value = value.map(|it| it.parse().expect("a value"));
        expected.options.is_shared = is_shared;
        assert_eq!(command(line), Ok(ShellCommand::Acquire(expected)), "{line}");
    }
}

#[test]
fn an_option_is_never_taken_for_a_part_of_a_name() {
    for (line, cause) in [
        ("elect y --lease 5s", "no option `--lease`"),
        ("elect y --value v --lease=5s", "no option `--lease`"),
        ("elect y --shared", "no option `--shared`"),
        ("acquire y --weight 2", "no option `--weight`"),
        ("lock y --value v", "no option `--value`"),
        ("ls --json", "no option `--json`"),
        ("elect --value v y", "the name must come before"),
        ("elect y --value", "needs a text"),
        ("elect y --value a --value b", "repeated"),
        ("try y --shared z", "no argument"),
        ("permit 2 y --weight 0", "from 1 on"),
        ("update y", "--value TEXT"),
        (&format!("elect y --value {}", "x".repeat(1_025)), "1025"),
    ] {
        let error = command(line).expect_err(line).to_string();
        assert!(error.contains(cause), "{line}: {error}");
    }
}

#[test]
fn a_prefix_is_the_rest_of_its_line_or_nothing() {
    for (rest, prefix) in [("", ""), ("  ", ""), (" a/", "a/"), ("  a b ", "a b")] {
        let prefix = prefix.to_owned();
        assert_eq!(
            command(&format!("ls{rest}")),
            Ok(ShellCommand::Ls(prefix.clone()))
        );
        assert_eq!(
            command(&format!("watch{rest}")),
            Ok(ShellCommand::Watch(prefix))
        );
    }
    for word in ["ls", "watch"] {
        let long = command(&format!("{word} {}", "x".repeat(1_025)));
        let too_long = NameError::TooLong { bytes: 1_025 };
        assert_eq!(long, Err(ShellCommandError::Name(too_long)), "{word}");
    }
}

#[test]
fn to_break_a_lock_takes_its_name_its_token_and_a_reason_in_words() {
    let reason = "its holder  hangs".parse().expect("a good reason");
    assert_eq!(
        command("break  a/b  17 its holder  hangs "),
        Ok(ShellCommand::Break(name("a/b"), Token::new(17), reason))
    );
    assert_matches!(command("break"), Err(ShellCommandError::Name(_)));
    for line in ["break a", "break a b 17 why", "break a -1 why"] {
        assert_matches!(
            command(line),
            Err(ShellCommandError::Token { .. }),
            "{line}"
        );
    }
    assert_eq!(
        command("break a 17"),
        Err(ShellCommandError::Reason(ReasonError::Empty))
    );
}

#[test]
fn help_names_every_command() {
    assert_eq!(command(" help "), Ok(ShellCommand::Help));
    for line in HELP.split(" | ") {
        let word = line.split([' ', ';']).next().expect("a word");
        let error = command(word);
        let unknown = matches!(error, Err(ShellCommandError::UnknownCommand(_)));
        assert!(!unknown, "{word}");
    }
}

#[test]
fn a_word_that_is_no_command_is_repeated_only_in_part() {
    for line in ["", "break a ", "permit "] {
        let error = command(&format!("{line}{}", "x".repeat(1_025)));
        let message = error.expect_err("no command").to_string();
        assert!(message.len() < 200, "{message}");
    }
}

#[test]
fn a_line_that_is_no_order_is_told_why() {
    for line in ["lock", "show", "why", "elect"] {
        let error = Err(ShellCommandError::Name(NameError::Empty));
        assert_eq!(command(line), error, "{line}");
    }
    assert_eq!(
        command("Lock a"),
        Err(ShellCommandError::UnknownCommand("Lock".to_owned()))
    );
    for line in ["permit", "permit a", "permit 0 a", "try-permit -1 a"] {
        let error = command(line);
        assert_matches!(error, Err(ShellCommandError::Permits { .. }), "{line}");
    }
    assert_eq!(
        command("permit 5"),
        Err(ShellCommandError::Name(NameError::Empty))
    );
    let long = command(&format!("lock {}", "x".repeat(1_025)));
    assert_eq!(
        long,
        Err(ShellCommandError::Name(NameError::TooLong { bytes: 1_025 }))
    );
}
