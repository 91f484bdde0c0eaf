//! Builds the static `authmesh` binary, or reads a prebuilt one.
//!
//! A static binary needs no base image, which would give an intruder tools and need its own updates. It uses glibc,
//! because musl's allocator takes a lock on every call, and because we develop and benchmark with glibc. The linker
//! warns about `getaddrinfo`, but glibc has the `files` and `dns` resolvers built in since version 2.34.

use std::env;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, anyhow, bail, ensure};
use fs_err as fs;
use walkdir::WalkDir;

use crate::source::{Source, cargo};
use crate::{Result, run_for_stdout};

#[derive(Debug)]
pub(crate) struct Binary {
    pub(crate) architecture: Architecture,
    pub(crate) path: PathBuf,
    pub(crate) bytes: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Architecture {
    X86_64,
    Aarch64,
}

impl Architecture {
    pub(crate) fn rust_name(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64",
            Self::Aarch64 => "aarch64",
        }
    }

    pub(crate) fn debian_name(self) -> &'static str {
        match self {
            Self::X86_64 => "amd64",
            Self::Aarch64 => "arm64",
        }
    }

    pub(crate) fn target_triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.rust_name())
    }
}

/// Builds the binary for this machine from a checkout, linked statically to glibc.
pub(crate) fn build(source: &Source) -> Result<Binary> {
    let host = match (env::consts::OS, env::consts::ARCH) {
        ("linux", "x86_64") => Architecture::X86_64,
        ("linux", "aarch64") => Architecture::Aarch64,
        (os, arch) => bail!("releases are made on Linux on x86_64 or aarch64, but this is {os} on {arch}"),
    };

    // With an explicit target, cargo does not pass the flags to build scripts, which must be linked dynamically.
    let target = host.target_triple();
    let mut flags = vec!["-Ctarget-feature=+crt-static".to_owned()];
    let mut c_flags = Vec::new();
    // Panics and C libraries embed source paths. Remap them, so that the binary does not depend on the checkout's path.
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| env::home_dir().map(|home| home.join(".cargo")));
    for (path, name) in [(home, "/cargo"), (Some(source.root.clone()), "/authmesh")] {
        if let Some(path) = path {
            flags.push(format!("--remap-path-prefix={}={name}", path.display()));
            // Spaces separate the flags in CFLAGS, so a path with a space cannot be passed.
            if !path.to_string_lossy().contains(char::is_whitespace) {
                c_flags.push(format!("-ffile-prefix-map={}={name}", path.display()));
            }
        }
    }

    let mut build = cargo();
    build
        .current_dir(&source.root)
        .args([
            "build",
            "--locked",
            "--profile",
            "dist",
            "--package",
            "authmesh-server",
            "--bin",
            "authmesh",
        ])
        .args(["--target", &target])
        .env_remove("RUSTFLAGS")
        .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\u{1f}"))
        .env("CFLAGS", c_flags.join(" "))
        // C compilers use it as the build time, which some sources embed.
        .env("SOURCE_DATE_EPOCH", source.timestamp.to_string())
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_PROFILE_DIST_STRIP", "symbols")
        .stdin(Stdio::null());

    println!("building the program, which takes some minutes");
    let status = build.status().context("could not start cargo")?;
    ensure!(status.success(), "the build failed: {status}");
    open(&source.target_dir.join(target).join("dist/authmesh"))
}

/// Reads prebuilt binaries, at most one for each architecture.
pub(crate) fn read_all(paths: &[PathBuf]) -> Result<Vec<Binary>> {
    let mut files = Vec::new();
    for path in paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let found = find_binaries(path)?;
        ensure!(!found.is_empty(), "{} contains no file named authmesh", path.display());
        files.extend(found);
    }
    let mut binaries: Vec<Binary> = Vec::new();
    for path in &files {
        let binary = open(path)?;
        if let Some(duplicate) = binaries.iter().find(|p| p.architecture == binary.architecture) {
            bail!(
                "{} and {} are for the same architecture",
                duplicate.path.display(),
                path.display()
            );
        }
        binaries.push(binary);
    }
    binaries.sort_by_key(|binary| binary.architecture.debian_name());
    Ok(binaries)
}

/// Finds the binaries at any depth of a folder. Makes them executable, because a downloaded file loses that permission.
fn find_binaries(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in WalkDir::new(folder) {
        let entry = entry?;
        if !entry.file_type().is_dir() && entry.file_name() == "authmesh" {
            fs::set_permissions(entry.path(), Permissions::from_mode(0o755))?;
            found.push(entry.into_path());
        }
    }
    Ok(found)
}

