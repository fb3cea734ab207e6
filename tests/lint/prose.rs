//! Checks source and documentation: lines of at most 100 columns, links that resolve, and a book
//! with every page.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const COLUMNS: usize = 100;

/// The folders with source or pages.
const PLACES: [&str; 9] = [
    "src",
    "programs",
    "tests",
    "benches",
    "examples",
    "fuzz/harness",
    "docs",
    "changelog",
    "python/native",
];

/// The pages at the root.
const PAGES: [&str; 5] = [
    "README.md",
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "RELEASING.md",
];

fn collect(place: &Path, paths: &mut Vec<PathBuf>) {
    if !place.is_dir() {
        paths.push(place.to_owned());
        return;
    }
    for entry in fs::read_dir(place).expect("a directory") {
        collect(&entry.expect("an entry").path(), paths);
    }
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension()
        .is_some_and(|extension| extension == wanted)
}

/// A line of text.
struct Line<'a> {
    /// From 1.
    number: usize,
    whole: &'a str,
    /// The text without the comment marker.
    said: &'a str,
}

/// The lines of a page.
fn page(text: &str) -> impl Iterator<Item = Line<'_>> {
    (1..).zip(text.lines()).map(|(number, whole)| {
        let said = whole.trim_start();
        Line {
            number,
            whole,
            said,
        }
    })
}

/// Returns the comments of a source file.
fn comments(text: &str) -> impl Iterator<Item = Line<'_>> {
    let comments = page(text).filter(is_comment);
    comments.map(|line| Line {
        said: line.said.trim_start_matches(['/', '!', ' ']),
        ..line
    })
}

fn is_comment(line: &Line<'_>) -> bool {
    line.said.starts_with("//")
}

/// Leaves out tables, code and pictures, which cannot be broken.
fn prose<'a>(lines: impl Iterator<Item = Line<'a>>) -> impl Iterator<Item = Line<'a>> {
    let mut is_code = false;
    lines.filter(move |line| {
        let is_fence = line.said.starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence && !line.said.starts_with(['|', '!', '<'])
    })
}

/// Whether a line is too wide, and has no very long word.
fn is_wide(line: &Line<'_>) -> bool {
    let words = line.whole.split(' ').map(|word| word.chars().count());
    line.whole.chars().count() > COLUMNS && words.max() < Some(COLUMNS / 2)
}

/// Returns the numbers of the lines of prose that are too wide.
fn wide<'a>(lines: impl Iterator<Item = Line<'a>>) -> Vec<usize> {
    let wide = prose(lines).filter(is_wide);
    wide.map(|line| line.number).collect()
}

/// Returns the numbers of the lines of a source file that are too wide. `rustfmt` breaks neither
/// comments nor strings, nor the expressions around a wide string.
fn wide_source(text: &str) -> Vec<usize> {
    let code = page(text).filter(|line| !is_comment(line) && is_wide(line));
    let code = code.map(|line| line.number);
    wide(comments(text)).into_iter().chain(code).collect()
}

#[test]
fn no_line_is_wider_than_100_columns() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths = Vec::new();
    for place in PLACES {
        collect(&root.join(place), &mut paths);
    }
    paths.extend(PAGES.map(|page| root.join(page)));
    let mut found = Vec::new();
    for path in paths {
        let wide = if has_extension(&path, "rs") {
            wide_source(&fs::read_to_string(&path).expect("text"))
        } else if has_extension(&path, "md") {
            wide(page(&fs::read_to_string(&path).expect("text")))
        } else {
            continue;
        };
        let shown = path.strip_prefix(root).expect("it is below the package");
        found.extend(
            wide.iter()
                .map(|line| format!("{}:{line}", shown.display())),
        );
    }
    assert!(
        found.is_empty(),
        "wider than {COLUMNS} columns:\n{}",
        found.join("\n")
    );
}

#[test]
fn a_wide_line_is_found_and_a_wide_link_is_not() {
    let text = |width: usize| {
        let words = "word ".repeat(width / 5);
        format!("// {words}\n\"{words}\"")
    };
    assert_eq!(wide_source(&text(100)), [1, 2]);
    assert_eq!(wide_source(&text(90)), [0; 0]);
    let link = format!("// see {}", "x".repeat(120));
    assert_eq!(wide_source(&link), [0; 0]);
    let code = format!("```\n{}\n```", "word ".repeat(30));
    assert_eq!(wide(page(&code)), [0; 0]);
}

/// Returns the pages of the book, with their text.
fn book() -> Vec<(PathBuf, String)> {
    pages_in("docs")
}

/// Returns the path of a page below `docs/`.
fn name_in_book(path: &Path) -> String {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let name = path.strip_prefix(docs).expect("a page of the book");
    name.to_string_lossy().into_owned()
}

fn pages_in(folder: &str) -> Vec<(PathBuf, String)> {
    let mut paths = Vec::new();
    collect(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join(folder),
        &mut paths,
    );
    paths.retain(|path| has_extension(path, "md"));
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).expect("text");
        (path, text)
    };
    paths.into_iter().map(read).collect()
}

