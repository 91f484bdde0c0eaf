//! The examples of the last release, and every public path of the first version. They only have to compile.
//!
//! Change nothing here to make it compile: it stands for programs that authmesh's authors cannot change.
#![allow(warnings, clippy::all)]

// The name under which the examples import what they share.
extern crate self as authmesh_examples;

// `build.rs` takes the examples from Git.
include!(concat!(env!("OUT_DIR"), "/examples.rs"));

mod fields;
mod paths;

#[test]
fn the_examples_of_the_last_release_compile() {
    if COMPILED_EXAMPLES == 0 {
        authmesh_test_support::tools::missing_input("this clone does not have the commit of the last release");
    }
}
