#!/bin/sh
# Stands in for a C compiler and archiver, and only creates their output files. `cargo check` links nothing.
previous=
for argument; do
    case $argument in
    -Fo?*) : >"${argument#-Fo}" ;;
    -out:*) : >"${argument#-out:}" ;;
    *.a) : >"$argument" ;;
    *) if [ "$previous" = -o ]; then : >"$argument"; fi ;;
    esac
    previous=$argument
done
