//! Checks the source tree against `ARCHITECTURE.md`. Its invariants are absences, so the tests
//! search the files for what must not be there. Comments and tests are exempt.

mod imports;

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

/// One source file, without its tests and comments.
struct Source {
    /// Relative to the package, with `/`.
    path: String,
    /// Numbered from 1.
    lines: Vec<(usize, String)>,
}

impl Source {
    /// Whether the path begins with `place`. A directory includes its module's file beside it.
    fn is_in(&self, place: &str) -> bool {
        let module = self.path.strip_suffix(".rs").unwrap_or(&self.path);
        self.path.starts_with(place) || place.strip_suffix('/') == Some(module)
    }
}

/// Where the sources of the library and of the programs are.
const SOURCES: [&str; 2] = ["src", "programs/src"];

/// Reads every source file that is not a test.
fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths = Vec::new();
    for place in SOURCES {
        collect(&root.join(place), &mut paths);
    }
    paths.sort();
    assert!(paths.len() > 50, "src is not where this test looks for it");
    let read = |path: PathBuf| {
        let relative = path.strip_prefix(root).expect("it is below the package");
        let text = fs::read_to_string(&path).expect("a source file is text");
        Source {
            path: relative.to_string_lossy().replace('\\', "/"),
            lines: code(&text),
        }
    };
    paths.into_iter().map(read).collect()
}

fn collect(directory: &Path, paths: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("a directory of sources") {
        let path = entry.expect("an entry").path();
        let is_test = path.file_stem().is_some_and(|stem| stem == "tests");
        if is_test {
            continue;
        }
        if path.is_dir() {
            collect(&path, paths);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            paths.push(path);
        }
    }
}

/// Returns the lines of `text` without comments and without the test module, which stands last.
fn code(text: &str) -> Vec<(usize, String)> {
    let lines: Vec<_> = text.lines().collect();
    let opens_tests = |at: usize| {
        lines[at] == "#[cfg(test)]"
            && lines
                .get(at + 1)
                .is_some_and(|next| next.contains("mod ") && next.ends_with('{'))
    };
    let end = (0..lines.len())
        .find(|at| opens_tests(*at))
        .unwrap_or(lines.len());
    let numbered = lines[..end].iter().enumerate();
    numbered
        .map(|(at, line)| (at + 1, without_comment(line).to_owned()))
        .collect()
}

/// A `//` after a colon is taken for a part of an address.
fn without_comment(line: &str) -> &str {
    let starts = line.match_indices("//").map(|(at, _)| at);
    let comment = starts.into_iter().find(|at| !line[..*at].ends_with(':'));
    &line[..comment.unwrap_or(line.len())]
}

/// Returns whether `line` has `word` as a whole word.
fn has_word(line: &str, word: &str) -> bool {
    let is_part = |char: char| char.is_alphanumeric() || char == '_';
    line.match_indices(word).any(|(at, _)| {
        !line[..at].ends_with(is_part) && !line[at + word.len()..].starts_with(is_part)
    })
}

/// Panics with every line below `places` that has one of `words`.
fn forbid(places: &[&str], words: &[&str], why: &str) {
    let mut found = String::new();
    let mut checked = 0;
    for source in sources() {
        if !places.iter().any(|place| source.is_in(place)) {
            continue;
        }
        checked += 1;
        for (number, line) in &source.lines {
            // This attribute names the Cargo feature `quorum`, not the engine's module.
            if line.trim() == r#"#[cfg(feature = "quorum")]"# {
                continue;
            }
            for word in words.iter().filter(|word| has_word(line, word)) {
                let path = &source.path;
                writeln!(found, "    {path}:{number}: `{word}`").expect("a string takes it");
            }
        }
    }
    assert!(checked > 0, "no file begins with any of {places:?}");
    assert!(found.is_empty(), "{why}\n{found}");
}

/// Whether `source` defines `function` in an `impl` or a `trait` block of `owner`.
fn defines(source: &Source, owner: &str, function: &str) -> bool {
    let mut is_inside = false;
    source.lines.iter().any(|(_, line)| {
        if line.starts_with("impl") || has_word(line, "trait") {
            is_inside = has_word(line, owner);
        }
        is_inside &= line != "}";
        is_inside && has_word(line, &format!("fn {function}"))
    })
}

