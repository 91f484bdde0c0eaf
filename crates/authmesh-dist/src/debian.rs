//! The Debian package: an `ar` archive of two compressed tar archives (deb(5)).

use crate::binary::Binary;
use crate::documents::Documents;
use crate::source::Source;
use crate::tree::{Tree, gzip};
use crate::{Result, read};

const CONFIG_PATH: &str = "etc/authmesh/authmesh.toml";

/// Builds the `.deb` file.
pub(crate) fn package(source: &Source, binary: &Binary, documents: &Documents) -> Result<Vec<u8>> {
    let files = installed_files(source, binary, documents)?;
    let mut control = Tree::default();
    let metadata = control_file(source, binary, files.total_bytes().div_ceil(1024));
    control.add_file("control", metadata.as_bytes());
    control.add_file("conffiles", format!("/{CONFIG_PATH}\n").as_bytes());
    control.add_executable("postinst", include_bytes!("../debian/postinst"));
    control.add_executable("prerm", include_bytes!("../debian/prerm"));
    control.add_executable("postrm", include_bytes!("../debian/postrm"));
    Ok(ar_archive(
        source.timestamp,
        &[
            ("debian-binary", b"2.0\n"),
            ("control.tar.gz", &control.tar_gz(source.timestamp)?),
            ("data.tar.gz", &files.tar_gz(source.timestamp)?),
        ],
    ))
}

fn installed_files(source: &Source, binary: &Binary, documents: &Documents) -> Result<Tree> {
    let mut files = Tree::default();
    files.add_executable("usr/bin/authmesh", &binary.bytes);
    files.add_file(CONFIG_PATH, include_bytes!("../debian/authmesh.toml"));
    files.add_file(
        "usr/lib/systemd/system/authmesh.service",
        include_bytes!("../debian/authmesh.service"),
    );
    for (name, page) in &documents.man_pages {
        files.add_file(&format!("usr/share/man/man1/{name}.gz"), &gzip(page)?);
    }
    for (name, text) in &documents.completions {
        let folder = match *name {
            "_authmesh" => "zsh/vendor-completions",
            "authmesh.fish" => "fish/vendor_completions.d",
            _ => "bash-completion/completions",
        };
        files.add_file(&format!("usr/share/{folder}/{name}"), text);
    }
    let doc_dir = "usr/share/doc/authmesh";
    files.add_file(&format!("{doc_dir}/authmesh.toml"), documents.settings.as_bytes());
    files.add_file(&format!("{doc_dir}/copyright"), documents.licenses.as_bytes());
    let changelog = gzip(&read(&source.root.join("CHANGELOG.md"))?)?;
    files.add_file(&format!("{doc_dir}/changelog.gz"), &changelog);
    Ok(files)
}

fn control_file(source: &Source, binary: &Binary, installed_kib: usize) -> String {
    format!(
        "\
Package: authmesh
Version: {}
Architecture: {}
Maintainer: authmesh contributors
Installed-Size: {installed_kib}
Depends: ca-certificates, passwd
Section: net
Priority: optional
Description: cluster-aware auth cache
 Answers a proxy's question whether a request may pass: verifies access tokens (JWT), answers repeated ones from
 memory, and revokes them on every node at once.
",
        source.version,
        binary.architecture.debian_name()
    )
}

/// Writes an `ar` archive. Names have at most 15 bytes.
fn ar_archive(timestamp: u64, members: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = b"!<arch>\n".to_vec();
    for (name, content) in members {
        // The name, modification time, owner, group, octal mode and size.
        let header = format!(
            "{name:<16}{timestamp:<12}{:<6}{:<6}{:<8}{:<10}`\n",
            0,
            0,
            100_644,
            content.len()
        );
        archive.extend_from_slice(header.as_bytes());
        archive.extend_from_slice(content);
        if content.len() % 2 == 1 {
            archive.push(b'\n');
        }
    }
    archive
}
