# shellcheck shell=bash
# Profile-guided optimization, for `scripts/build-optimized` and `scripts/release`.

# Prints the path of an llvm-profdata that reads the profiles of this rustc, or says how to get one.
find_profdata() {
    local llvm program of_rustup
    of_rustup=$(rustc --print target-libdir)/../bin/llvm-profdata
    llvm=$(rustc --version --verbose | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
    for program in "$of_rustup" "llvm-profdata-$llvm" llvm-profdata; do
        if [[ $("$program" --version 2>/dev/null) == *"LLVM version $llvm."* ]]; then
            command -v "$program"
            return
        fi
    done
    echo "a profile-guided build needs llvm-profdata of LLVM $llvm:" \
        "run \`rustup component add llvm-tools\`, or set PLAIN=1 for a plain build" >&2
    return 2
}

# Runs a command with the further flag $1 for rustc. In Cargo's encoded form, it may contain blanks.
# Like RUSTFLAGS, it replaces the `rustflags` of Cargo's configuration files.
with_rustflag() {
    local flag=$1 words flags
    shift
    read -ra words <<<"${RUSTFLAGS-}"
    flags=${CARGO_ENCODED_RUSTFLAGS-$(IFS=$'\x1f' && echo "${words[*]-}")}
    CARGO_ENCODED_RUSTFLAGS=${flags:+$flags$'\x1f'}$flag "$@"
}

# Runs a command that builds the programs into the directory $1, trains them, and runs it again.
# The builds may differ only in the linker, as a profile names functions by hashes of the settings.
# The first has IS_INSTRUMENTED set. CARGO_TARGET_DIR must be an absolute path.
profile_guided() {
    local programs=$1 profiles=$CARGO_TARGET_DIR/profiles profdata profile
    shift
    if [[ -n ${PLAIN-} ]]; then
        "$@"
        return
    fi
    profdata=$(find_profdata)
    if ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 10))'; then
        echo "a profile-guided build needs Python 3.10 or later, as \`python3\`" >&2
        return 2
    fi
    IS_INSTRUMENTED=1 with_rustflag "-Cprofile-generate=$profiles" "$@"
    rm -rf "$profiles"
    scripts/train "$programs"
    "$profdata" merge --output "$profiles/merged" "$profiles"/*.profraw
    # Cargo builds the dependencies again only if the flags differ.
    profile=$profiles/$(cksum <"$profiles/merged" | tr ' ' -).profdata
    mv "$profiles/merged" "$profile"
    with_rustflag "-Cprofile-use=$profile" "$@"
}
