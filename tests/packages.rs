//! Checks the packages: the minimum Rust version, and what a client is built of.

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
    assert_eq!(pinned, format!("{minimum}.0"));
    let readme = include_str!("../README.md");
    assert!(
        readme.contains(&format!("Rust {minimum}")),
        "the README tells another minimum than {minimum}"
    );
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
        .filter(|unwanted| crates.iter().any(|name| name == unwanted))
        .collect();
    assert!(brought.is_empty(), "a client builds {brought:?}");
    assert!(
        crates.len() <= MOST_CRATES,
        "a client builds {} crates, and each of its users waits for them",
        crates.len()
    );
    assert!(crates_of("lockservice-programs").contains(&"clap".to_owned()));
}

/// Returns the crates that `package` is built of without features.
fn crates_of(package: &str) -> Vec<String> {
    let tree = std::process::Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--offline", "--edges", "normal"])
        .args(["--prefix", "none", "--format", "{p}", "--package", package])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs");
    assert!(tree.status.success(), "{tree:?}");
    let tree = String::from_utf8(tree.stdout).expect("names are text");
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    let mut names: Vec<_> = names.map(str::to_owned).collect();
    names.sort();
    names.dedup();
    names
}
