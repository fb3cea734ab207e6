# shellcheck shell=bash
# The steps of `.ci/run`. `step`, at the end, runs one by its name.

# Prints the directory of `lockd` and `lockc`, as the step `test` builds them. The arguments are
# Cargo's.
programs() {
    cargo test --locked --quiet --test system --no-run "$@" >&2 &&
        echo "${CARGO_TARGET_DIR:-target}/debug"
}

# The sets of features that users of the library can ask for: each feature, and each pair that
# some code requires. `testkit` includes `server`. The step `client-only` has no feature.
FEATURES=(blocking server quorum tls testkit "testkit,quorum" "server,tls")

# All of them but `tls-aws-lc-rs`, which the steps `minimal-versions` and `providers` build.
PUBLIC_FEATURES=blocking,quorum,testkit,tls

# Those of both packages but `jemalloc`, whose C takes minutes to build even for a check.
CHECKED_FEATURES=$PUBLIC_FEATURES,otel

# The optional features of the programs.
EXTRAS=jemalloc,otel

# The tests that need root. Neither `cargo test` nor `--all-targets` includes them.
ROOT_TESTS=(--test hosts --test memory)

# The tests of `cargo test` that skip without the rights of root. The step `root` runs them.
RUN_AS_ROOT=(
    a_server_bootstraps_if_no_other_has_an_address_of_its_name
    work_that_lockc_may_not_signal_is_named_and_keeps_the_lock
    a_run_whose_group_is_outside_its_pid_namespace_leaves_the_terminal_alone
    a_shell_in_a_pid_namespace_suspends_a_run
    a_daemon_with_the_number_of_a_former_session_is_spared
    the_line_for_sudo_keeps_the_servers_and_runs_the_job_as_its_user
)

# The tests that keep every core busy. They run one at a time, so that they starve no other.
LOADS=(
    a_large_snapshot a_server_with_many_holders more_observers_than_a_connection
    thousands_of_handshakes a_hundred_distant_clerks records_take_no_more_memory
)

# Runs the README's test command as its reader does: without root, with the 256 descriptors of
# macOS, and in a shell that is set up for a deployment with TLS.
check_tests() (
    local user=() owner
    if ((EUID == 0)) && [[ ! -O . ]]; then
        # Under sudo, the checkout's owner runs them, and gets what earlier steps have built. Files
        # of the background steps may vanish meanwhile, which is no error.
        owner=$(stat --format %u:%g .)
        [[ ! -d ${CARGO_TARGET_DIR:-target} ]] ||
            chown --recursive "$owner" "${CARGO_TARGET_DIR:-target}" || true
        user=(setpriv "--reuid=${owner%:*}" "--regid=${owner#*:}" --clear-groups)
    elif ((EUID == 0)); then
        # In a user namespace, root becomes an ordinary user without capabilities. That user still
        # owns the checkout and the toolchain, which another one may not even read.
        user=(unshare --map-user=1000 --map-group=1000)
    fi
    if ! ${user[@]+"${user[@]}"} true; then
        skip "the tests run as root, which cannot give up its rights here"
        user=()
    fi
    ulimit -Sn 256
    env LOCK_SERVERS=127.0.0.1:1,127.0.0.1:2 LOCK_TLS_CA=/nonexistent/ca.pem \
        LOCK_TLS_CERT=/nonexistent/client.pem LOCK_TLS_KEY=/nonexistent/client-key.pem \
        "RUN_AS_ROOT=${RUN_AS_ROOT[*]}" ${user[@]+"${user[@]}"} cargo test --locked
)

check_as_root() {
    cargo test --locked --test system -- "${RUN_AS_ROOT[@]}"
    cargo test --locked "${ROOT_TESTS[@]}"
}

# Lints the library with each of the given sets of features.
check_features() {
    local features
    for features in "$@"; do
        cargo clippy --locked --package lockservice --lib --features "$features" -- -D warnings
    done
}

# Tests the optional features of the programs. The step `test` has the system's allocator.
check_extras() {
    local test=(cargo test --locked --features "$EXTRAS")
    "${test[@]}" --test system -- traces hostile::overload --include-ignored --skip of_a_processor
    "${test[@]}" --test memory -- --include-ignored
    # Users copy the example, so its own manifest must name all the features that it needs.
    cargo check --locked --package lockservice-axum-example
}