/// Returns the targets of a page's links, except those to other sites.
fn links(text: &str) -> Vec<&str> {
    let mut is_code = false;
    let prose = text.lines().filter(|line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    });
    let targets = prose.flat_map(|line| line.split("](").skip(1));
    let targets = targets.filter_map(|rest| rest.split_once(')').map(|(target, _)| target));
    targets.filter(|target| !target.contains("://")).collect()
}

/// Returns the anchor of a heading, which is the same on a forge and in the book.
fn anchor(heading: &str) -> String {
    let kept = |char: &char| char.is_alphanumeric() || matches!(char, ' ' | '-' | '_');
    let heading = heading.trim_start_matches('#').trim().to_lowercase();
    heading
        .chars()
        .filter(kept)
        .collect::<String>()
        .replace(' ', "-")
}

fn has_anchor(text: &str, wanted: &str) -> bool {
    let mut headings = text.lines().filter(|line| line.starts_with('#'));
    headings.any(|heading| anchor(heading) == wanted)
}

#[test]
fn every_link_leads_somewhere() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut pages = book();
    pages.extend(pages_in("changelog"));
    pages.extend(PAGES.map(|page| {
        let path = root.join(page);
        let text = fs::read_to_string(&path).expect("text");
        (path, text)
    }));
    let mut dead = Vec::new();
    for (path, text) in &pages {
        for link in links(text) {
            let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => path.clone(),
                file => path.parent().expect("a folder").join(file),
            };
            let leads = target.exists()
                && (wanted.is_empty()
                    || has_anchor(&fs::read_to_string(&target).expect("text"), wanted));
            if !leads {
                dead.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(dead.is_empty(), "dead links:\n{}", dead.join("\n"));
}

#[test]
fn a_page_of_the_book_leads_to_nothing_outside_it() {
    for (path, text) in book() {
        let depth = name_in_book(&path).matches('/').count();
        let leaves_book = |link: &&str| link.matches("..").count() > depth;
        let outside = links(&text).into_iter().find(leaves_book);
        assert_eq!(outside, None, "{} is rendered without that", path.display());
    }
}

#[test]
fn the_summary_has_every_page_of_the_book() {
    let mut pages = BTreeSet::new();
    let mut summary = String::new();
    for (path, text) in book() {
        let name = name_in_book(&path);
        if name == "SUMMARY.md" {
            summary = text;
        } else {
            pages.insert(name);
        }
    }
    let listed = links(&summary).into_iter().map(str::to_owned);
    assert_eq!(listed.collect::<BTreeSet<_>>(), pages);
}

#[test]
fn the_examples_of_every_page_are_compiled() {
    let front = include_str!("../../src/lib.rs");
    for (path, text) in book() {
        let name = name_in_book(&path);
        let has_examples = text
            .lines()
            .any(|line| line.trim_start().starts_with("```rust"));
        let is_compiled = front.contains(&format!("include_str!(\"../docs/{name}\")"));
        assert_eq!(
            has_examples, is_compiled,
            "docs/{name} in `mod pages` of lib.rs"
        );
    }
}

#[test]
fn the_readme_names_the_minimum_rust_version() {
    let minimum = concat!("Rust ", env!("CARGO_PKG_RUST_VERSION"));
    assert!(include_str!("../../README.md").contains(minimum));
}

/// No doctest can compile the handler, because only the example depends on axum.
#[test]
fn the_axum_handler_of_the_manual_is_that_of_the_example() {
    let page = include_str!("../../docs/handlers.md");
    let (_, rest) = page.split_once("```rust,ignore\n").expect("the handler");
    let (handler, _) = rest.split_once("```").expect("its end");
    assert!(include_str!("../../examples/axum/src/main.rs").contains(handler));
}

/// Without that order, the work takes another step half of the time after a pause of its process.
#[test]
fn each_select_that_users_copy_polls_the_loss_first() {
    let mut paths = Vec::new();
    for place in ["README.md", "docs", "examples", "src"] {
        collect(Path::new(place), &mut paths);
    }
    paths.retain(|it| has_extension(it, "md") || has_extension(it, "rs"));
    for path in paths {
        let text = fs::read_to_string(&path).expect("text");
        let is_source = path.starts_with("src");
        let lines = text.lines().map(str::trim);
        let lines = lines.filter(|it| !is_source || it.starts_with("//"));
        let lines: Vec<_> = lines.collect();
        for pair in lines.windows(2) {
            let is_branch = pair[1].contains(".lost() =>");
            assert!(
                !is_branch || pair[0].ends_with("biased;"),
                "{}: {}",
                path.display(),
                pair[1]
            );
        }
    }
}

/// The page has a copy, because a checkout or a hosting site renders no directive of mdBook.
#[test]
fn the_options_of_the_manual_are_those_of_the_configuration_file() {
    let file = include_str!("../../programs/lockd.toml");
    let block = format!("```toml\n{file}```");
    assert!(include_str!("../../docs/lockd.md").contains(&block));
}

#[test]
fn the_readme_quotes_the_trait_as_it_is() {
    let readme = include_str!("../../README.md");
    let (_, block) = readme.split_once("#[tarpc::service]").expect("the trait");
    let (quoted, _) = block.split_once("// ...").expect("an omission");
    for line in quoted.lines() {
        assert!(
            include_str!("../../src/service.rs").contains(line),
            "{line}"
        );
    }
}
