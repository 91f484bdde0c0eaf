//! The Debian package, which cargo-deb builds from `package.metadata.deb` in this crate's `Cargo.toml`.

use std::path::Path;
use std::process::Command;

use fs_err as fs;

use crate::binary::Binary;
use crate::documents::Documents;
use crate::source::Source;
use crate::tree::gzip;
use crate::{Result, run_for_stdout, write};

/// Builds the `.deb` file.
pub(crate) fn package(cargo_deb: &Path, source: &Source, binary: &Binary, documents: &Documents) -> Result<Vec<u8>> {
    // cargo-deb reads the assets named `target/release/...` from here.
    let target_dir = tempfile::tempdir()?;
    let triple = binary.architecture.target_triple();
    let assets = target_dir.path().join(&triple).join("release");
    write(&assets.join("authmesh"), &binary.bytes)?;
    write(&assets.join("doc/authmesh.toml"), documents.settings.as_bytes())?;
    write(&assets.join("doc/copyright"), documents.licenses.as_bytes())?;
    let changelog = fs::read(source.root.join("CHANGELOG.md"))?;
    write(&assets.join("doc/changelog.gz"), &gzip(&changelog)?)?;
    for (name, page) in &documents.man_pages {
        write(&assets.join(format!("man/{name}.gz")), &gzip(page)?)?;
    }
    for (name, text) in &documents.completions {
        write(&assets.join("completions").join(name), text)?;
    }

    let package = target_dir.path().join("authmesh.deb");
    run_for_stdout(
        Command::new(cargo_deb)
            .args(["--package=authmesh-dist", "--no-build", "--no-strip", "--locked"])
            // The compressors in an unoptimized cargo-deb are slow.
            .args(["--compress-type=gz", "--compress-system"])
            .args(["--target", &triple, "--output"])
            .arg(&package)
            .current_dir(&source.root)
            .env("CARGO_TARGET_DIR", target_dir.path())
            .env("SOURCE_DATE_EPOCH", source.timestamp.to_string()),
    )?;
    Ok(fs::read(package)?)
}