# What `cargo test` leaves out: long explorations, seed sweeps, and the dearest system tests. The
# step `extras` has those of `hostile::overload`.
check_exhaustively() {
    from_debian valgrind || skip "the programs are not run under valgrind: there is none"
    command -v systemd-analyze >/dev/null || skip "schedules have no oracle: there is no systemd"
    install_nginx || skip "the configuration for nginx is not tested: there is no nginx"
    install_promtool || skip "the alerts of the failure matrix are not confirmed: no promtool"
    cargo test --locked --lib --test simulation --test shapes -- --ignored
    cargo test --locked --test library -- --ignored "${LOADS[@]/#/--skip=}"
    cargo test --locked --test system -- --ignored --skip hostile::overload "${LOADS[@]/#/--skip=}"
    cargo test --locked --test library --test system -- --ignored --test-threads=1 "${LOADS[@]}"
    LONG_TESTS=1 cargo test --locked --test library -- owned::queue
    LONG_TESTS=1 cargo test --locked --test system -- the_age_of_its_snapshot
    cargo test --locked --bin lockservice-loads
    PROPTEST_CASES=512 cargo test --locked --lib -- properties checker::
    SIM_SEEDS=1..12 cargo test --locked --test simulation -- --include-ignored of_a_pair
    SIM_SEEDS=1..3 cargo test --locked --test simulation -- --include-ignored with_pauses
    SIM_SEEDS=1..5 cargo test --locked --test simulation -- --include-ignored \
        of_a_cluster a_client_of lost_entries
}

# Type-checks everything for macOS, and the client for Windows. If the toolchain lacks these
# targets, installs one from conda-forge.
check_platforms() {
    local mac=aarch64-apple-darwin windows=x86_64-pc-windows-msvc root features older=()
    root=$(rustc --print sysroot)
    if ! [[ -d $root/lib/rustlib/$mac && -d $root/lib/rustlib/$windows ]]; then
        if ! command -v micromamba >/dev/null; then
            skip "other platforms are not checked: run \`rustup target add $mac $windows\`"
            return
        fi
        root=$PWD/target/conda/rust
        [[ -x $root/bin/cargo ]] || micromamba create -y -q -p "$root" -c conda-forge \
            rust=1.96.0 "rust-std-$mac" "rust-std-$windows" >/dev/null
        older=("RUSTC_WORKSPACE_WRAPPER=$PWD/.ci/older-rustc")
    fi
    local check=(
        env "PATH=$root/bin:$PATH" RUSTFLAGS=-Dwarnings ${older[@]+"${older[@]}"}
        cargo check --locked --keep-going --ignore-rust-version
        --config .ci/cross.toml --target-dir target/cross
    )
    for features in "" blocking,tls; do
        "${check[@]}" --target "$windows" --package lockservice --features "$features"
    done
    "${check[@]}" --target "$mac" --all-targets
    "${check[@]}" --target "$mac" "${ROOT_TESTS[@]}"
}

# Scripts that are older than the step `scripts`, which leaves them out.
OLDER_SCRIPTS=(
    packaging/debian/{build,postinst,postrm,prerm}
    scripts/{check-page,nemesis}
)

# Prints the other scripts whose first line names an interpreter that matches $1.
scripts_for() {
    find .ci examples packaging {node,python}/run-tests scripts tests programs/tests -type f -exec \
        awk -v pattern="^#!.*$1" '$0 ~ pattern { print FILENAME } { nextfile }' {} + |
        grep -vxFf <(printf '%s\n' "${OLDER_SCRIPTS[@]}")
}

