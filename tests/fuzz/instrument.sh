#!/bin/sh
# Wraps rustc, and adds the coverage counters that libFuzzer needs. Build scripts are not linked to libFuzzer.
case "$*" in
*"--crate-name authmesh"* | *"tests/fuzz/targets/"*)
    exec "$@" --cfg=fuzzing -Cdebug-assertions -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
        -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
        -Cllvm-args=-sanitizer-coverage-trace-compares
    ;;
*) exec "$@" ;;
esac
