# Everything that must pass before a release. It also runs each night, so that a release finds no surprise.
name: release-check
on:
  schedule:
    - cron: "0 1 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
env:
  CARGO_INCREMENTAL: "0"
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The tests of upgrades need earlier commits.
          fetch-depth: 0
      # Installing missing programs and creating network namespaces needs root.
      - run: sudo -E env "PATH=$PATH:$CONDA/condabin" .ci/run
      - run: sudo -E env "PATH=$PATH:$CONDA/condabin" cargo xtask release-check
