//! The packages for Node.js and Python: an npm tarball and a wheel.
//!
//! Both contain only source files, so a release needs neither npm nor Python. A test compares them with what `npm pack`
//! and `pip wheel` build from the same folders.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use crate::source::Source;
use crate::tree::Tree;
use crate::{Artifacts, Error, Result, read, read_text};

const CLIENTS_DIR: &str = "clients";
const WHEEL_TAG: &str = "py3-none-any";

/// File contents by path.
type Files = BTreeMap<String, Vec<u8>>;

/// The fields of `package.json` that decide what the tarball contains.
#[derive(Deserialize)]
struct NpmManifest {
    version: String,
    files: Vec<String>,
}

#[derive(Deserialize)]
struct PyProject {
    project: PythonManifest,
}

/// The table `project` of `pyproject.toml`. An unknown key is an error, because the wheel would lack it.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct PythonManifest {
    name: String,
    version: String,
    description: String,
    readme: String,
    requires_python: String,
    license: String,
    license_files: Vec<String>,
    keywords: Vec<String>,
    classifiers: Vec<String>,
}

pub(crate) fn add(source: &Source, artifacts: &mut Artifacts) -> Result<()> {
    let folder = source.root.join(CLIENTS_DIR);
    let (name, tarball) = npm_tarball(&folder.join("node"), source.timestamp)?;
    artifacts.add(&name, &tarball)?;
    let (name, wheel) = wheel(&folder.join("python"))?;
    artifacts.add(&name, &wheel)
}

/// The file name and the content of the npm tarball.
fn npm_tarball(folder: &Path, timestamp: u64) -> Result<(String, Vec<u8>)> {
    let manifest: NpmManifest = serde_json::from_str(&read_text(&folder.join("package.json"))?)
        .map_err(|error| Error(format!("could not parse package.json: {error}")))?;
    let mut files = Files::new();
    let listed = manifest.files.iter().map(String::as_str);
    for name in listed.chain(["package.json", "README.md"]) {
        collect(&folder.join(name), &format!("package/{name}"), &mut files)?;
    }
    let mut tree = Tree::default();
    for (name, content) in &files {
        tree.add_file(name, content);
    }
    let file_name = format!("authmesh-{}-node.tgz", manifest.version);
    Ok((file_name, tree.tar_gz(timestamp)?))
}

/// The file name and the content of the wheel, as the binary distribution format of Python specifies them.
fn wheel(folder: &Path) -> Result<(String, Vec<u8>)> {
    let PyProject { project } = toml::from_str(&read_text(&folder.join("pyproject.toml"))?)
        .map_err(|error| Error(format!("could not parse pyproject.toml: {error}")))?;
    let release = format!("{}-{}", project.name, project.version);
    let info_dir = format!("{release}.dist-info");
    let mut files = Files::new();
    collect(&folder.join(&project.name), &project.name, &mut files)?;
    for name in &project.license_files {
        collect(&folder.join(name), &format!("{info_dir}/licenses/{name}"), &mut files)?;
    }
    let readme = read_text(&folder.join(&project.readme))?;
    files.insert(format!("{info_dir}/METADATA"), metadata(&project, &readme).into_bytes());
    let wheel_info = format!("Wheel-Version: 1.0\nGenerator: authmesh-dist\nRoot-Is-Purelib: true\nTag: {WHEEL_TAG}\n");
    files.insert(format!("{info_dir}/WHEEL"), wheel_info.into_bytes());
    let mut record = String::new();
    for (name, content) in &files {
        let hash = URL_SAFE_NO_PAD.encode(Sha256::digest(content));
        record.push_str(&format!("{name},sha256={hash},{}\n", content.len()));
    }
    record.push_str(&format!("{info_dir}/RECORD,,\n"));
    files.insert(format!("{info_dir}/RECORD"), record.into_bytes());
    let archive = zip(&files).map_err(|_| Error("the wheel is too large for a ZIP archive".into()))?;
    Ok((format!("{release}-{WHEEL_TAG}.whl"), archive))
}

