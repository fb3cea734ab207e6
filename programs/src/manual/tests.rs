use std::collections::{BTreeMap, BTreeSet};

use clap::CommandFactory as _;

use super::*;
use crate::{lockc, lockd};

fn all() -> Vec<Command> {
    commands([lockc::args::Cli::command(), lockd::args::Cli::command()])
}

/// Returns the pages as their readers see them, by the names of their files.
fn pages() -> BTreeMap<String, String> {
    let pages = all().into_iter().map(|command| {
        let (name, page) = page(&command).expect("memory takes it");
        let mut page = String::from_utf8(page).expect("text");
        for (markup, text) in [("\\fB", ""), ("\\fI", ""), ("\\fR", ""), ("\\-", "-")] {
            page = page.replace(markup, text);
        }
        (name, page)
    });
    pages.collect()
}

/// Returns the options that a help or a page lists.
fn options(text: &str) -> BTreeSet<&str> {
    let lines = text.lines().map(str::trim_start);
    let lines = lines.filter(|line| line.starts_with('-') && !line.starts_with("- "));
    let words = lines.flat_map(|line| line.split([' ', ',']).take(3));
    words.filter(|word| word.starts_with('-')).collect()
}

/// Returns the subcommands that a help lists. What it says about them is indented more.
fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let lines = lines.take_while(|line| !line.is_empty());
    let lines = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    lines.filter(|name| !name.is_empty())
}

#[test]
fn each_option_and_subcommand_of_the_help_is_in_the_man_page() {
    let pages = pages();
    let mut listed = 0;
    for mut command in all() {
        let (name, _) = page(&command).expect("memory takes it");
        let text = &pages[&name];
        let help = command.render_long_help().to_string();
        assert_eq!(options(text), options(&help), "{name}");
        let program = name.trim_end_matches(".1");
        for subcommand in subcommands(&help) {
            let page = format!("{program}-{subcommand}");
            assert!(text.contains(&format!("\n{page}(1)\n")), "{name}: {page}");
            assert!(pages.contains_key(&format!("{page}.1")), "{page}");
            listed += 1;
        }
    }
    assert_eq!(
        listed + 2,
        pages.len(),
        "the help lists all but the programs"
    );
}

#[test]
fn examples_keep_their_lines() {
    let page = &pages()["lockd.1"];
    let example = "  lockd demo                           show a failover, and exit";
    assert!(page.contains("\n.SH EXAMPLES\n.nf\n"), "{page}");
    assert!(page.contains(&format!("\n{example}\n")), "{page}");
}
