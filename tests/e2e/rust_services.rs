//! The programs of the package `tests/e2e/fixtures/services`: those of the guide, and those with typical mistakes.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::block;
use authmesh_test_support::process::run;
use authmesh_test_support::repository::root;
use authmesh_test_support::tools::target_dir;

/// The folder with the compiled programs of the guide.
static GUIDE_PROGRAMS: LazyLock<PathBuf> = LazyLock::new(|| {
    let page = "docs/rust/sdk.md";
    let first = block(page, "fn list").text;
    let (before, statement) = first.split_once("    let mesh = ").unwrap();
    let (_, after) = statement.split_once(";\n").unwrap();
    let login = block(page, "oidc_through").text;
    let dev = format!("use authmesh::oidc::HttpClient;\n{before}{login}{after}");

    let sources = target_dir().join("tmp/guide");
    std::fs::create_dir_all(&sources).unwrap();
    for (name, text) in [
        ("first", first),
        ("dev", dev),
        ("whole", block(page, "fn sign_out").text),
    ] {
        std::fs::write(sources.join(format!("{name}.rs")), text).unwrap();
    }
    run(build("guide-*").env("GUIDE_PROGRAMS", sources));
    target_dir().join("debug")
});

fn build(programs: &str) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root()).env("CARGO_TARGET_DIR", target_dir());
    cargo.args(["build", "--offline", "--quiet", "--bin", programs]);
    cargo.args(["--package=services", "--features=services/programs"]);
    // With these, the dependencies have the same features as in the tests, and are already compiled. The whole
    // workspace would also enable the features of `authmesh` that must stay off.
    cargo.args(["--package=authmesh-server", "--package=authmesh-test-features"]);
    cargo
}

fn program(name: &str) -> String {
    GUIDE_PROGRAMS.join(name).display().to_string()
}

/// What the compiler says about a program that must not compile.
fn compile_errors(program: &str) -> String {
    let output = build(program).output().unwrap();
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
    let first = program("guide-first");
    let dev = program("guide-dev");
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
    assert!(printed.contains("200 OK"), "{printed}");
    assert!(printed.ends_with("hello, alice"), "{printed}");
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
