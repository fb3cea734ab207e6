name: Newest dependencies

# A release of Tokio can break users without a commit here. CI pins its linters and test packages,
# so this also shows when their pins need work.
on:
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  shapes:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - run: scripts/check-newest-tokio

  tools:
    name: ${{ matrix.step }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        step: [scripts, spelling, deny, fencing, openapi, python, node]
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: rustup toolchain install
      - if: matrix.step == 'node'
        run: npm --prefix node update --ignore-scripts
      - run: sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: >-
          sudo --preserve-env=CI,FAIL_ON_SKIP,CONDA_PINS,PYTHON_PINS
          env "PATH=$PATH" "HOME=$HOME" .ci/run tools "$STEP"
        env:
          FAIL_ON_SKIP: 1
          CONDA_PINS: /dev/null
          PYTHON_PINS: /dev/null
          STEP: ${{ matrix.step }}
