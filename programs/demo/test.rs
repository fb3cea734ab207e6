//! The README's first command.

use std::process::Command;

/// Removes all digits, because ports, process ids and tokens differ from run to run.
fn without_digits(text: &str) -> String {
    text.replace(|it: char| it.is_ascii_digit(), "")
}

#[test]
fn the_demo_prints_what_the_readme_shows() {
    let output = Command::new(env!("CARGO_BIN_EXE_demo")).output();
    let output = output.expect("it starts");
    assert!(output.status.success(), "{output:?}");
    let printed = without_digits(&String::from_utf8_lossy(&output.stdout));
    let readme = without_digits(include_str!("../../README.md"));
    let (_, rest) = readme.split_once("```text\n").expect("the output");
    let (shown, _) = rest.split_once("```").expect("its end");
    let mut lines = printed.lines();
    for line in shown.lines() {
        assert!(lines.any(|it| it == line), "{line} is not in:\n{printed}");
    }
}
