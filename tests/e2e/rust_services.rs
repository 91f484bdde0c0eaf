//! Services as Rust programmers write them: outside of this repository, beside a clone.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::block;
use authmesh_test_support::process::run;
use authmesh_test_support::repository::{files, read, root};
use authmesh_test_support::tools::target_dir;

/// The project `tests/e2e/fixtures/services` with the programs of the guide, which was built once for all tests.
static PROJECT: LazyLock<PathBuf> = LazyLock::new(|| {
    let folder = target_dir().join("tmp/services");
    let _ = std::fs::remove_dir_all(&folder);
    let project = folder.join("services");
    for file in files(&root().join("tests/e2e/fixtures/services")) {
        let copy = project.join(file.strip_prefix(root().join("tests/e2e/fixtures/services")).unwrap());
        std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
        std::fs::copy(file, copy).unwrap();
    }
    symlink(root(), folder.join("authmesh")).unwrap();
    reuse_dependencies_of_the_workspace(&project);

    let page = "docs/rust/sdk.md";
    let first = block(page, "fn list").text;
    let (before, statement) = first.split_once("    let mesh = ").unwrap();
    let (_, after) = statement.split_once(";\n").unwrap();
    let login = block(page, "oidc_through").text;
    std::fs::create_dir(project.join("src")).unwrap();
    std::fs::create_dir(project.join("src/bin")).unwrap();
    for (name, text) in [
        ("guide-whole", block(page, "fn sign_out").text),
        (
            "guide-dev",
            format!("use authmesh::oidc::HttpClient;\n{before}{login}{after}"),
        ),
        ("guide-first", first.clone()),
    ] {
        std::fs::write(project.join(format!("src/bin/{name}.rs")), text).unwrap();
    }
    run(cargo(&project).args(["test", "--quiet", "--no-run", "--test=services"]));
    project
});

fn cargo(project: &Path) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(project).env("CARGO_TARGET_DIR", target_dir());
    cargo.arg("--offline");
    cargo
}

/// Gives the project the versions, profiles and features of the workspace, so that cargo finds its dependencies
/// compiled. A generated crate enables the features.
fn reuse_dependencies_of_the_workspace(project: &Path) {
    let workspace = read("Cargo.toml");
    let (_, profiles) = workspace.split_once("[profile.dev]").unwrap();
    // Our own crates are built again anyway, and quicker without optimization.
    let profiles: Vec<&str> = profiles.lines().filter(|line| !line.starts_with("authmesh")).collect();
    let manifest = format!(
        "{}workspace-features.path = \"workspace-features\"\n[profile.dev]{}",
        read("tests/e2e/fixtures/services/Cargo.toml"),
        profiles.join("\n")
    );
    std::fs::write(project.join("Cargo.toml"), manifest).unwrap();
    let helper = project.join("workspace-features");
    std::fs::create_dir_all(helper.join("src")).unwrap();
    std::fs::write(helper.join("src/lib.rs"), "").unwrap();

    // The packages that `cargo xtask integration` selects.
    let compiled = libraries(&root(), &["--locked", "--workspace", "--exclude=authmesh-chaos"]);
    let mut needed = BTreeMap::new();
    // A feature may bring more libraries, which need their features too.
    loop {
        let mut manifest = "[package]\nname = \"workspace-features\"\nedition = \"2024\"\n[dependencies]\n".to_owned();
        let shared = compiled.iter().filter(|(library, _)| needed.contains_key(*library));
        for (number, ((name, version), features)) in shared.enumerate() {
            manifest += &format!(
                "library-{number} = {{ package = {name:?}, version = \"={version}\", default-features = false, \
                 features = {features:?} }}\n"
            );
        }
        std::fs::write(helper.join("Cargo.toml"), manifest).unwrap();
        // Each time, because cargo removes the packages that are not needed yet.
        std::fs::copy(root().join("Cargo.lock"), project.join("Cargo.lock")).unwrap();
        let previous = std::mem::replace(&mut needed, libraries(project, &[]));
        if needed.len() == previous.len() {
            return;
        }
    }
}

/// The features of each library from the registry, by name and version.
fn libraries(folder: &Path, selection: &[&str]) -> BTreeMap<(String, String), Vec<String>> {
    let tree = [
        "tree",
        "--edges=normal,dev,no-proc-macro",
        "--prefix=none",
        "--format={p}|{f}",
    ];
    let tree = run(cargo(folder).args(tree).args(selection));
    let parse = |line: &str| {
        let (package, features) = line.trim_end_matches(" (*)").split_once('|')?;
        let (name, version) = package.split_once(" v")?;
        let features = features.split_terminator(',').map(str::to_owned).collect();
        // A path follows the version of a local package. A requirement must not have build metadata.
        let library = (name.to_owned(), version.split('+').next()?.to_owned());
        (!version.contains(' ')).then_some((library, features))
    };
    tree.lines().filter_map(parse).collect()
}

/// Otherwise a new release of some library could fail these tests.
#[test]
fn services_need_only_packages_that_the_workspace_has_locked() {
    let workspace = read("Cargo.lock");
    let project = std::fs::read_to_string(PROJECT.join("Cargo.lock")).unwrap();
    let is_unlocked = |package: &&str| {
        let checksum = package.lines().find(|line| line.starts_with("checksum = "));
        checksum.is_some_and(|checksum| !workspace.contains(checksum))
    };
    let unlocked: String = project.split("[[package]]").filter(is_unlocked).collect();
    assert!(unlocked.is_empty(), "{unlocked}");
}