fn open(path: &Path) -> Result<Binary> {
    let bytes = fs::read(path)?;
    let architecture = elf_architecture(&bytes).map_err(|reason| anyhow!("{} {reason}", path.display()))?;
    Ok(Binary {
        architecture,
        path: path.to_owned(),
        bytes,
    })
}

/// Runs whichever of the binaries is for this machine.
pub(crate) fn run(binaries: &[Binary], arguments: &[&str]) -> Result<String> {
    let native_binary = binaries
        .iter()
        .find(|binary| binary.architecture.rust_name() == env::consts::ARCH)
        .context("one of the programs must run on this machine, to make the manual pages")?;
    run_for_stdout(Command::new(&native_binary.path).args(arguments).env_clear())
}

/// Reads the architecture of an ELF file, and checks that it is linked statically. The error is a phrase such as
/// "is not static", which the caller appends to the file's path.
fn elf_architecture(elf: &[u8]) -> Result<Architecture, &'static str> {
    const NOT_ELF: &str = "is not a program for 64-bit Linux";
    // The type of the program header that names a dynamic loader.
    const PT_INTERP: u64 = 3;
    let read_uint = |offset: usize, length: usize| -> Option<u64> {
        let bytes = elf.get(offset..offset.checked_add(length)?)?;
        Some(bytes.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    };
    // The magic number, 64 bits, little-endian.
    if !elf.starts_with(b"\x7fELF\x02\x01") {
        return Err(NOT_ELF);
    }
    // The offsets are those of `e_machine`, `e_phoff`, `e_phentsize` and `e_phnum` in elf(5).
    let architecture = match read_uint(18, 2) {
        Some(62) => Architecture::X86_64,
        Some(183) => Architecture::Aarch64,
        _ => return Err("is for another architecture than x86_64 and aarch64"),
    };
    let header_field = |offset, length| {
        read_uint(offset, length)
            .and_then(|value| usize::try_from(value).ok())
            .ok_or(NOT_ELF)
    };
    let table_offset = header_field(32, 8)?;
    let entry_size = header_field(54, 2)?;
    let count = header_field(56, 2)?;
    for index in 0..count {
        let offset = table_offset.checked_add(index * entry_size).ok_or(NOT_ELF)?;
        if read_uint(offset, 4).ok_or(NOT_ELF)? == PT_INTERP {
            return Err("is not static: build it with `-C target-feature=+crt-static`, or let this command build it");
        }
    }
    Ok(architecture)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the files that the release workflow downloads, and returns their folder. `upload-artifact` keeps the
    /// part of a path from its first wildcard on, and `download-artifact` adds a folder for each artifact.
    fn download_as_in_the_workflow() -> tempfile::TempDir {
        let workflow = include_str!("../../../.github/workflows/release.yml");
        assert!(workflow.contains("path: ${{ runner.temp }}/programs\n"));
        assert!(workflow.contains("--program \"$RUNNER_TEMP/programs\""));
        let uploaded = workflow.lines().find_map(|line| line.split_once("path: target/*"));
        let folder = tempfile::tempdir().unwrap();
        for (name, machine) in [("x86_64", 62), ("aarch64", 183)] {
            let path = folder
                .path()
                .join(format!("program-{name}/{name}{}", uploaded.unwrap().1));
            let mut header = b"\x7fELF\x02\x01".to_vec();
            header.resize(64, 0);
            header[18] = machine;
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, header).unwrap();
        }
        folder
    }

    #[test]
    fn the_release_workflow_finds_its_binaries() {
        let downloads = download_as_in_the_workflow();
        let binaries = read_all(&[downloads.path().to_owned()]).unwrap();
        let architectures: Vec<_> = binaries.iter().map(|binary| binary.architecture).collect();
        assert_eq!(architectures, [Architecture::X86_64, Architecture::Aarch64]);
        for binary in binaries {
            assert_ne!(fs::metadata(binary.path).unwrap().permissions().mode() & 0o100, 0);
        }
    }

    #[test]
    fn a_folder_without_binaries_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let error = read_all(&[folder.path().to_owned()]).unwrap_err().to_string();
        assert!(error.contains("contains no file named authmesh"), "{error}");
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "this test needs Linux for an ELF binary")]
    fn dynamically_linked_binaries_are_rejected() {
        let own = std::fs::read(std::env::current_exe().unwrap_or_default()).unwrap_or_default();
        assert!(elf_architecture(&own).is_err_and(|reason| reason.starts_with("is not static")));
        assert!(elf_architecture(b"#!/bin/sh\n").is_err());
        assert!(elf_architecture(own.get(..100).unwrap_or_default()).is_err());
    }
}
