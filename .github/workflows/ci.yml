name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

# A new commit of a pull request cancels the jobs of the last one.
concurrency:
  group: ${{ github.workflow }}-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  # `.ci/run` has the only list of the steps.
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        shell: bash # with pipefail
        run: |
          steps=$(.ci/run --list | jq --raw-input --null-input --compact-output '[inputs]')
          echo "steps=$steps" >>"$GITHUB_OUTPUT"

  step:
    name: ${{ matrix.step }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
        exclude:
          - step: tools # every job begins with it
    steps:
      - uses: actions/checkout@v7
      # For the programs that `.ci/run` takes from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      # The toolchain is the one in rust-toolchain.toml.
      - run: rustup toolchain install
      - if: matrix.step == 'platforms'
        run: rustup target add aarch64-apple-darwin x86_64-pc-windows-msvc
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.step }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      # As root, it installs what its steps need, and runs those that need namespaces. Git must
      # accept a checkout of another user.
      - run: sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: >-
          sudo --preserve-env=CI,FAIL_ON_SKIP
          env "PATH=$PATH" "HOME=$HOME" .ci/run tools "$STEP"
        env:
          FAIL_ON_SKIP: 1
          STEP: ${{ matrix.step }}
      # The cache keeps only Cargo's files, so it would restore broken copies of installed tools.
      - name: Prepare the cache
        run: |
          sudo rm -rf target/{conda,haproxy,nginx,prometheus,public-api-*,pypi,python/venv}
          sudo chown --recursive "$USER" . ~/.cargo

  # The one status for a branch rule to require. A job that is skipped would count as passed.
  check:
    if: always()
    needs: step
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - run: test "$RESULT" = success
        env:
          RESULT: ${{ needs.step.result }}

  # The step `package` of `.ci/run` builds nothing, to save time.
  crates:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: scripts/release crates

  # The README's command. Tests that need Linux are ignored or left out.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo test --locked

  # Only the client: the tests need a server.
  windows:
    runs-on: windows-2025
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: cargo build --locked --package lockservice
      - run: cargo build --locked --package lockservice --features blocking,tls

  # Advisories change without a commit, so they are a warning, not a failure of the change.
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2
        continue-on-error: true
        with:
          command: check advisories
