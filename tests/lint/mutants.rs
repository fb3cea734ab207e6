//! Checks that the patches in `tests/mutants/` still apply. Each takes a rule out, and
//! `tests/mutants/refute` shows that exploration, simulation or a client test notices.

use std::fs;
use std::path::{Path, PathBuf};

const SCOPES: &str = "src/engine/pair/core/tests/explore/scope.rs";

fn read(path: impl AsRef<Path>) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let path = root.join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn patches() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/mutants");
    let entries = fs::read_dir(directory).expect("the patches");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "patch")
        })
        .collect()
}

/// Returns the text that each hunk of a patch replaces, with its file.
fn replaced(patch: &str) -> Vec<(String, String)> {
    let mut hunks = Vec::new();
    let mut file = String::new();
    for line in patch.lines() {
        if let Some(name) = line.strip_prefix("--- a/") {
            name.clone_into(&mut file);
        } else if line.starts_with("@@") {
            hunks.push((file.clone(), String::new()));
        } else if let Some((_, text)) = hunks.last_mut()
            && let Some(kept) = line.strip_prefix([' ', '-'])
            && !line.starts_with("---")
        {
            text.push_str(kept);
            text.push('\n');
        }
    }
    hunks
}

#[test]
fn every_mutant_fits_the_source() {
    let patches = patches();
    assert!(patches.len() >= 12, "there are {}", patches.len());
    for path in patches {
        let hunks = replaced(&read(&path));
        assert!(!hunks.is_empty(), "{} changes nothing", path.display());
        for (file, text) in hunks {
            assert!(
                read(&file).contains(&text),
                "{} does not fit {file} any more: make it anew, and run tests/mutants/refute",
                path.display()
            );
        }
    }
}

#[test]
fn every_mutant_names_what_refutes_it() {
    let scopes = read(SCOPES);
    for path in patches() {
        let patch = read(&path);
        let named = |what| patch.lines().find_map(|line| line.strip_prefix(what));
        let seeds = named("Seeds: ").or_else(|| named("Cluster seeds: "));
        match (named("Scope: "), seeds) {
            (Some("quorum"), None) => {}
            (Some(scope), None) => {
                assert!(scopes.contains(&format!("name: \"{scope}\"")), "{scope}");
            }
            (None, Some(seeds)) => assert!(seeds.contains(".."), "{seeds}"),
            (None, None) if named("Run: ").is_some() => {
                let verdict = named("Fails with: ").unwrap_or_default();
                assert!(!verdict.is_empty(), "{} names no verdict", path.display());
            }
            _ => panic!("{} must name a scope, seeds or a command", path.display()),
        }
    }
}

#[test]
fn every_scope_that_is_left_to_a_patch_has_one() {
    let patches: String = patches().iter().map(read).collect();
    for scope in read(SCOPES).split("name: \"").skip(1) {
        let (name, fields) = scope.split_once('"').expect("the end of the name");
        assert!(
            !fields.contains("Level::Patch") || patches.contains(&format!("\nScope: {name}\n")),
            "no patch names the scope `{name}`, so nothing runs it: change its level, or delete it"
        );
    }
}

#[test]
fn every_promise_of_the_contract_has_a_mutant() {
    let page = read("docs/contract.md");
    let section = page.split("\n## ").find(|it| it.starts_with("Promises"));
    let lines = section.expect("a section on the promises").lines();
    let promises: Vec<_> = lines
        .filter_map(|line| line.strip_prefix("- **")?.split_once(".**"))
        .collect();
    assert_eq!(promises.len(), 11);
    for (promise, _) in promises {
        let file = format!("client-{}.patch", promise.to_lowercase().replace(' ', "-"));
        assert!(
            patches().iter().any(|it| it.ends_with(&file)),
            "{file} is missing"
        );
    }
}