fn program(name: &str) -> String {
    LazyLock::force(&PROJECT);
    target_dir().join("debug").join(name).display().to_string()
}

#[test]
fn services_with_other_libraries_work() {
    run(cargo(&PROJECT).args(["test", "--quiet", "--test=services"]));
}

/// What the compiler says about a program that must not compile.
fn compile_errors(program: &str) -> String {
    let mut build = cargo(&PROJECT);
    build.args(["build", "--quiet", "--features=mistakes", "--bin", program]);
    let output = build.output().unwrap();
    assert!(!output.status.success(), "{program} compiles");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn the_compiler_proposes_imports_that_exist() {
    let compile_errors = compile_errors("no-prelude");
    let proposed = compile_errors
        .lines()
        .filter_map(|line| line.split_once("+ use authmesh::"));
    let proposed: BTreeSet<&str> = proposed.map(|(_, path)| path.trim_end()).collect();
    let exist = [
        "actix::Protect;",
        "oidc::WithOidc;",
        "ports::Clock;",
        "redis::WithRedis;",
        "tower::AuthExt;",
        "tower::Protect;",
    ];
    assert_eq!(proposed, BTreeSet::from(exist), "{compile_errors}");
}

#[test]
fn the_compiler_names_the_feature_that_is_off() {
    let compile_errors = compile_errors("feature-off");
    assert!(
        compile_errors.contains("error[E0277]: the feature `gossip` of authmesh is off"),
        "{compile_errors}"
    );
    assert_eq!(compile_errors.matches("error[").count(), 1, "{compile_errors}");
}

#[tokio::test]
async fn programs_of_the_guide_serve_signed_in_users() {
    let (first, dev) = (program("guide-first"), program("guide-dev"));
    let printed = Reader::new("programs_of_the_guide_serve_signed_in_users")
        .run("provider")
        .run(&format!("server service 8080 <<< 'exec {first}'"))
        .run("status http://127.0.0.1:8080/orders")
        .run("curl -s -H \"Authorization: Bearer $(token)\" http://127.0.0.1:8080/orders")
        .run("server authmesh 8502 <<< 'authmesh serve --dev --nodes 3'")
        .run(&format!("server service 8080 <<< 'exec {dev}'"))
        .follow("docs/rust/sdk.md")
        .printed()
        .await;
    assert!(printed.starts_with("401\nhello, alice"), "{printed}");
    assert!(
        printed.contains("200 OK") && printed.ends_with("hello, alice"),
        "{printed}"
    );
}

/// The service and a node of the server, which share a Redis.
const INSTANCES: &str = r#"
shared_redis
authmesh keyring generate /run/secrets/authmesh-keyring > /dev/null
cat > node.toml <<'CONFIGURATION'
[cluster]
key_ring_file = "/run/secrets/authmesh-keyring"
[redis]
url = "rediss://redis.example.com"
[[issuers]]
url = "https://login.example.com"
audience = "orders-api"
CONFIGURATION
server node 8400 <<< 'exec authmesh serve --config node.toml'
server service 8080 <<< "exec $SERVICE"
service=http://127.0.0.1:8080
until [ "$(status $service/ready)" = 200 ]; do sleep 0.1; done
alice="Authorization: Bearer $(token)"
node_says() { until [ "$(status -H "$alice" http://127.0.0.1:8400/verify)" = "$1" ]; do sleep 0.1; done; }
node_says 200
"#;

/// A user, whose browser shows a page of `shop.example.com`.
const VISIT: &str = r#"
shop='Origin: https://shop.example.com'
curl -s $service/; echo
curl -s -H "$alice" $service/; echo
status $service/favicon.ico
curl -s -i -X OPTIONS -H "$shop" -H 'Access-Control-Request-Method: POST' $service/sign-out | grep -i -e ^HTTP -e ^access-control-allow | LC_ALL=C sort
status -X POST -H "$alice" $service/sign-out
curl -s -H "$alice" $service/; echo
curl -s -i -X POST -H "$shop" -H "$alice" $service/sign-out | grep -i -e ^HTTP -e ^access-control-allow-origin -e ^content-type -e ^{ | LC_ALL=C sort
node_says 401
kill -TERM "${servers[service]}"
wait "${servers[service]}"
echo stopped
"#;

#[tokio::test]
async fn whole_service_of_the_guide_signs_users_out_everywhere() {
    let printed = Reader::new("whole_service_of_the_guide_signs_users_out_everywhere")
        .run(&format!("provider\nSERVICE={}", program("guide-whole")))
        .run(INSTANCES)
        .run(VISIT)
        .printed()
        .await;
    let printed = printed.replace('\r', "");
    let lines: Vec<&str> = printed.lines().filter(|line| !line.is_empty()).collect();
    let expected = [
        "hello, guest",
        "hello, alice",
        "404",
        "HTTP/1.1 200 OK",
        "access-control-allow-headers: authorization",
        "access-control-allow-origin: https://shop.example.com",
        "204",
        "hello, guest",
        "HTTP/1.1 401 Unauthorized",
        "access-control-allow-origin: https://shop.example.com",
        "content-type: application/json",
        r#"{"error":"revoked"}"#,
        "stopped",
    ];
    assert_eq!(lines, expected);
}
