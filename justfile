# The commands of this repository. `just` alone lists them.

export RUST_BACKTRACE := env("RUST_BACKTRACE", "1")

_default:
    @just --list --unsorted

# What every change must pass; or some STEPS, or `--all`
check *STEPS:
    .ci/run {{ STEPS }}

# Format the source
fmt:
    cargo fmt

# Run clippy, with warnings as errors
lint:
    .ci/run clippy

# Run all tests, or those whose names contain FILTER
test *FILTER:
    cargo test --locked {{ FILTER }}

# Run the tests N times, and stop at the first failure
repeat N *FILTER:
    #!/usr/bin/env bash
    set -euo pipefail
    for ((run = 1; run <= {{ N }}; run++)); do
        echo "==> run $run of {{ N }}"
        cargo test --locked --quiet {{ FILTER }}
    done

# Try CASES inputs for every property
properties CASES="100000":
    PROPTEST_CASES={{ CASES }} cargo test --locked --release --package lockservice --lib properties

# Load real servers for DURATION while they are killed, paused and restarted, TIMES times
nemesis DURATION="1m" TIMES="1" *ARGS:
    #!/usr/bin/env bash
    set -euo pipefail
    for ((run = 1; run <= {{ TIMES }}; run++)); do
        scripts/nemesis --duration {{ DURATION }} {{ ARGS }}
    done

# Stress the clients of all languages on each engine in turn, with new seeds for DURATION each
stress DURATION="15m" FIRST_SEED="0":
    STRESS_DURATION={{ DURATION }} STRESS_SEEDS={{ FIRST_SEED }} cargo test --locked --test stress -- --test-threads=1

# Simulate the seeds FROM to TO; a failure names its seed
simulate FROM="0" TO="20000":
    SIM_SEEDS={{ FROM }}..{{ TO }} cargo test --locked --release --test simulation promise_of_a_pair -- --nocapture

# Simulate clusters with the seeds FROM to TO; a failure names its seed
simulate-clusters FROM="0" TO="20000":
    RUSTFLAGS="--cfg tokio_unstable" SIM_SEEDS={{ FROM }}..{{ TO }} cargo test --locked --release --test simulation promise_of_a_cluster -- --nocapture

# Run the tests on real processes with the large numbers of rounds
breaking *FILTER:
    #!/usr/bin/env bash
    set -euo pipefail
    run() { LONG_TESTS=1 cargo test --locked --release --features jemalloc --test system -- --include-ignored "$@"; }
    if [[ -n {{ quote(FILTER) }} ]]; then
        run {{ FILTER }}
        exit
    fi
    # This test keeps every core busy, and would starve the others.
    load=thousands_of_handshakes
    run --skip "$load" locks::order locks::torture faults::breaking faults::failures cli::run tls:: admin::
    run "$load"

# Run servers with little memory, in control groups (needs root)
memory *FILTER:
    cargo test --locked --test memory -- --include-ignored {{ FILTER }}

# Send a million malformed frames to live servers, and exhaust their resources
hostile *FILTER:
    LONG_TESTS=1 cargo test --locked --release --features jemalloc --test system -- --include-ignored --nocapture --test-threads=1 {{ if FILTER == "" { "hostile::overload" } else { FILTER } }}

# Run the servers in separate network namespaces (needs root, ip, nft, ss, curl and python3)
hosts *FILTER:
    cargo test --locked --test hosts -- {{ FILTER }}

# Fuzz TARGET for SECONDS: preface, tls, policy, backup, frames, names, addresses or conversation (needs cargo-fuzz)
fuzz TARGET SECONDS="240":
    cargo fuzz run --sanitizer none --debug-assertions {{ TARGET }} -- -max_total_time={{ SECONDS }} -max_len=1500 -timeout=20

# Build the documentation and open it
doc:
    cargo doc --locked --no-deps --package lockservice --features blocking,quorum,testkit,tls --open

# Render docs/ as a book, in target/book (needs mdbook)
book *ARGS:
    mdbook build {{ ARGS }}

# Run the benches
bench *FILTER:
    cargo bench --locked {{ FILTER }}

# Measure the figures of docs/performance.md, or one part such as `compare`
performance *ARGS:
    cargo bench --locked --features jemalloc --bench performance -- {{ ARGS }}

# Upgrade servers of each of the RELEASES to this build under load, and back (needs the git history)
upgrade +RELEASES="e0ac6871":
    #!/usr/bin/env bash
    set -euo pipefail
    target=${CARGO_TARGET_DIR:-$PWD/target}
    read -ra releases <<<{{ quote(RELEASES) }}
    for release in "${releases[@]}"; do
        commit=$(git rev-parse --verify --quiet "$release^{commit}") ||
            { echo "no commit $release; a shallow clone needs \`git fetch --unshallow\`" >&2 && exit 2; }
        echo "==> from $release"
        old=$target/releases/$commit
        mkdir -p "$old"
        git archive "$commit" | tar -x -C "$old"
        (cd "$old" && cargo build --locked --bins --target-dir target)
        cargo build --locked --bins
        scripts/upgrade "$old/target/debug" "$target/debug"
    done

# Run the stress test's bystanders with the clients of the release at COMMIT, and with these
compare-release COMMIT *SEEDS:
    scripts/compare-release {{ COMMIT }} {{ SEEDS }}

# Run tests/shapes with the newest Tokio, and leave Cargo.lock as it is
newest-tokio *FILTER:
    scripts/check-newest-tokio {{ FILTER }}

# Pin the newest Python linters and test packages (needs uv)
pin:
    uv pip compile --quiet --upgrade --universal --python-version 3.9 --no-annotate --custom-compile-command 'just pin' --extra test python/pyproject.toml .ci/python-tools.in --output-file python/constraints.txt

# Build the Debian package
deb:
    packaging/debian/build

# Check licences, bans and sources of the dependencies
deny:
    .ci/run deny

# Mutate what changed since BASE, and list the mutants that no test notices (needs cargo-mutants)
mutants BASE="origin/main":
    #!/usr/bin/env bash
    set -euo pipefail
    diff=$(mktemp)
    trap 'rm -f "$diff"' EXIT
    git diff "{{ BASE }}" -- 'src/*.rs' > "$diff"
    cargo mutants --no-config --in-diff "$diff" -- --locked

# Mutate SHARD of the lock machine and the pure cores, as `.cargo/mutants.toml` says
mutants-pure SHARD="0/1":
    cargo mutants --sharding round-robin --shard {{ SHARD }}

# Explore the scopes that a release needs, or these SCOPES of `explore/scope.rs`
explore *SCOPES="release quorum":
    EXPLORE="{{ SCOPES }}" scripts/optimized-unit-tests explore --include-ignored --nocapture

# Show that the check of each patch in tests/mutants passes without the patch, and fails with it
refute *NAMES:
    tests/mutants/refute {{ NAMES }}

# Check the library with each set of features that users can ask for
library:
    .ci/run features

# Show that a lock survives the loss of a server
demo:
    cargo run --locked --package lockservice-demo

# Run a pair of servers on this machine
dev *ARGS:
    cargo run --locked --bin lockd -- dev {{ ARGS }}