#[test]
fn each_step_of_the_life_of_a_call_names_a_function_in_its_file() {
    let page = include_str!("../../../ARCHITECTURE.md");
    let tables = page.split("\n| step |").skip(1);
    let rows = tables.flat_map(|it| it.lines().skip(2).take_while(|it| it.starts_with('|')));
    let rows: Vec<_> = rows.collect();
    assert!(rows.len() > 5, "the table of steps is not found");
    let sources = sources();
    for row in rows {
        let quoted: Vec<_> = row.split('`').skip(1).step_by(2).collect();
        let file = format!("src/{}", quoted[1]);
        for (index, name) in quoted.iter().enumerate() {
            let Some((owner, function)) = name.split_once("::") else {
                assert_ne!(index, 0, "expected `Type::function`: {row}");
                continue;
            };
            // The table gives the file of only the first function in a row.
            let mut places = sources.iter().filter(|it| index > 0 || it.path == file);
            assert!(
                places.any(|source| defines(source, owner, function)),
                "ARCHITECTURE.md names `{name}`, which was renamed or moved: {row}"
            );
        }
    }
}

/// The pure parts: the lock machine, the leader, the core of each engine, and the inspection of
/// locks.
const PURE: [&str; 5] = [
    "src/machine/",
    "src/engine/leader/",
    "src/engine/pair/core",
    "src/engine/quorum/core",
    "src/inspect/",
];

#[test]
fn the_pure_parts_know_no_clock() {
    forbid(
        &PURE,
        &["Instant", "SystemTime", "sleep", "timeout_at"],
        "time is handed to a pure part, or two servers that are told the same would differ, and no \
         trace could be replayed",
    );
}

#[test]
fn the_retry_policy_of_the_clerk_is_pure() {
    forbid(
        &["src/clerk/call/retry_policy"],
        &[
            "Instant::now",
            "elapsed",
            "sleep",
            "async",
            "jittered",
            "Connection",
        ],
        "the time, the jitter and the state of the servers are handed to the retry policy",
    );
}

#[test]
fn the_pure_parts_do_no_io() {
    forbid(
        &PURE,
        &[
            "tokio",
            "futures",
            "tarpc",
            "tracing",
            "net",
            "fs",
            "io::Error",
            "env",
            "process",
            "println",
            "eprintln",
            "File",
        ],
        "a pure part hands back effects; its shell carries them out",
    );
}

#[test]
fn the_pure_parts_run_on_no_task_or_thread() {
    forbid(
        &PURE,
        &[
            "async",
            "await",
            "spawn",
            "thread",
            "Mutex",
            "RwLock",
            "atomic",
            "Arc::new",
            "RefCell",
            "mpsc",
            "oneshot",
            "static mut",
        ],
        "one task owns a pure part, which therefore shares nothing and waits for nothing",
    );
}

#[test]
fn the_pure_parts_draw_no_random_numbers_and_have_no_order_of_their_own() {
    forbid(
        &PURE,
        &["rand", "random", "new_v4", "HashMap", "HashSet"],
        "two servers that are told the same must do the same; the order of std's hash tables \
         differs from run to run",
    );
}

/// The modules that each module of the library may use, and those that the programs may.
const ARROWS: [(&str, &[&str]); 25] = [
    ("descriptors", &[]),
    ("user_file", &[]),
    ("types", &[]),
    ("config", &[]),
    ("throttle", &[]),
    ("poison", &[]),
    ("suspension", &[]),
    ("watched", &[]),
    ("fencing", &["types"]),
    ("service", &["types", "config"]),
    ("metrics", &["service"]),
    ("machine", &["types", "config", "service"]),
    ("inspect", &["types", "service"]),
    ("transport", &["types", "config", "user_file"]),
    ("settings", &["transport"]),
    ("rpc", &["types", "config", "service", "transport"]),
    ("protocol", &["config", "service", "transport", "rpc"]),
    (
        "administration",
        &["types", "config", "service", "transport", "rpc"],
    ),
    (
        "engine",
        &[
            "administration",
            "types",
            "config",
            "service",
            "metrics",
            "machine",
            "transport",
            "rpc",
            "throttle",
            "suspension",
            "watched",
        ],
    ),
    (
        "server",
        &[
            "types",
            "config",
            "service",
            "metrics",
            "transport",
            "rpc",
            "engine",
            "throttle",
        ],
    ),
    (
        "clerk",
        &[
            "types",
            "config",
            "service",
            "transport",
            "rpc",
            "inspect",
            "settings",
            "suspension",
            "watched",
        ],
    ),
    (
        "blocking",
        &[
            "types",
            "config",
            "service",
            "transport",
            "inspect",
            "clerk",
        ],
    ),
    ("checker", &["types", "service", "clerk"]),
    (
        "programs",
        &[
            "descriptors",
            "user_file",
            "settings",
            "administration",
            "record",
            "restore",
            "types",
            "config",
            "service",
            "protocol",
            "metrics",
            "transport",
            "rpc",
            "server",
            "inspect",
            "clerk",
            "checker",
        ],
    ),
    (
        "testkit",
        &[
            "descriptors",
            "administration",
            "types",
            "config",
            "service",
            "transport",
            "rpc",
            "server",
            "clerk",
            "checker",
        ],
    ),
];

