use std::collections::BTreeMap;

use clap::CommandFactory as _;

use super::file::{ConfigFile, Problem};
use super::settable::Settable;
use crate::lockd::args::Cli;

/// The file that packages install.
const INSTALLED: &str = include_str!("../../../lockd.toml");

fn parse(text: &str, role: Option<&str>) -> Result<Option<ConfigFile>, (usize, Problem)> {
    let parsed = ConfigFile::parse(text, role, &Settable::new(Cli::command()));
    parsed.map_err(|(at, problem)| (at.start, problem))
}

/// What the line `line` is refused for, in the file of a primary.
fn problem(line: &str) -> String {
    let (at, problem) = parse(&format!("role = \"primary\"\n{line}\n"), None).expect_err(line);
    assert!(at > 0, "{line}: it is the second line");
    problem.to_string()
}

#[test]
fn a_wrong_key_is_told_with_the_right_one() {
    for (line, expected) in [
        ("max-lock = 5", "did you mean `max-locks`?"),
        ("max_locks = 5", "did you mean `max-locks`?"),
        ("--listen = 5", "did you mean `listen`?"),
        ("record-ttl = 5", "unknown option `record-ttl`"),
        ("config = \"a\"", "unknown option `config`"),
        (
            "data-dir = \"a\"",
            "`data-dir` is an option of a member, and this server is a primary",
        ),
        ("alone = true", "both would grant the same locks"),
    ] {
        let problem = problem(line);
        assert!(problem.contains(expected), "{line}: {problem}");
    }
}

#[test]
fn a_wrong_value_is_told_in_the_words_of_the_option() {
    for (line, expected) in [
        ("max-locks = 0", "invalid value '0' for 'max-locks'"),
        ("max-locks = \"many\"", "it must be a whole number"),
        ("max-locks = true", "it must be a whole number"),
        (
            "peer-timeout = \"soon\"",
            "write 500ms, 2s or 1m, or seconds: 2",
        ),
        ("log = \"xml\"", "[possible values: text, json]"),
        ("listen = \"\"", "expected HOST:PORT or unix:PATH"),
        ("servers = [\"a:1\", \"a:1\"]", "'servers'"),
        ("log\u{a0}= 1", "U+00A0"),
        ("listen = [1]", "a list of strings"),
        ("listen = { port = 1 }", "a list of strings"),
        ("role = \"backup\"", "duplicate key"),
    ] {
        let problem = problem(line);
        assert!(problem.contains(expected), "{line}: {problem}");
    }
    let (_, problem) = parse("role = \"dev\"", None).expect_err("it is no role");
    assert_eq!(problem, Problem::Role);
}

#[test]
fn the_command_line_says_first_which_server_it_is() {
    let text = "role = \"primary\"\ndata-dir = \"a\"";
    let file = parse(text, Some("member")).expect("it fits a member");
    assert_eq!(file.expect("it has a role").role, "member");
    assert_eq!(parse("", None), Ok(None));
}

#[test]
fn the_installed_file_shows_every_option_with_its_default() {
    let is_key = |line: &&str| line.starts_with(|first: char| first.is_ascii_lowercase());
    let lines = INSTALLED.lines().filter_map(|line| line.strip_prefix('#'));
    let mut examples = BTreeMap::new();
    for line in lines.filter(is_key) {
        let fits = |role| parse(line, Some(role)).ok().flatten();
        let file = fits("primary").or_else(|| fits("member"));
        examples.extend(file.expect(line).values);
    }
    let settable = Settable::new(Cli::command());
    for (key, option, _) in settable.options().filter(|(key, ..)| *key != "alone") {
        let example = examples.get(key);
        let example = example.unwrap_or_else(|| panic!("programs/lockd.toml lacks `{key}`"));
        for default in option.get_default_values() {
            assert_eq!(default.to_str(), Some(&**example), "the default of `{key}`");
        }
    }
}

#[test]
fn the_installed_file_only_lacks_the_role() {
    assert_eq!(parse(INSTALLED, None), Ok(None));
    assert!(parse(INSTALLED, Some("backup")).is_ok());
}
