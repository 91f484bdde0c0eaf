//! The software bill of materials, which cargo-cyclonedx writes.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use fs_err as fs;
use serde_json::{Value, json};

use crate::binary::Architecture;
use crate::source::Source;
use crate::{Result, run_for_stdout};

pub(crate) fn generate(cargo_cyclonedx: &Path, source: &Source, architecture: Architecture) -> Result<String> {
    let text = run_for_stdout(
        Command::new(cargo_cyclonedx)
            .args(["cyclonedx", "--format=json", "--spec-version=1.5", "--no-build-deps"])
            .args([
                "--override-filename=sbom.cdx",
                "--target",
                &architecture.target_triple(),
            ])
            .current_dir(&source.root)
            .env("SOURCE_DATE_EPOCH", source.timestamp.to_string()),
    )
    .and_then(|_| {
        Ok(fs::read_to_string(
            source.root.join("crates/authmesh-server/sbom.cdx.json"),
        )?)
    });
    // It writes a file beside the manifest of every member, and has no option to select one.
    for manifest in &source.manifests {
        let _ = fs::remove_file(manifest.with_file_name("sbom.cdx.json"));
    }

    // Cargo's package IDs contain the path of this checkout.
    let text = text?.replace(&format!("file://{}", source.root.display()), "file:///authmesh");
    let mut document: Value = serde_json::from_str(&text).context("cannot parse the output of cargo-cyclonedx")?;
    let components = document["components"].as_array_mut();
    let components = components.context("cargo-cyclonedx lists no components")?;
    components.extend([standard_library(source)?, glibc()?]);
    Ok(format!("{document:#}\n"))
}

/// The C library, which is linked into the static binary.
fn glibc() -> Result<Value> {
    let text = run_for_stdout(Command::new("getconf").arg("GNU_LIBC_VERSION"))?;
    let version = text
        .split_whitespace()
        .nth(1)
        .context("`getconf GNU_LIBC_VERSION` names no version")?;
    Ok(json!({
        "type": "library",
        "bom-ref": "glibc",
        "name": "glibc",
        "version": version,
        "cpe": format!("cpe:2.3:a:gnu:glibc:{version}:*:*:*:*:*:*:*"),
        "licenses": [{ "expression": "LGPL-2.1-or-later" }],
    }))
}

/// The standard library, which has the version of the compiler.
fn standard_library(source: &Source) -> Result<Value> {
    let text = run_for_stdout(Command::new("rustc").current_dir(&source.root).arg("--version"))?;
    Ok(json!({
        "type": "library",
        "bom-ref": "rust-std",
        "name": "rust-std",
        "version": text.split_whitespace().nth(1).unwrap_or_default(),
        "licenses": [{ "expression": "MIT OR Apache-2.0" }],
    }))
}
