# Builds and publishes a release. "Publishing" in RELEASING.md says what the registries must trust.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
  # A trial: it builds and checks, and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash # with pipefail

jobs:
  # The job `linux` runs the tests in Rust. These run as in `ci.yml`.
  clients:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      matrix:
        step: [python, node]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: rustup toolchain install
      - run: sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: >-
          sudo --preserve-env=CI,FAIL_ON_SKIP
          env "PATH=$PATH" "HOME=$HOME" .ci/run tools "$STEP"
        env:
          FAIL_ON_SKIP: 1
          STEP: ${{ matrix.step }}

  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag is the version
        if: github.event_name == 'push'
        run: |
          version=$(cargo pkgid --package lockservice-programs)
          test "v${version##*[#@]}" = "$GITHUB_REF_NAME"
      - name: Name the repository, which npm compares with the provenance
        working-directory: node
        run: npm pkg set "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
      - run: cargo test --locked
      - run: sudo apt-get update
      - run: sudo apt-get install -y buildah
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: rustup toolchain install && rustup component add llvm-tools
      - run: scripts/release
      # Debian's own image has the keys of its current release, which the runner may lack.
      - name: Check the artifacts
        run: |
          docker run --rm --privileged --volume "$PWD:/source:ro" debian:stable sh -ec '
            apt-get update
            apt-get install -y binutils iproute2 mmdebstrap mount unzip
            /source/scripts/check-release'
      - uses: actions/upload-artifact@v7
        with:
          name: dist-linux
          path: dist

  macos:
    runs-on: macos-15
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install the GNU programs that the scripts use
        run: |
          brew install bash coreutils gnu-tar grep
          for formula in coreutils gnu-tar grep; do
            echo "$(brew --prefix "$formula")/libexec/gnubin" >>"$GITHUB_PATH"
          done
          echo "$(brew --prefix bash)/bin" >>"$GITHUB_PATH"
      - run: rustup toolchain install && rustup component add llvm-tools
      - run: scripts/release wheels archives
      - name: Run the demo and the Python package
        run: |
          tar -xzf dist/lockservice-*-"$(rustc --print host-tuple)".tar.gz -C "$RUNNER_TEMP" \
            --strip-components=1
          "$RUNNER_TEMP/bin/lockd" demo
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install --no-index --find-links dist lockservice
          "$RUNNER_TEMP/venv/bin/python" -c "import lockservice"
      - uses: actions/upload-artifact@v7
        with:
          name: dist-macos
          path: dist

  # One job for each registry, so that one that fails can be run again alone.
  github:
    if: github.event_name == 'push'
    needs: [clients, linux, macos]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          cat dist-*/SHA256SUMS >SHA256SUMS && rm dist-*/SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag SHA256SUMS dist-*/* --notes \
            "See $GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md"

  # PyPI allows one pending publisher for a workflow and environment, so each project has its own
  # environment.
  pypi:
    if: github.event_name == 'push'
    needs: [clients, linux, macos]
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        include:
          - { project: lockservice, environment: release }
          - { project: lockservice_server, environment: release-server }
    environment: ${{ matrix.environment }}
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
      - name: Select the project's wheels and source distribution
        env:
          PROJECT: ${{ matrix.project }}
        run: |
          mkdir dist
          mv dist-*/"$PROJECT"-*.whl "dist-linux/$PROJECT-${GITHUB_REF_NAME#v}.tar.gz" dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          skip-existing: true

  crates:
    if: github.event_name == 'push'
    needs: [clients, linux, macos]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: rust-lang/crates-io-auth-action@v1
        id: auth
      # The job `linux` has built them. A second run skips what the first one has published.
      - run: |
          for crate in lockservice lockservice-programs; do
            cargo info --registry crates-io "$crate@${GITHUB_REF_NAME#v}" ||
              cargo publish --locked --no-verify --package "$crate"
          done
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.auth.outputs.token }}

  npm:
    if: github.event_name == 'push'
    needs: [clients, linux, macos]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Publish the package, unless this version was published by hand or by an earlier run
        run: |
          version=${GITHUB_REF_NAME#v}
          [[ $(npm view "lockservice@$version" version) == "$version" ]] ||
            npm publish "./dist-linux/lockservice-$version.tgz"

  image:
    if: github.event_name == 'push'
    needs: [clients, linux, macos]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v8
      - name: Push both architectures under one name
        env:
          TOKEN: ${{ github.token }}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          docker login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          for arch in amd64 arm64; do
            docker load --input dist-linux/lockservice-*-image-"$arch".tar.gz
            docker tag "lockservice:${GITHUB_REF_NAME#v}" "$image-$arch"
            docker push "$image-$arch"
          done
          docker buildx imagetools create --tag "$image" "$image"-{amd64,arm64}
