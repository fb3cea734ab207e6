use std::assert_matches;

use clap::CommandFactory as _;

use super::*;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    options::tests::parse(line)
}

#[test]
fn the_command_line_is_sound() {
    Cli::command().debug_assert();
}

#[test]
fn the_default_timeout_is_that_of_the_library() {
    let default = format!(
        "default: {:?}",
        lockservice::internals::config::CALL_TIMEOUT
    );
    assert!(help("lockc --help").contains(&default));
}

#[test]
fn options_stand_before_or_after_the_command() {
    for line in [
        "lockc --servers a:1,b:2 --timeout 2s lock x",
        "lockc lock x --servers a:1,b:2 --timeout 2s",
    ] {
        let cli = parse(line).expect("it parses");
        assert_eq!(cli.cluster.servers.to_string(), "a:1,b:2");
        assert_eq!(cli.timeout, Some(Duration::from_secs(2)));
        assert_matches!(cli.command, Command::Lock { name } if name.as_str() == "x");
    }
}

#[test]
fn the_examples_of_the_help_are_indented_and_fit_80_columns() {
    for text in [
        EXAMPLES,
        MORE_HELP,
        RUN_EXAMPLES,
        ACQUIRE_EXAMPLES,
        SHELL_HELP,
    ] {
        for line in text.lines() {
            assert!(line.chars().count() <= 80, "{line}");
        }
    }
    let help = help("lockc --help");
    for example in ["lockc lock flags/frozen", "lockc elect leaders/mail"] {
        assert!(help.contains(&format!("\n  {example}")), "{help}");
    }
}

#[test]
fn the_short_help_leads_with_run_and_fits_a_screen() {
    let help = help("lockc -h");
    let at = |text: &str| help.find(text).unwrap_or_else(|| panic!("{text}: {help}"));
    assert!(at("Commands:\n  run ") < at("\n  lock "), "{help}");
    assert!(at("Examples:\n  lockc run ") < at("lockc show"), "{help}");
    assert!(at("Global options:") > at("Commands:"), "{help}");
    assert!(!help.contains("Exit codes:"), "{help}");
    assert!(help.lines().count() <= 46, "{help}");
    assert!(
        help.lines().all(|line| line.chars().count() <= 100),
        "{help}"
    );
}

#[test]
fn the_long_help_tells_the_exit_codes_too() {
    let help = help("lockc --help");
    assert!(help.contains("Exit codes:"), "{help}");
    assert!(help.contains("Examples:\n  lockc run "), "{help}");
}

#[test]
fn the_help_of_run_shows_the_hyphens_before_the_command_and_examples() {
    for line in ["lockc run -h", "lockc run --help"] {
        let help = help(line);
        assert!(
            help.contains("Usage: lockc run [OPTIONS] <NAME> -- <COMMAND>"),
            "{help}"
        );
        assert!(
            help.contains("\n  lockc run jobs/nightly -- ./nightly"),
            "{help}"
        );
    }
}

#[test]
fn options_of_every_command_stand_under_a_heading_of_their_own() {
    for command in Cli::command().get_subcommands() {
        let name = command.get_name();
        let help = help(&format!("lockc {name} -h"));
        let (own, global) = help.split_once("Global options:").expect(name);
        for option in ["--servers", "--timeout"] {
            assert!(!own.contains(option) && global.contains(option), "{help}");
        }
    }
}

fn help(line: &str) -> String {
    let error = parse(line).expect_err(line);
    assert!(!error.use_stderr(), "{line}: {error}");
    error.to_string()
}

#[test]
fn a_name_may_begin_with_a_hyphen() {
    let cli = parse("lockc unlock -- -x").expect("it parses");
    assert_matches!(cli.command, Command::Unlock { name } if name.as_str() == "-x");
}

#[test]
fn what_makes_no_sense_is_refused() {
    let long = format!("lockc lock {}", "x".repeat(LockName::MAX_BYTES + 1));
    for line in [
        "lockc",
        "lockc lock",
        "lockc lock a b",
        "lockc lock ",
        "lockc --timeout 0s lock a",
        "lockc status --yaml",
        "lockc torture --clerks 0",
        "lockc torture --duration 0",
        long.as_str(),
    ] {
        assert!(parse(line).expect_err(line).use_stderr(), "{line}");
    }
}
