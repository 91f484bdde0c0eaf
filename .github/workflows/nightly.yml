# Checks that take hours and need an idle machine. The checks before a merge are in `.ci/run`.
name: soak
on:
  schedule:
    - cron: "0 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  CARGO_INCREMENTAL: "0"
jobs:
  soak:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests of upgrades need earlier commits.
          fetch-depth: 0
      # Installing missing programs and creating network namespaces needs root.
      - run: sudo -E env "PATH=$PATH:$CONDA/condabin" cargo xtask soak
