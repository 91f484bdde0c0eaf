//! Builds all release artifacts. `cargo xtask dist` runs it.
//!
//! | module | what it makes |
//! | --- | --- |
//! | [`binary`] | the static `authmesh` binary, unless a prebuilt one is given |
//! | [`documents`] | manual pages, shell completions and licence texts |
//! | [`debian`] | the Debian package |
//! | [`image`] | the container image |
//! | [`chart`] | the Helm chart, which names that image by its digest |
//! | [`clients`] | the packages for Node.js and Python |
//! | [`sbom`] | the list of all components |
//! | [`source`] | version, commit and dependencies, as git and cargo know them |
//! | [`tools`] | the programs that write the Debian package, the SBOM and the chart |
//! | [`tree`] | archives whose bytes depend on nothing but their content |
//!
//! Builds are reproducible: timestamps come from the commit, and owners and order are fixed.
#![forbid(unsafe_code)]

mod binary;
mod chart;
mod clients;
mod debian;
mod documents;
mod image;
mod sbom;
mod source;
mod tools;
mod tree;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use fs_err as fs;
use sha2::{Digest as _, Sha256};

use crate::binary::Binary;
use crate::clients::Packer;
use crate::documents::Documents;
use crate::source::Source;
use crate::tools::Tools;
use crate::tree::Tree;

const AFTER_HELP: &str = "\
Exit codes: 0 made; 1 failed.

Examples:
  cargo xtask dist
  cargo xtask dist --image registry.example.com/authmesh     an image and a chart for your own registry";

/// Make the program, a Debian package, a container image, the Helm chart, the packages for Node.js and Python, an SBOM
/// and checksums.
///
/// Needs Linux, a C compiler, git, npm, pip, and Helm 4 or micromamba, but no container engine. The same commit and
/// tools give the same bytes.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask dist", bin_name = "cargo xtask dist", after_help = AFTER_HELP)]
struct Options {
    /// Folder for the results [default: target/packages]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Name of the image in your registry, which the chart then uses [default: localhost/authmesh, and a chart that
    /// needs `--set image.repository=NAME`]
    #[arg(long, value_name = "NAME", value_parser = image::parse_name)]
    image: Option<String>,
    /// Fail unless this Git tag names the version of the crates, such as v0.1.0
    #[arg(long, value_name = "TAG")]
    tag: Option<String>,
    /// A static program to use instead of building one, or a folder to search for programs named `authmesh`. Can be
    /// repeated, with one program for each architecture; one of them must run on this machine
    #[arg(long, value_name = "PATH")]
    program: Vec<PathBuf>,
    /// Make only the packages for Node.js and Python, which need no build of the program
    #[arg(long, conflicts_with_all = ["image", "program"])]
    only_clients: bool,
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cargo xtask dist: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<()> {
    let source = Source::find()?;
    if let Some(tag) = &options.tag {
        source.check_tag(tag)?;
    }

    // A missing tool is reported before the long build.
    let packer = Packer::new(&source)?;

    let out = options.out.clone().unwrap_or(source.target_dir.join("packages"));
    if options.only_clients {
        let mut artifacts = Artifacts::new(&out)?;
        packer.add_packages(&mut artifacts)?;
        return artifacts.write_checksums();
    }

    let tools = Tools::install(&source)?;
    let binaries = if options.program.is_empty() {
        vec![binary::build(&source)?]
    } else {
        binary::read_all(&options.program)?
    };
    let documents = Documents::generate(&source, &binaries)?;

    let mut artifacts = Artifacts::new(&out)?;
    packer.add_packages(&mut artifacts)?;
    let version = &source.version;
    for binary in &binaries {
        let name = format!("authmesh-{version}-{}-linux", binary.architecture.rust_name());
        artifacts.add(
            &format!("{name}.tar.gz"),
            &archive(&name, binary, &documents)?.tar_gz(source.timestamp)?,
        )?;
        let package = debian::package(&tools.cargo_deb, &source, binary, &documents)?;
        artifacts.add(
            &format!("authmesh_{version}_{}.deb", binary.architecture.debian_name()),
            &package,
        )?;
        let sbom = sbom::generate(&tools.cargo_cyclonedx, &source, binary.architecture)?;
        artifacts.add(&format!("{name}.cdx.json"), sbom.as_bytes())?;
    }

    let image_name = options.image.as_deref();
    let image = image::build(
        &source,
        &binaries,
        &documents,
        image_name.unwrap_or(image::LOCAL_IMAGE_NAME),
    )?;
    artifacts.add(&format!("authmesh-{version}-image.tar"), &image.archive)?;

    let chart_archive = chart::package(&tools.helm, &source, image_name, &image.digest)?;
    artifacts.add(&format!("authmesh-{version}-chart.tgz"), &chart_archive)?;
    artifacts.write_checksums()
}

/// The content of the tarball: the binary with its documents, for systems that cannot use the Debian package.
fn archive(folder: &str, binary: &Binary, documents: &Documents) -> Result<Tree> {
    let mut tree = Tree::default();
    tree.add_executable(&format!("{folder}/authmesh"), &binary.bytes);
    for (name, page) in &documents.man_pages {
        tree.add_file(&format!("{folder}/man/{name}"), page);
    }
    for (name, text) in &documents.completions {
        tree.add_file(&format!("{folder}/completions/{name}"), text);
    }
    tree.add_file(&format!("{folder}/LICENSES.txt"), documents.licenses.as_bytes());
    Ok(tree)
}

/// Writes the files of a release into a folder.
struct Artifacts {
    folder: PathBuf,
    /// The name and the SHA-256 of each file.
    sums: Vec<(String, String)>,
}

impl Artifacts {
    /// Starts with an empty folder, so that no file of an earlier run remains.
    fn new(folder: &Path) -> Result<Self> {
        if folder.exists() {
            let is_empty = fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none());
            ensure!(
                is_empty || folder.join(CHECKSUM_FILE).exists(),
                "{} contains other files: choose a folder that is empty or missing",
                folder.display()
            );
            fs::remove_dir_all(folder)?;
        }
        // If this run is interrupted, this file tells the next run that it may empty the folder.
        write(&folder.join(CHECKSUM_FILE), b"")?;
        Ok(Self {
            folder: folder.to_owned(),
            sums: Vec::new(),
        })
    }

    fn add(&mut self, name: &str, bytes: &[u8]) -> Result<()> {
        write(&self.folder.join(name), bytes)?;
        self.sums.push((name.to_owned(), sha256(bytes)));
        Ok(())
    }

    fn write_checksums(mut self) -> Result<()> {
        self.sums.sort();
        let lines: String = self.sums.iter().map(|(name, sum)| format!("{sum}  {name}\n")).collect();
        write(&self.folder.join(CHECKSUM_FILE), lines.as_bytes())?;
        println!("{}:\n{lines}", self.folder.display());
        Ok(())
    }
}

const CHECKSUM_FILE: &str = "SHA256SUMS";

fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Also creates the file's folder.
fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    Ok(fs::write(path, bytes)?)
}

fn run_for_stdout(command: &mut Command) -> Result<String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let result = command.output().with_context(|| format!("could not start {name}"))?;
    let errors = String::from_utf8_lossy(&result.stderr);
    ensure!(result.status.success(), "{name} failed: {}\n{errors}", result.status);
    String::from_utf8(result.stdout).with_context(|| format!("the output of {name} is not text"))
}