check_scripts() {
    local shell python script
    mapfile -t shell < <(scripts_for 'sh$')
    mapfile -t python < <(scripts_for python)
    from_conda shellcheck || from_debian shellcheck
    from_pypi ruff
    from_pypi mypy
    shellcheck "${shell[@]}" {.ci,scripts}/*.sh
    for script in "${python[@]}" scripts/{,kubelet/,packages/}*.py; do
        ruff check --no-cache --target-version py311 --line-length 100 --select E,F,W,B,I "$script"
        MYPYPATH=scripts mypy --strict --cache-dir target/mypy "$script"
    done
    from_conda actionlint || { skip "the workflows are not checked: no actionlint" && return; }
    actionlint
}

# Fails on warnings, except those about tests and benches that a package leaves out.
check_package() {
    local output packages=(--package lockservice --package lockservice-programs)
    output=$(cargo package --locked --allow-dirty --no-verify "${packages[@]}" 2>&1) || {
        echo "$output" >&2
        return 1
    }
    ! grep '^warning' <<<"$output" | grep -v 'is not included in the published package' >&2
}

# Tests the alert rules by promtool, and the status page in Chromium. Without root, it uses what is
# installed.
check_monitoring() {
    local bin promtool=
    from_debian chromedriver chromium-driver || true
    from_debian pk12util libnss3-tools || true
    if install_promtool; then
        promtool=$(command -v promtool)
        "$promtool" test rules monitoring/alerts_test.yml
    else
        skip "the alert rules are not tested: there is no promtool"
    fi
    if command -v chromedriver >/dev/null && command -v pk12util >/dev/null; then
        bin=$(programs)
        scripts/check-page "$bin" ${promtool:+"$promtool"}
    else
        skip "the status page is not tested: it needs chromedriver and pk12util"
    fi
}

# Generates an HTTP client from the OpenAPI document, and uses it. Installs the generator from PyPI.
check_generated_client() {
    local bin
    pip_install openapi-python-client
    bin=$(programs)
    target/pypi/bin/python scripts/check-generated-client "$bin"
}

# With the whole workspace selected, the example shares the library of the step `test`.
check_axum_example() {
    cargo test --locked --workspace --bin lockservice-axum-example
}

# Runs an application that has the default provider of rustls, and lints what it is built of.
check_providers() {
    local bin clippy=(cargo clippy --locked --target-dir "${CARGO_TARGET_DIR:-target}/providers")
    local application=(--manifest-path tests/tls-provider/Cargo.toml)
    bin=$(programs)
    scripts/check-providers "$bin"
    cargo fmt --check "${application[@]}"
    "${clippy[@]}" "${application[@]}" --features lockservice/tls-aws-lc-rs -- -D warnings
    "${clippy[@]}" --package lockservice --lib --features server,tls-aws-lc-rs -- -D warnings
}

# Runs the fencing recipes of the manual on PostgreSQL and on a local S3 server.
check_fencing() {
    compgen -G "/usr/lib/postgresql/*/bin/initdb" >/dev/null || from_conda initdb postgresql
    pip_install boto3 'moto[s3]' flask flask-cors
    target/pypi/bin/python scripts/check-fencing
}

# Runs the manual's configuration for HAProxy. Its jobs must renew in real time, so the tests run
# one at a time.
check_haproxy() {
    install_haproxy || { skip "the configuration for HAProxy is not tested: no haproxy" && return; }
    cargo test --locked --test hosts -- --ignored --test-threads=1 haproxy
}

# Tests the Python package, and checks its Python half.
check_python() {
    local bin version root venv=${CARGO_TARGET_DIR:-$PWD/target}/python/venv
    from_pypi ruff
    from_pypi mypy
    from_conda redis-server || from_debian redis-server || true
    python3 -c 'import test.lock_tests' 2>/dev/null || from_debian libpython3-testsuite
    cargo fmt --check --manifest-path python/Cargo.toml
    ruff check --no-cache --config python/pyproject.toml \
        python python/tests/prebuilt-cargo examples/http/lock.py
    ruff format --no-cache --check python
    bin=$(programs)
    LOCKD=$bin/lockd python/run-tests -q --numprocesses 4 # the tests mostly wait
    has_installed_wheel=1
    # The same wheel on the oldest and the newest supported Python.
    for version in 3.9 3.15; do
        root=$PWD/target/conda/python-$version
        if [[ -x $root/bin/python ]] ||
            micromamba create -y -q -p "$root" -c conda-forge "python=$version" >/dev/null; then
            LOCKD=$bin/lockd python/run-tests --on "$root/bin/python" -q
        else
            skip "Python $version is not tested: micromamba cannot install it"
        fi
    done
    CONTRACT_WAYS=$PWD/python/tests/contract/ways.toml PATH=$(realpath "$venv/bin"):$PATH \
        cargo test --locked --test contract
    mypy --strict --cache-dir target/mypy --python-executable "$venv/bin/python" \
        python/{src,benches,examples,tests/{contract,stress,prebuilt-cargo}} examples/http/lock.py
}