#[test]
fn arrows_between_modules_point_one_way() {
    let mut found = String::new();
    for source in sources() {
        let path = &source.path;
        let Some((module, allowed)) = ARROWS.iter().find(|(module, _)| {
            source.is_in(&format!("src/{module}/")) || source.is_in(&format!("{module}/"))
        }) else {
            continue;
        };
        let library = if *module == "programs" {
            "lockservice::"
        } else {
            "crate::"
        };
        for (number, line) in &source.lines {
            let paths = line.split(library).skip(1);
            let used = paths.map(|it| first_word(it.trim_start_matches("internals::")));
            // Every module may use `platform` and `poison`, as it may use `std`.
            let used = used.filter(|used| !["platform", "poison"].contains(used));
            for used in used.filter(|used| used != module && !allowed.contains(used)) {
                writeln!(found, "    {path}:{number}: `{module}` uses `{used}`")
                    .expect("a string takes it");
            }
        }
    }
    assert!(
        found.is_empty(),
        "arrows point one way, so that each part can be read, tested and replaced without what is \
         above it\n{found}"
    );
}

fn first_word(text: &str) -> &str {
    let end = text.find(|char: char| !char.is_alphanumeric() && char != '_');
    &text[..end.unwrap_or(text.len())]
}

#[test]
fn the_core_of_the_pair_does_not_know_its_shell() {
    forbid(
        &["src/engine/pair/core"],
        &[
            "driver::",
            "forwarder::",
            "inbox::",
            "peer::",
            "peer_service::",
            "probe::",
            "relay::",
            "crate::transport",
        ],
        "the shell calls the core and never the other way round, so that a test or a model checker \
         can be the shell",
    );
}

#[test]
fn the_server_knows_no_engine_but_by_the_seam() {
    forbid(
        &["src/server/"],
        &[
            "engine::pair",
            "engine::quorum",
            "PairHandle",
            "QuorumHandle",
        ],
        "the server asks `engine::Engine`, so that another engine can answer",
    );
}

#[test]
fn what_any_leader_does_knows_no_engine() {
    forbid(
        &["src/engine/leader/"],
        &["pair", "quorum"],
        "every engine calls it, and none is called by it",
    );
}

#[test]
fn no_error_of_the_client_library_names_an_option_of_lockc() {
    forbid(
        &[
            "src/blocking/",
            "src/clerk/",
            "src/rpc/",
            "src/service/refusal",
            "src/settings",
            "src/transport/",
            "src/types",
        ],
        &[
            "--access-token",
            "--lease",
            "--no-discovery",
            "--servers",
            "--session-name",
            "--timeout",
            "--tls-ca",
            "--tls-cert",
            "--tls-key",
        ],
        "an application has no such option; `lockc` adds its own hints",
    );
}

#[test]
fn only_a_driver_owns_a_core() {
    let mut owners = sources();
    owners.retain(|source| {
        let outside = source.path.starts_with("src/") && !source.path.contains("/core");
        outside && source.lines.iter().any(|(_, line)| has_word(line, "Core"))
    });
    let owners: Vec<_> = owners.iter().map(|source| source.path.as_str()).collect();
    assert_eq!(
        owners,
        ["src/engine/pair/driver.rs", "src/engine/quorum/driver.rs"],
        "one task owns the state; everybody else sends it a message"
    );
}

