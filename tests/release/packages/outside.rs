//! Uses the crates as programs outside of this repository do.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::block;
use authmesh_test_support::process::run;
use authmesh_test_support::repository::root;
use authmesh_test_support::tools::target_dir;

/// Cargo with a build directory that all projects of these tests share.
fn cargo(folder: &Path) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .current_dir(folder)
        .env("CARGO_TARGET_DIR", target_dir().join("outside"));
    cargo
}

/// Returns an empty folder for a clone and a project. Its path is always the same, because cargo keeps a build for
/// each.
fn folder(name: &str) -> PathBuf {
    let folder = target_dir().join("tmp/outside").join(name);
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder).unwrap();
    folder
}

/// Creates a project of a page's dependencies and program. The pages say that it lies beside the clone `authmesh`.
fn project(folder: &Path, name: &str, page: &str, more: &str) -> PathBuf {
    let project = folder.join(name);
    // The folder may be in the workspace of this repository.
    let package = format!("[workspace]\n[package]\nname = \"{name}\"\nversion = \"0.0.0\"\nedition = \"2024\"\n\n");
    std::fs::create_dir_all(project.join("src")).unwrap();
    std::fs::write(project.join("src/main.rs"), block(page, "#[tokio::main]").text).unwrap();
    let dependencies = block(page, "[dependencies]").text;
    std::fs::write(project.join("Cargo.toml"), package + &dependencies + more).unwrap();
    project
}

/// What the README says that its example prints.
const PRINTED: &str = "accepted: alice\nrejected: ";

#[test]
fn readme_example_runs_beside_a_clone() {
    let folder = folder("readme");
    let clone = folder.join("authmesh");
    run(Command::new("git").args(["clone", "--quiet"]).arg(root()).arg(&clone));
    let project = project(&folder, "orders", "README.md", "");
    let printed = run(cargo(&project).args(["run", "--quiet"]));
    assert!(printed.starts_with(PRINTED), "{printed}");
}

#[test]
fn readme_example_runs_with_packages_alone() {
    let packages = tempfile::tempdir().unwrap();
    let list = ["metadata", "--no-deps", "--format-version", "1"];
    let listed: serde_json::Value = serde_json::from_str(&run(cargo(&root()).args(list))).unwrap();
    // `publish = false` is an empty list of registries.
    let published: Vec<&str> = listed["packages"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|package| package["publish"].is_null())
        .map(|package| package["name"].as_str().unwrap())
        .collect();
    assert!(published.contains(&"authmesh"));
    assert!(published.contains(&"authmesh-server"));
    // The packages contain what is committed or would be.
    let mut package = cargo(&root());
    package
        .args(["package", "--no-verify", "--allow-dirty", "--target-dir"])
        .arg(packages.path());
    run(package.args(published.iter().flat_map(|name| ["--package", name])));
    let folder = packages.path().join("package");
    let mut patch = "\n[patch.crates-io]\n".to_owned();
    let outside = tempfile::tempdir().unwrap();
    let crates = outside.path().join("authmesh/crates");
    std::fs::create_dir_all(&crates).unwrap();
    for name in &published {
        let folder = unpack(&folder, name);
        let manifest = std::fs::read_to_string(folder.join("Cargo.toml")).unwrap();
        for key in ["description", "readme", "keywords", "license"] {
            assert!(manifest.contains(&format!("\n{key} = ")), "{name} has no {key}");
        }
        if *name == "authmesh" {
            // The project depends on this one by its path in the clone.
            std::fs::rename(folder, crates.join(name)).unwrap();
        } else {
            patch.push_str(&format!("{name} = {{ path = {folder:?} }}\n"));
        }
    }
    let project = project(outside.path(), "orders", "README.md", &patch);
    let printed = run(cargo(&project).args(["run", "--quiet"]));
    assert!(printed.starts_with(PRINTED), "{printed}");
}

/// `rust_services` runs the programs, in a project with more dependencies.
#[test]
fn guide_names_all_dependencies() {
    let folder = folder("guide");
    symlink(root(), folder.join("authmesh")).unwrap();
    let project = folder.join("guide");
    std::fs::create_dir_all(project.join("src")).unwrap();
    let package = "[workspace]\n[package]\nname = \"guide\"\nversion = \"0.0.0\"\nedition = \"2024\"\n";
    std::fs::write(project.join("Cargo.toml"), package).unwrap();
    std::fs::write(
        project.join("src/main.rs"),
        block("docs/rust/sdk.md", "fn sign_out").text,
    )
    .unwrap();
    for line in block("docs/rust/sdk.md", "cargo add").text.lines() {
        run(cargo(&project).args(line.split(' ').skip(1)));
    }
    run(cargo(&project).args(["check", "--quiet"]));
}

/// `cargo xtask test` runs the tests that need only libraries of the workspace.
#[test]
fn services_work_with_other_cryptography_and_newest_libraries() {
    let folder = folder("services");
    symlink(root(), folder.join("authmesh")).unwrap();
    let project = folder.join("services");
    run(Command::new("cp")
        .arg("-R")
        .arg(root().join("tests/e2e/fixtures/services"))
        .arg(&project));
    let parts = ["Cargo.toml", "other-libraries.toml"].map(|file| std::fs::read_to_string(project.join(file)).unwrap());
    let manifest = parts.concat().replace("../../../../", "../authmesh/") + "[workspace]\n";
    std::fs::write(project.join("Cargo.toml"), manifest).unwrap();
    let printed = run(cargo(&project).args(["test", "--features=other-libraries", "--test=services"]));
    for test in ["cryptography::", "with_tower_http_07"] {
        assert!(printed.contains(test), "{printed}");
    }
}

#[tokio::test]
async fn go_middleware_of_the_manual_checks_each_request() {
    authmesh_test_support::tools::require("go");
    let folder = folder("go");
    let code = authmesh_test_support::repository::read("docs/snippets/middleware.go");
    std::fs::write(folder.join("main.go"), code).unwrap();
    // Only the standard library is needed, so nothing is downloaded.
    let mut go = Command::new("go");
    go.args(["build", "-o", "service", "main.go"]).current_dir(&folder);
    run(go
        .env("GOCACHE", target_dir().join("outside/go"))
        .env("GOPROXY", "off")
        .env("GOFLAGS", "-mod=mod"));
    let printed = Reader::new("go_middleware_of_the_manual_checks_each_request")
        .run("provider")
        .run("export AUTHMESH_ISSUERS_0_URL=https://login.example.com AUTHMESH_ISSUERS_0_AUDIENCE=orders-api")
        .run("server authmesh 8400 <<< 'exec authmesh serve'")
        .run(&format!(
            "server service 3000 <<< 'exec {}'",
            folder.join("service").display()
        ))
        .run(
            "ask() { curl -s -w ' %{http_code}\\n' -H 'X-Auth-Subject: mallory' \"$@\" http://127.0.0.1:3000/orders; }",
        )
        .run("ask -H \"Authorization: Bearer $(token)\"; ask; stop authmesh; ask -H \"Authorization: Bearer $(token)\"")
        .printed()
        .await;
    assert_eq!(
        printed,
        "orders of alice\n 200\nUnauthorized\n 401\nthe token could not be checked\n 503\n"
    );
}

/// Unpacks the only package with this name, and returns its folder.
fn unpack(folder: &Path, name: &str) -> PathBuf {
    let version = env!("CARGO_PKG_VERSION");
    let package = folder.join(format!("{name}-{version}.crate"));
    run(Command::new("tar").arg("-xzf").arg(package).arg("-C").arg(folder));
    folder.join(format!("{name}-{version}"))
}
