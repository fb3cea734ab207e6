//! Reads the exceptions from a page, so that the table skips no cell without a written reason.

use std::fs;
use std::path::Path;

use lockservice_test_support::wait::{Verdict, ensure};

use crate::situations::Situation;
use crate::ways::Way;

const EXCEPTIONS: &str = "| way | situation | exception |";
const SITUATIONS: &str = "| situation | what happens | what must hold |";
const WAYS: &str = "| way | what it is |";

/// Cells that cannot hold. A name may begin or end with the wildcard `*`.
struct Exception {
    ways: Vec<String>,
    situations: Vec<String>,
    reason: String,
}

/// A page in Markdown.
pub(crate) struct Page {
    text: String,
    exceptions: Vec<Exception>,
}

impl Page {
    pub(crate) fn read(path: &Path) -> Self {
        let text = fs::read_to_string(path);
        let text = text.unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()));
        let exception = |row: Vec<&str>| match row[..] {
            [ways, situations, reason] if !reason.is_empty() => Exception {
                ways: names(ways),
                situations: names(situations),
                reason: reason.to_owned(),
            },
            _ => panic!("expected ways, situations and a reason, found {row:?}"),
        };
        let exceptions = rows(&text, EXCEPTIONS).map(exception).collect();
        Self { text, exceptions }
    }

    /// Returns why a cell cannot hold, if so.
    pub(crate) fn exception(&self, situation: &Situation, way: &Way) -> Option<&str> {
        let mut exceptions = self.exceptions.iter();
        let found = exceptions
            .find(|it| has(&it.situations, situation.name) && has(&it.ways, &way.name))?;
        Some(&found.reason)
    }

    /// Checks that each name in an exception is that of a cell which it excepts.
    pub(crate) fn check_exceptions(&self, cells: &[(&Situation, &Way)]) -> Verdict {
        for it in &self.exceptions {
            let cells = cells
                .iter()
                .map(|(situation, way)| [situation.name, &way.name]);
            let cells = cells.filter(|cell| has(&it.situations, cell[0]) && has(&it.ways, cell[1]));
            let excepted: Vec<_> = cells.flatten().collect();
            ensure!(!excepted.is_empty(), "no cell has: {}", it.reason);
            for pattern in it.situations.iter().chain(&it.ways) {
                let is_used = excepted.iter().any(|name| matches(pattern, name));
                ensure!(is_used, "`{pattern}` names no cell in: {}", it.reason);
            }
        }
        Ok(())
    }

    /// Checks that the page lists exactly these situations and ways.
    pub(crate) fn check_lists(&self, situations: &[Situation], ways: &[Way]) -> Verdict {
        let situations: Vec<_> = situations.iter().map(|it| it.name).collect();
        let ways: Vec<_> = ways.iter().map(|it| it.name.as_str()).collect();
        for (header, known) in [(SITUATIONS, situations), (WAYS, ways)] {
            let listed = rows(&self.text, header).flat_map(|row| names(row[0]));
            let listed: Vec<_> = listed.collect();
            for name in &known {
                ensure!(has(&listed, name), "the page does not list `{name}`");
            }
            for pattern in &listed {
                let is_known = known.iter().any(|name| matches(pattern, name));
                ensure!(is_known, "the table has no `{pattern}`");
            }
        }
        Ok(())
    }
}

/// Returns the rows of the tables with this header.
fn rows<'a>(text: &'a str, header: &'a str) -> impl Iterator<Item = Vec<&'a str>> {
    let tables = text.split(header).skip(1);
    let rows = tables.flat_map(|it| it.lines().skip(2).take_while(|row| row.starts_with('|')));
    rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect())
}

/// Returns the words in backticks.
fn names(text: &str) -> Vec<String> {
    text.split('`').skip(1).step_by(2).map(Into::into).collect()
}

fn has(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, name))
}

fn matches(pattern: &str, name: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(end), _) => name.ends_with(end),
        (_, Some(start)) => name.starts_with(start),
        _ => name == pattern,
    }
}
