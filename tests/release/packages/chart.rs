//! Tests the packed chart.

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
