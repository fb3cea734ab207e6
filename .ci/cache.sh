# shellcheck shell=bash
# Keeps the compiled dependencies between runs in fresh clones on one machine. Cargo decides which
# of them still fit. Our own packages are left out, so every run compiles and checks all our code.

CACHE_DIRECTORY=${XDG_CACHE_HOME:-${HOME-}/.cache}/lockservice-ci

# The name changes with the toolchain and the dependencies, so that old builds do not pile up.
cache_file() {
    local key locks=({.,python,examples/axum,programs/benches/rivals}/Cargo.lock)
    key=$(cat rust-toolchain.toml "${locks[@]}" | cksum)
    echo "$CACHE_DIRECTORY/${key%% *}.tar"
}

# Creates `target`, which must not exist yet. Without a usable archive, the run builds everything.
restore_dependencies() {
    local file
    file=$(cache_file)
    [[ -f $file ]] || return 0
    echo "==> restoring compiled dependencies from $file"
    tar --extract --file "$file" || rm -rf target
}

list_dependencies() {
    local profile
    find target -maxdepth 5 -name .fingerprint -exec dirname {} \; | while read -r profile; do
        find "$profile"/{.fingerprint,build} -mindepth 1 -maxdepth 1
        find "$profile/deps" -name '*.rlib' -o -name '*.rmeta' -o -name '*.so' -o -name '*.d'
    done | grep -vE '/(lib)?(lockservice|rivals|_native)[^/]*$'
    find target -maxdepth 3 -path 'target/public-api-*/bin/*'
}

# The POSIX format keeps fractions of a second in the times of files, which Cargo compares.
save_dependencies() {
    local partial=$CACHE_DIRECTORY/$$.partial
    rm -rf "$CACHE_DIRECTORY" &&
        mkdir -p "$CACHE_DIRECTORY" &&
        list_dependencies | tar --create --format=posix --file "$partial" --files-from - &&
        mv "$partial" "$(cache_file)"
}
