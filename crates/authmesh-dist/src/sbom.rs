//! The software bill of materials, as CycloneDX 1.5.

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::{Value, json};

use crate::binary::Architecture;
use crate::source::{Package, Source};
use crate::{Error, Result, read_text, run_for_stdout};

pub(crate) fn generate(source: &Source, architecture: Architecture) -> Result<String> {
    let graph = source.dependency_graph(&architecture.target_triple())?;
    let checksums = checksums(&read_text(&source.root.join("Cargo.lock"))?);
    let mut components = vec![standard_library(source)?, glibc()?];
    let mut dependencies = Vec::new();
    let mut binary = Value::Null;
    for (package, dependency_ids) in graph.linked_packages()?.into_values() {
        let component = component(package, &checksums);
        dependencies.push(json!({ "ref": package.id, "dependsOn": dependency_ids }));
        if package.name == "authmesh-server" {
            binary = component;
        } else {
            components.push(component);
        }
    }
    let document = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "timestamp": source.rfc3339_timestamp()?, "component": binary },
        "components": components,
        "dependencies": dependencies,
    });
    // Cargo's package IDs contain the path of this checkout.
    let root = format!("path+file://{}", source.root.display());
    let text = format!("{document:#}\n").replace(&root, "path+file:///authmesh");
    Ok(text)
}

fn component(package: &Package, checksums: &BTreeMap<(String, String), String>) -> Value {
    let kind = if package.name == "authmesh-server" {
        "application"
    } else {
        "library"
    };
    let mut component = json!({
        "type": kind,
        "bom-ref": package.id,
        "name": package.name,
        "version": package.version,
    });
    // Our own crates get no package URL: it would refer to crates.io, where their names may belong to another project.
    if package.source.is_some() {
        component["purl"] = json!(format!("pkg:cargo/{}@{}", package.name, package.version));
    }
    if let Some(description) = &package.description {
        component["description"] = json!(description.trim());
    }
    if let Some(license) = &package.license {
        // Older crates separate their licences by a slash, which SPDX does not know.
        component["licenses"] = json!([{ "expression": license.replace('/', " OR ") }]);
    }
    if let Some(repository) = &package.repository {
        component["externalReferences"] = json!([{ "type": "vcs", "url": repository }]);
    }
    if let Some(checksum) = checksums.get(&(package.name.clone(), package.version.clone())) {
        component["hashes"] = json!([{ "alg": "SHA-256", "content": checksum }]);
    }
    component
}

/// The C library, which is linked into the static binary.
fn glibc() -> Result<Value> {
    let text = run_for_stdout(Command::new("getconf").arg("GNU_LIBC_VERSION"))?;
    let version = text
        .split_whitespace()
        .nth(1)
        .ok_or_else(|| Error("`getconf GNU_LIBC_VERSION` names no version".into()))?;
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

/// The checksums in `Cargo.lock`, by the name and version of the crate.
fn checksums(lock: &str) -> BTreeMap<(String, String), String> {
    let value = |entry: &str, key: &str| {
        let line = entry
            .lines()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix(" = \""));
        line.map(|value| value.trim_end_matches('"').to_owned())
    };
    lock.split("[[package]]")
        .filter_map(|entry| {
            Some((
                (value(entry, "name")?, value(entry, "version")?),
                value(entry, "checksum")?,
            ))
        })
        .collect()
}