# Checks the Rust half of the Python package.
check_python_clippy() {
    cargo clippy --locked --manifest-path python/Cargo.toml \
        --target-dir "${CARGO_TARGET_DIR:-target}/python" -- -D warnings
}

# Checks and tests the Node package.
check_node() {
    local bin
    from_conda npm nodejs
    bin=$(programs)
    LOCKD=$bin/lockd node/run-tests
}

# Builds the Python and Node packages. $1 is the directory of the programs.
build_clients() {
    from_conda npm nodejs
    if [[ -z ${has_installed_wheel-} ]]; then
        LOCKD=$1/lockd python/run-tests --version # only builds and installs the package
        has_installed_wheel=1
    fi
    node/run-tests build
}

# Runs the cells of the contract that the steps `test`, `python` and `node` leave out.
check_contract() {
    local bin ways venv=${CARGO_TARGET_DIR:-target}/python/venv
    cargo test --locked --test contract -- --ignored
    bin=$(programs)
    build_clients "$bin"
    for ways in python/tests/contract node/test; do
        CONTRACT_WAYS=$PWD/$ways/ways.toml PATH=$(realpath "$venv/bin"):$PATH \
            cargo test --locked --test contract -- --ignored
    done
}

# Runs a few seeds of the stress test, with the clients of every language.
check_under_stress() {
    local bin venv=${CARGO_TARGET_DIR:-target}/python/venv
    install_nginx || { skip "the stress test needs nginx and its stream module" && return; }
    bin=$(programs)
    build_clients "$bin"
    cargo build --locked --quiet --example graceful_shutdown
    "$venv/bin/python" scripts/check-shutdown "$bin"
    cargo test --locked --test stress
}

# Lints the benches' clients of other systems, which are a workspace of their own.
check_rivals() {
    local rivals=(--manifest-path programs/benches/rivals/Cargo.toml)
    cargo fmt --check "${rivals[@]}"
    cargo clippy --locked "${rivals[@]}" --target-dir "${CARGO_TARGET_DIR:-target}" -- -D warnings
}

# Runs every bench at a small scale, without the minutes of a release build. The bench `performance`
# compares with PostgreSQL and etcd only where they are installed, and says so.
check_benches() {
    install_tools || true
    from_conda redis-server || from_debian redis-server || true
    cargo test --locked --benches -- --test
    cargo test --locked --bench performance -- --test fleet --tls --only failover --fault kill
    cargo test --locked --bench performance -- --test fleet --tls --only limit --fault kill
}

# The package and the image get the programs of the step `extras`, which have jemalloc as theirs do.
check_packages() {
    local bin
    from_debian chromium || true
    bin=$(programs --features "$EXTRAS")
    scripts/check-packages "$bin"
}

check_image() {
    local bin
    from_conda kubectl kubernetes-client || true
    bin=$(programs --features "$EXTRAS")
    scripts/check-image "$bin"
}

check_spelling() {
    from_pypi typos || { skip "the spelling is not checked: there is no typos" && return; }
    typos
}

# Checks the licences, bans and sources of all dependencies.
check_dependencies() {
    from_conda cargo-deny || { skip "the dependencies are not checked: no cargo-deny" && return; }
    cargo-deny --locked check licenses bans sources
}

check_clippy() {
    local clippy=(cargo clippy --locked --workspace --profile test --features "$CHECKED_FEATURES")
    "${clippy[@]}" --all-targets -- -D warnings
    "${clippy[@]}" "${ROOT_TESTS[@]}" --test lint --test stress -- -D warnings
}

# Documents the library with unstable features of rustdoc. The arguments are Cargo's.
nightly_rustdoc() {
    RUSTDOC=$PWD/.ci/nightly-rustdoc cargo rustdoc --locked --package lockservice --lib "$@"
}

