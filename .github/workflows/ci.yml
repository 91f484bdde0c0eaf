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
jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # A test installs the packages of an earlier commit.
          fetch-depth: 0
      # Installing missing programs and creating network namespaces needs root. The runner's conda installs Helm and Traefik.
      - run: sudo -E env "PATH=$PATH:$CONDA/condabin" .ci/run
