//! Empty on purpose: this package only selects features of dependencies. See its `Cargo.toml`.
