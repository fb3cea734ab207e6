//! Checks the packages: the minimum Rust version, and what a client and the tests are built of.

use std::collections::BTreeSet;

/// So every build and test also checks the minimum version.
#[test]
fn the_pinned_toolchain_is_the_minimum_rust_version() {
    let value = |text: &'static str, key: &str| {
        let mut lines = text.lines();
        let line = lines.find_map(|line| line.strip_prefix(key));
        line.expect("a key")
            .trim_matches([' ', '=', '"'])
            .to_owned()
    };
    let minimum = value(include_str!("../Cargo.toml"), "rust-version");
    let pinned = value(include_str!("../rust-toolchain.toml"), "channel");
    let (release, _patch) = pinned.rsplit_once('.').expect("three numbers");
    assert_eq!(release, minimum);
}

#[test]
fn the_packaged_programs_have_the_release_profile_of_the_workspace() {
    let profile = |text: &'static str| {
        let (_, rest) = text.split_once("[profile.release]\n").expect("a profile");
        rest.split("\n\n").next().map(str::trim)
    };
    assert_eq!(
        profile(include_str!("../programs/.cargo/config.toml")),
        profile(include_str!("../Cargo.toml"))
    );
}

/// The most crates that a client may be built of, including itself.
const MOST_CRATES: usize = if cfg!(target_os = "macos") { 68 } else { 64 };

#[test]
fn a_client_brings_nothing_of_the_programs_and_the_server() {
    let crates = crates_of("lockservice");
    let unwanted = [
        "clap",
        "comfy-table",
        "criterion",
        "hashbrown",
        "hdrhistogram",
        "indexmap",
        "indicatif",
        #[cfg(not(target_os = "macos"))]
        "nix",
        "serde_json",
        "signal-hook",
        "tempfile",
        "tikv-jemallocator",
    ];
    let brought: Vec<_> = unwanted
        .into_iter()
        .filter(|unwanted| crates.contains(*unwanted))
        .collect();
    assert!(brought.is_empty(), "a client builds {brought:?}");
    assert!(
        crates.len() <= MOST_CRATES,
        "a client builds {} crates, and each of its users waits for them",
        crates.len()
    );
    assert!(crates_of("lockservice-programs").contains("clap"));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "other systems have other features")]
fn the_tests_reuse_what_cargo_run_has_compiled() {
    let crates = |edges| tree(&["--edges", edges, "--format", "{lib} {f}"]);
    let of_run = crates("normal,build");
    let of_tests = crates("normal,build,dev");
    assert!(of_run.iter().any(|it| it.starts_with("tokio ")));
    let rebuilt: Vec<_> = of_run.difference(&of_tests).collect();
    assert!(
        rebuilt.is_empty(),
        "the tests add features to {rebuilt:#?}: add them to tests/workspace-hack too"
    );
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "other systems have other features")]
fn the_demo_compiles_only_a_pair_and_the_tests_reuse_its_dependencies() {
    let crates = crates_of("lockservice-demo");
    for unwanted in ["clap", "hyper", "openraft", "ring"] {
        assert!(!crates.contains(unwanted), "the demo builds {unwanted}");
    }
    let format = "--format={lib} {f}";
    let of_demo = tree(&["--edges=normal,build", format, "--package=lockservice-demo"]);
    let of_tests = tree(&["--edges=normal,build,dev", format]);
    let rebuilt = of_demo.difference(&of_tests);
    let rebuilt: Vec<_> = rebuilt.filter_map(|it| it.split(' ').next()).collect();
    // Only these two crates are built twice, because the demo saves time by omitting their other
    // features.
    assert_eq!(
        rebuilt,
        ["lockservice", "tracing_subscriber"],
        "add the features that the tests use to programs/demo/Cargo.toml"
    );
}

#[test]
fn the_bench_of_the_readme_compiles_only_a_pair() {
    let mut lines = include_str!("../README.md").lines();
    let command = lines.find(|line| line.starts_with("cargo bench"));
    let (_, rest) = command
        .and_then(|it| it.split_once(" -p "))
        .expect("a package");
    let package = rest.split(' ').next().expect("its name");
    let crates = tree(&[
        "--edges=normal,build,dev",
        "--format={lib}",
        "--package",
        package,
    ]);
    assert!(crates.contains("criterion"), "{crates:?}");
    for unwanted in ["hyper", "openraft", "rustls"] {
        assert!(!crates.contains(unwanted), "the bench builds {unwanted}");
    }
}

/// Returns the crates that `package` is built from when no feature is enabled.
fn crates_of(package: &str) -> BTreeSet<String> {
    let lines = tree(&["--edges", "normal", "--format", "{p}", "--package", package]);
    let names = lines.iter().filter_map(|line| line.split(' ').next());
    names.map(str::to_owned).collect()
}

/// Returns the lines of `cargo tree`.
fn tree(args: &[&str]) -> BTreeSet<String> {
    let tree = std::process::Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--offline", "--prefix", "none"])
        .args(args)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs");
    assert!(tree.status.success(), "{tree:?}");
    let tree = String::from_utf8(tree.stdout).expect("names are text");
    tree.lines().map(|line| line.replace(" (*)", "")).collect()
}

#[test]
fn each_deployment_waits_for_the_drain_that_it_sets() {
    /// The handover, a stalled disk, and a margin.
    const AFTER_DRAIN_SECONDS: u32 = 15;
    for (file, stop_timeout) in [
        (include_str!("../packaging/lockd.service"), "TimeoutStopSec"),
        (
            include_str!("../packaging/compose.yaml"),
            "stop_grace_period",
        ),
        (
            include_str!("../packaging/kubernetes/lockd.yaml"),
            "terminationGracePeriodSeconds",
        ),
    ] {
        let seconds = |key| -> u32 {
            let mut lines = file.lines().filter_map(|line| line.split('#').next());
            let line = lines.find(|line| line.contains(key)).expect(key);
            line.trim_matches(|it: char| !it.is_ascii_digit())
                .parse()
                .expect("seconds")
        };
        assert!(seconds(stop_timeout) >= seconds("LOCK_DRAIN_TIMEOUT") + AFTER_DRAIN_SECONDS);
    }
}