#[test]
fn every_select_is_biased() {
    let mut found = String::new();
    for source in sources() {
        let simulated = ["server", "engine", "clerk", "transport", "rpc"];
        let inside = |module| source.is_in(&format!("src/{module}/"));
        if !simulated.into_iter().any(inside) {
            continue;
        }
        for pair in source.lines.windows(2) {
            let [(number, line), (_, next)] = pair else {
                continue;
            };
            if line.contains("select! {") && next.trim() != "biased;" {
                writeln!(found, "    {}:{number}", source.path).expect("a string takes it");
            }
        }
    }
    assert!(
        found.is_empty(),
        "what is done first when several things are ready is a decision, and one that a simulation \
         can repeat\n{found}"
    );
}

#[test]
fn every_channel_is_bounded() {
    forbid(
        &SOURCES,
        &[
            "unbounded",
            "unbounded_channel",
            "UnboundedSender",
            "mpsc::channel()",
        ],
        "a receiver that is slow would cost all memory; a full channel makes its sender wait",
    );
}

#[test]
fn nothing_is_spawned_where_something_is_dropped() {
    let mut found = String::new();
    let mut checked = 0;
    for source in sources() {
        let mut is_drop = false;
        for (number, line) in &source.lines {
            if line.starts_with("impl") && line.contains(" Drop for ") {
                is_drop = true;
                checked += 1;
            }
            if is_drop && line.contains("spawn") {
                writeln!(found, "    {}:{number}", source.path).expect("a string takes it");
            }
            is_drop &= line != "}";
        }
    }
    assert!(checked > 5, "drops are not where this test looks for them");
    assert!(
        found.is_empty(),
        "there may be no runtime any more; what is dropped is given back by a task that is there \
         already\n{found}"
    );
}

#[test]
fn no_thread_is_put_to_sleep_and_no_process_ended_from_within() {
    forbid(
        &SOURCES,
        &["thread::sleep", "block_in_place", "process::exit"],
        "the servers run on one thread, which must never stand still, and end by returning",
    );
}

#[test]
fn nothing_is_written_to_stderr_in_place() {
    let mut writers = sources();
    writers.retain(|source| source.path.starts_with("programs/"));
    writers.retain(|source| {
        let words = ["eprintln", "eprint", "println", "print!", "io::stderr"];
        let mut lines = source.lines.iter();
        lines.any(|(_, line)| words.iter().any(|word| line.contains(word)))
    });
    let writers: Vec<_> = writers.iter().map(|source| source.path.as_str()).collect();
    assert_eq!(
        writers,
        [
            // All but the third only ask whether stderr is a terminal, and about that terminal.
            "programs/src/lockc/waiting.rs",
            "programs/src/lockd/logs.rs",
            "programs/src/output/stderr.rs",
            "programs/src/progress.rs",
        ],
        "stderr may be full, blocked or closed; a thread that nobody waits for writes there"
    );
}

#[test]
fn a_server_reads_the_wall_clock_when_it_starts_and_to_say_what_time_it_is() {
    let mut readers = sources();
    readers.retain(|source| {
        let mut lines = source.lines.iter();
        lines.any(|(_, line)| has_word(line, "SystemTime::now"))
    });
    // These files show times to people. `lockc run` also derives a job's period from the clock.
    let told = [
        "programs/src/lockc/",
        "programs/src/lockd/admin/",
        "src/rpc/batcher.rs",
        "src/rpc/serve/handler.rs",
    ];
    readers.retain(|source| !told.iter().any(|place| source.is_in(place)));
    let readers: Vec<_> = readers.iter().map(|source| source.path.as_str()).collect();
    assert_eq!(
        readers,
        [
            // A restore ages its source, before any server runs on it.
            "programs/src/lockd/restore.rs",
            // The caller's wall clock determines a job's period.
            "src/clerk/hold/once.rs",
            "src/engine/wall_clock.rs",
            // Certificates expire by the wall clock.
            "src/transport/tls/loaded.rs",
        ],
        "a clock that is put forward or back must not touch what a running server decides"
    );
}

#[test]
fn the_programs_only_parse_and_call() {
    for source in sources() {
        if !source.path.starts_with("programs/src/bin/") {
            continue;
        }
        let length = source.lines.len();
        let path = source.path;
        assert!(
            length <= 15,
            "{path} has {length} lines: what a program does is in `programs/src/lib.rs` and below, \
             where tests reach it"
        );
    }
}
