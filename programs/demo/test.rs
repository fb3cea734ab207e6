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
    assert!(
        readme.contains(&format!("```text\n{printed}```")),
        "{printed}"
    );
}
