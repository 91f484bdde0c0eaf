# The checks that must pass before a change is merged.
name: ci
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
env:
  CARGO_INCREMENTAL: "0"
jobs:
  linux:
    strategy:
      # One run then shows everything that fails.
      fail-fast: false
      matrix:
        phase: [test, lint, integration]
    name: ${{ matrix.phase }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # A test installs the packages of an earlier commit.
          fetch-depth: 0
      - id: rust
        run: echo "version=$(rustc --version | cut -d ' ' -f 2)" >> "$GITHUB_OUTPUT"
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target/debug
            target/tools/go-cache
          key: ${{ runner.os }}-${{ matrix.phase }}-${{ steps.rust.outputs.version }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
      # Installing missing programs and creating network namespaces needs root. The runner's conda installs Helm and Traefik.
      - run: sudo -E env "PATH=$PATH:$CONDA/condabin" .ci/run ${{ matrix.phase }}
      # The cache is saved without root.
      - run: sudo chown -R "$(id -u)" target ~/.cargo

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          fetch-depth: 0
      - id: rust
        run: echo "version=$(rustc --version | cut -d ' ' -f 2)" >> "$GITHUB_OUTPUT"
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target/debug
          key: ${{ runner.os }}-${{ steps.rust.outputs.version }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
      - name: Start nodes, and revoke tokens through a package
        run: npm test -- test/cluster.test.mjs
        working-directory: clients/node
      # Tests that need Linux are ignored.
      - run: cargo xtask test