check_doc() {
    local -x RUSTDOCFLAGS="-D warnings"
    cargo doc --locked --no-deps --package lockservice --features "$PUBLIC_FEATURES"
    nightly_rustdoc --features "$PUBLIC_FEATURES" -- --cfg docsrs # as docs.rs does
    if grep -rlw _tls "${CARGO_TARGET_DIR:-target}/doc/lockservice" >&2; then
        echo "these pages show the private feature \`_tls\`: name the public ones in the cfg" >&2
        return 1
    fi
}

# Prints the public API of the library, an item a line. Builds `cargo-public-api` if needed, which
# takes one or two minutes.
public_api() {
    local version=0.52.0
    local root=target/public-api-$version target=${CARGO_TARGET_DIR:-target}
    [[ -x $root/bin/cargo-public-api ]] ||
        CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug \
            --version "$version" --root "$root" cargo-public-api >&2
    # rustdoc's JSON omits what is re-exported from a hidden module, but not from a private one.
    rm -rf "$root/source" && mkdir "$root/source"
    cp -r Cargo.* benches examples fuzz programs src tests "$root/source"
    sed -z 's/#\[doc(hidden)]\npub mod service/mod service/' src/lib.rs >"$root/source/src/lib.rs"
    nightly_rustdoc --manifest-path "$root/source/Cargo.toml" --target-dir "$target" \
        --features "$PUBLIC_FEATURES" -- -Z unstable-options --output-format json --cap-lints allow
    # Without the variable, the tool warns that it needs a nightly toolchain.
    RUSTC_BOOTSTRAP=1 "$root/bin/cargo-public-api" public-api -sss \
        --rustdoc-json "$target/doc/lockservice.json"
}

# Writes to $1 what the public API has beyond the released one, `tests/public-api.txt`. Fails if a
# released item is gone. A release moves the unreleased items into that file.
unreleased_api() {
    mkdir -p target
    public_api >target/public-api.txt
    if grep -vxFf target/public-api.txt tests/public-api.txt >&2; then
        echo "these released items of the public API were removed or changed" >&2
        return 1
    fi
    grep -vxFf tests/public-api.txt target/public-api.txt >"$1" || (($? == 1))
}

# An addition to the public API has to be in the commit that makes it, for everybody to see. A
# required item of a released trait looks like one, but is a break: `tests/released_traits.rs` finds
# that.
check_api() {
    unreleased_api target/public-api-unreleased.txt
    diff -u {tests,target}/public-api-unreleased.txt && return
    echo "the public API has changed: if that is intended, run \`.ci/run new-api\`" >&2
    return 1
}

step() {
    case "$1" in
        fmt) cargo fmt --check --all ;;
        clippy) check_clippy ;;
        scripts) check_scripts ;;
        platforms) check_platforms ;;
        spelling) check_spelling ;;
        client-only) check_features "" ;;
        features) check_features "${FEATURES[@]}" ;;
        application) scripts/check-application ;;
        minimal-versions) scripts/check-minimal-versions ;;
        providers) check_providers ;;
        package) check_package ;;
        doc) check_doc ;;
        api) check_api ;;
        new-api) unreleased_api tests/public-api-unreleased.txt ;;
        lint) cargo test --locked --test lint ;;
        axum) check_axum_example ;;
        tools) install_tools || skip "the tests that lack a program will be skipped, and say so" ;;
        test) check_tests ;;
        root) check_as_root ;;
        exhaustive) check_exhaustively ;;
        contract) check_contract ;;
        loads) tests/loads/run check ;;
        fencing) check_fencing ;;
        haproxy) check_haproxy ;;
        extras) check_extras ;;
        monitoring) check_monitoring ;;
        openapi) check_generated_client ;;
        python) check_python ;;
        python-clippy) check_python_clippy ;;
        node) check_node ;;
        stress) check_under_stress ;;
        rivals) check_rivals ;;
        bench) check_benches ;;
        packages) check_packages ;; # on a copy of this machine, so as root
        image) check_image ;;
        deny) check_dependencies ;;
        *) echo "no such step: $1" >&2 && return 2 ;;
    esac
}
