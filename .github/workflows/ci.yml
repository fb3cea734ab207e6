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
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      # The Python package runs the interpreter's own tests of locks.
      - run: sudo apt-get update && sudo apt-get install -y libpython3-testsuite
      # The toolchain is the one in rust-toolchain.toml.
      - run: .ci/run

  # The README's command. Tests that need Linux are ignored or left out.
  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: cargo test --locked

  # Only the client: the tests need a server.
  windows:
    runs-on: windows-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - run: cargo build --locked --package lockservice
      - run: cargo build --locked --package lockservice --features blocking,tls

  # The step `deny` of `.ci/run`, which finds no `cargo-deny` here. Advisories change without a
  # commit, so they are a warning, not a failure of the change.
  dependencies:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check licenses bans sources
      - uses: EmbarkStudios/cargo-deny-action@v2
        continue-on-error: true
        with:
          command: check advisories
