//! Documents that ship with the `authmesh` binary: man pages, completions, settings and licences.

use std::collections::BTreeMap;
use std::path::Path;

use fs_err as fs;

use crate::Result;
use crate::binary::{self, Binary};
use crate::source::{Package, Source};

#[derive(Debug)]
pub(crate) struct Documents {
    /// By file name.
    pub(crate) man_pages: BTreeMap<String, Vec<u8>>,
    /// By the file name that the shell expects.
    pub(crate) completions: BTreeMap<&'static str, Vec<u8>>,
    /// A configuration file that lists all settings with their defaults.
    pub(crate) settings: String,
    /// The licences of authmesh and of all crates in the binary.
    pub(crate) licenses: String,
}

impl Documents {
    /// Runs one of the binaries to generate the documents, and collects the licences.
    pub(crate) fn generate(source: &Source, binaries: &[Binary]) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        binary::run(binaries, &["man", &folder.path().to_string_lossy()])?;
        let mut man_pages = BTreeMap::new();
        for entry in fs::read_dir(folder.path())? {
            let entry = entry?;
            man_pages.insert(
                entry.file_name().to_string_lossy().into_owned(),
                fs::read(entry.path())?,
            );
        }
        let mut completions = BTreeMap::new();
        for (shell, name) in [("bash", "authmesh"), ("zsh", "_authmesh"), ("fish", "authmesh.fish")] {
            completions.insert(name, binary::run(binaries, &["completions", shell])?.into_bytes());
        }
        let target = binaries
            .first()
            .map(|binary| binary.architecture.target_triple())
            .unwrap_or_default();
        Ok(Self {
            man_pages,
            completions,
            settings: binary::run(binaries, &["config", "default"])?,
            licenses: licenses(source, &source.linked_packages(&target)?)?,
        })
    }
}

/// Lists the crates with the texts of their licences. A text that several crates have appears once.
fn licenses(source: &Source, packages: &[Package]) -> Result<String> {
    let mut text = format!(
        "authmesh is licensed under {}, at your choice.\n\n{}\n{}\n",
        source.license,
        fs::read_to_string(source.root.join("LICENSE-MIT"))?,
        fs::read_to_string(source.root.join("LICENSE-APACHE"))?
    );
    let mut crates_by_notice: BTreeMap<String, Vec<String>> = BTreeMap::new();
    text.push_str(
        "The program is linked to glibc (LGPL 2.1 or later, https://www.gnu.org/software/libc/). To link it to another\n\
         version, build it on a system that has that version. It also contains these crates:\n\n",
    );
    // The crates of this repository have no `source`.
    for package in packages.iter().filter(|package| package.source.is_some()) {
        let name = format!("{} {}", package.name, package.version);
        text.push_str(&format!(
            "  {name}: {}\n",
            package.license.as_deref().unwrap_or("see below")
        ));
        for notice in read_license_files(package.manifest_path.parent().unwrap_or(Path::new("")))? {
            crates_by_notice.entry(notice).or_default().push(name.clone());
        }
    }
    for (notice, crate_names) in crates_by_notice {
        text.push_str(&format!(
            "\n{}\n{}:\n\n{}\n",
            "-".repeat(72),
            crate_names.join(", "),
            notice.trim()
        ));
    }
    Ok(text)
}

fn read_license_files(folder: &Path) -> Result<Vec<String>> {
    let is_notice = |name: &str| {
        let name = name.to_ascii_uppercase();
        ["LICENSE", "LICENCE", "COPYING", "NOTICE", "COPYRIGHT"]
            .iter()
            .any(|start| name.starts_with(start))
    };
    let mut texts = Vec::new();
    for entry in fs::read_dir(folder)?.flatten() {
        if is_notice(&entry.file_name().to_string_lossy()) && entry.path().is_file() {
            texts.push(String::from_utf8_lossy(&fs::read(entry.path())?).into_owned());
        }
    }
    texts.sort();
    Ok(texts)
}