/// The core metadata of a Python distribution, version 2.4.
fn metadata(project: &PythonManifest, readme: &str) -> String {
    let keywords = project.keywords.join(",");
    let mut fields = vec![
        ("Metadata-Version", "2.4"),
        ("Name", project.name.as_str()),
        ("Version", project.version.as_str()),
        ("Summary", project.description.as_str()),
        ("License-Expression", project.license.as_str()),
        ("Keywords", keywords.as_str()),
        ("Requires-Python", project.requires_python.as_str()),
        ("Description-Content-Type", "text/markdown"),
    ];
    fields.extend(project.license_files.iter().map(|name| ("License-File", name.as_str())));
    fields.extend(project.classifiers.iter().map(|name| ("Classifier", name.as_str())));
    let header: String = fields
        .iter()
        .map(|(name, value)| format!("{name}: {value}\n"))
        .collect();
    format!("{header}\n{readme}")
}

/// Adds a file to `files` under `name`, or all files below a folder except for hidden files and Python's bytecode.
fn collect(path: &Path, name: &str, files: &mut Files) -> Result<()> {
    if !path.is_dir() {
        files.insert(name.to_owned(), read(path)?);
        return Ok(());
    }
    let read_error = |error| Error(format!("could not read {}: {error}", path.display()));
    for entry in fs::read_dir(path).map_err(read_error)? {
        let entry = entry.map_err(read_error)?;
        let file_name = entry.file_name().to_string_lossy().into_owned();
        if file_name != "__pycache__" && !file_name.starts_with('.') {
            collect(&entry.path(), &format!("{name}/{file_name}"), files)?;
        }
    }
    Ok(())
}

/// A ZIP archive without compression (PKWARE's APPNOTE.TXT, section 4.3). Every file has the date 1980-01-01.
fn zip(files: &Files) -> std::result::Result<Vec<u8>, std::num::TryFromIntError> {
    const ZIP_VERSION: u16 = 20;
    const MADE_ON_UNIX: u16 = 3 << 8;
    const UTF8_NAMES: u16 = 1 << 11;
    const DOS_DATE: u16 = (1 << 5) | 1;
    const REGULAR_FILE: u32 = 0o100_644 << 16;
    let mut archive = Vec::<u8>::new();
    let mut directory = Vec::<u8>::new();
    for (name, content) in files {
        let mut crc = flate2::Crc::new();
        crc.update(content);
        let size = u32::try_from(content.len())?;
        let offset = u32::try_from(archive.len())?;
        // Both headers have these fields. The zeros are the compression method, the time and the extra field's length.
        let fields = [
            [ZIP_VERSION, UTF8_NAMES, 0, 0, DOS_DATE].map(u16::to_le_bytes).concat(),
            [crc.sum(), size, size].map(u32::to_le_bytes).concat(),
            [u16::try_from(name.len())?, 0].map(u16::to_le_bytes).concat(),
        ]
        .concat();
        archive.extend(b"PK\x03\x04");
        archive.extend(&fields);
        archive.extend(name.as_bytes());
        archive.extend(content);

        directory.extend(b"PK\x01\x02");
        directory.extend((MADE_ON_UNIX | ZIP_VERSION).to_le_bytes());
        directory.extend(&fields);
        // The comment's length, the disk and the internal attributes.
        directory.extend([0_u8; 6]);
        directory.extend([REGULAR_FILE, offset].map(u32::to_le_bytes).concat());
        directory.extend(name.as_bytes());
    }
    let count = u16::try_from(files.len())?;
    let size = u32::try_from(directory.len())?;
    let offset = u32::try_from(archive.len())?;
    archive.extend(directory);
    archive.extend(b"PK\x05\x06");
    archive.extend([0, 0, count, count].map(u16::to_le_bytes).concat());
    archive.extend([size, offset].map(u32::to_le_bytes).concat());
    // The comment's length.
    archive.extend([0_u8; 2]);
    Ok(archive)
}
