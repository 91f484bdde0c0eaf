//! Tests the packed chart.

use std::collections::BTreeSet;
use std::process::Command;

use authmesh_test_support::process::run;
use authmesh_test_support::tools::helm3;

use super::image::Layout;
use crate::chroot::file;

#[test]
fn chart_names_the_image_by_its_digest() {
    let mut template = Command::new(helm3());
    template
        .args(["template", "t", "--kube-version", "1.33"])
        .arg(file("-chart.tgz"));
    let values = [
        "image.repository=registry.example.com/authmesh",
        "issuers[0].url=https://login.example.com",
        "issuers[0].audience=orders-api",
    ];
    let rendered = run(template.args(values.iter().flat_map(|value| ["--set", value])));
    let digest = Layout::open().index()["digest"].as_str().unwrap().to_owned();
    let image = rendered
        .lines()
        .find(|line| line.contains("image:") && line.contains(&digest));
    assert!(
        image.is_some_and(|line| line.contains("registry.example.com/authmesh@")),
        "{digest} is not in {rendered}"
    );
}

#[test]
fn chart_has_the_files_that_helm_packs() {
    let list = |package: &std::path::Path| -> BTreeSet<String> {
        let listed = run(Command::new("tar").arg("-tzf").arg(package));
        listed
            .lines()
            .filter(|name| !name.ends_with('/'))
            .map(str::to_owned)
            .collect()
    };
    let scratch = tempfile::tempdir().unwrap();
    let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../../helm/authmesh");
    run(Command::new(helm3())
        .args(["package", chart, "--destination"])
        .arg(scratch.path()));
    let packed = std::fs::read_dir(scratch.path())
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    assert_eq!(list(&file("-chart.tgz")), list(&packed));
}
