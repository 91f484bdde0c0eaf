//! Lints the sources of the packages, and checks what a release makes of them.

use std::fs;
use std::path::Path;

use authmesh_test_support::packages::{NPM_TARBALL, WHEEL};
use authmesh_test_support::process::{command, run};
use authmesh_test_support::repository::root;
use authmesh_test_support::tools;

use super::{Packages, examples, source};

#[test]
fn the_package_for_node_and_its_examples_are_typed_and_free_of_lint() {
    let packages = Packages::install();
    let node = source("node");
    let tool = |name: &str| command(packages.node_modules().join(".bin").join(name));
    let types = packages.node_modules().join("@types");
    run(tool("tsc").arg("-p").arg(&node).arg("--typeRoots").arg(types));
    run(tool("biome").args(["check", "--error-on-warnings"]).current_dir(&node));

    let benchmarks = ["packages/with-express.mjs", "interfaces/clients/client.mjs"];
    run(tool("biome")
        .args(["check", "--error-on-warnings", "--config-path=."])
        .args(benchmarks.map(|file| root().join("tests/benches").join(file)))
        .current_dir(&node));

    let mut tsc = tool("tsc");
    tsc.args(["--strict", "--noEmit", "--skipLibCheck", "--module", "node16"]);
    for (index, example) in examples("node").iter().enumerate() {
        let file = packages.app().join(format!("typed-{index}.mts"));
        fs::write(&file, example).unwrap();
        tsc.arg(file);
    }
    run(tsc.args(["--types", "node"]).current_dir(packages.app()));
}

#[test]
fn the_package_for_python_is_typed_and_free_of_lint() {
    let python = |arguments: &[&str]| {
        let mut tool = command(tools::python());
        tool.args(arguments).current_dir(source("python"));
        run(tool.env("RUFF_NO_CACHE", "true").env("MYPY_CACHE_DIR", "/dev/null"));
    };
    // Ruff also rejects syntax that Python 3.9 lacks.
    let benchmark = "../../tests/benches/packages";
    python(&["-m", "ruff", "check", "--config=pyproject.toml", ".", benchmark]);
    python(&[
        "-m",
        "ruff",
        "format",
        "--check",
        "--config=pyproject.toml",
        ".",
        benchmark,
    ]);
    python(&["-m", "mypy", "--follow-imports=silent", "authmesh", "tests/own_mesh.py"]);
}

#[test]
fn the_go_modules_are_formatted_and_free_of_lint() {
    let go = |arguments: &[&str], module: &str| run(tools::go().args(arguments).current_dir(root().join(module)));
    let go_root = go(&["env", "GOROOT"], ".");
    let go_bin = Path::new(go_root.trim()).join("bin");
    let gofmt = |path: &Path| assert_eq!(run(command(go_bin.join("gofmt")).arg("-l").arg(path)), "", "run gofmt");
    // The manual's middleware belongs to no module.
    let middleware = "docs/snippets/middleware.go";
    gofmt(&root().join(middleware));
    go(&["vet", middleware], ".");

    let search_path = format!("{}:{}", go_bin.display(), std::env::var("PATH").unwrap());
    for module in [
        "clients/go",
        "docs/examples/go-grpc",
        "tests/benches/interfaces/clients/go",
        "tests/benches/packages/go",
        "tests/e2e/fixtures/golang-jwt",
    ] {
        let folder = root().join(module);
        gofmt(&folder);
        go(&["vet", "./..."], module);
        let mut lint = command(tools::conda("staticcheck"));
        // It calls Go, which reuses its builds only with the same settings.
        lint.envs(tools::go().get_envs().filter_map(|(name, value)| Some((name, value?))));
        lint.env("PATH", &search_path);
        lint.env("STATICCHECK_CACHE", tools::target_dir().join("tools/staticcheck-cache"));
        run(lint.arg("./...").current_dir(folder));
    }
    assert_eq!(
        go(&["list", "-m", "all"], "clients/go").lines().count(),
        1,
        "the package has no dependencies"
    );
}

#[test]
fn released_packages_contain_the_licences() {
    let packages = Packages::install();
    let scratch = tempfile::tempdir().unwrap();
    let folder = scratch.path();
    let release = packages.release();
    run(packages
        .python(&["-m", "zipfile", "--extract"])
        .arg(release.join(WHEEL))
        .arg(folder));
    run(command("tar")
        .arg("-xf")
        .arg(release.join(NPM_TARBALL))
        .current_dir(folder));

    let wheel_licences = format!("authmesh-{}.dist-info/licenses", env!("CARGO_PKG_VERSION"));
    for name in ["LICENSE-APACHE", "LICENSE-MIT"] {
        for place in ["package", &wheel_licences] {
            assert!(fs::read(folder.join(place).join(name)).unwrap() == fs::read(root().join(name)).unwrap());
        }
    }
}
