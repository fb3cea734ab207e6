name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 70
    steps:
      - uses: actions/checkout@v7
      # For the programs that `.ci/run` takes from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
      # The toolchain is the one in rust-toolchain.toml.
      - run: rustup target add aarch64-apple-darwin x86_64-pc-windows-msvc
      # As root, it installs what its steps need, and runs those that need namespaces. Git must
      # accept a checkout of another user.
      - run: sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" FAIL_ON_SKIP=1 .ci/run

  # The step `package` of `.ci/run` builds nothing, to save time.
  crates:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: scripts/release crates

  # The README's command. Tests that need Linux are ignored or left out.
  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: cargo test --locked

  # Only the client: the tests need a server.
  windows:
    runs-on: windows-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: cargo build --locked --package lockservice
      - run: cargo build --locked --package lockservice --features blocking,tls

  # Advisories change without a commit, so they are a warning, not a failure of the change.
  advisories:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2
        continue-on-error: true
        with:
          command: check advisories
