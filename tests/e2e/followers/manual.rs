//! Runs the programs of the READMEs and of the manual's pages about the packages.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use authmesh_test_support::client::{http, send};
use authmesh_test_support::dev::DevCluster;
use authmesh_test_support::manual::block;
use authmesh_test_support::packages::{Packages, Service};
use authmesh_test_support::process::{command, run};
use authmesh_test_support::repository::root;
use authmesh_test_support::tools;

use super::examples;

/// Runs a service with the variables that `serve --dev` prints, and checks its protected route.
async fn start(cluster: &mut DevCluster, name: &'static str, run: impl FnOnce(&str) -> Command) -> Service {
    let variables = cluster.service_variables().await;
    let service = Service::spawn(name, |port| {
        let mut run = run(port);
        run.envs(variables)
            .env("ISSUER", &cluster.printed().issuer)
            .env("JWKS_URL", format!("{}/jwks", cluster.printed().issuer))
            .env("AUDIENCE", "dev-api");
        run
    });
    let service = service.listening().await;
    service.get(None).await.expect(401, name);
    let carol = cluster.token(&[("sub", "carol")]).await;
    assert!(service.get(Some(&carol)).await.expect(200, name).body.contains("carol"));
    service
}

/// Signs a user out through a service.
async fn assert_signs_out(cluster: &DevCluster, service: &Service) {
    let name = service.name;
    let user = format!("user-{}", service.port.number());
    let alice = cluster.token(&[("sub", &user)]).await;
    let bob = cluster.token(&[("sub", "bob")]).await;
    service.get(Some(&alice)).await.expect(200, name);
    let signed_out = send(http().post(service.port.url("/sign-out")).bearer_auth(&alice)).await;
    assert!(signed_out.status < 300, "{name}: {signed_out:?}");
    service.get(Some(&alice)).await.expect(401, name);
    cluster.verify(0, &alice).await.expect(401, name);
    service.get(Some(&bob)).await.expect(200, name);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_for_python_run_as_printed() {
    let packages = Packages::install();
    let mut cluster = DevCluster::start(1).await;
    let readme = block("clients/python/README.md", "FastAPI()").text;
    assert_eq!(readme, block("README.md", "FastAPI()").text);
    let routes = block("docs/start/fastapi-keycloak.md", "FastAPI(").text;
    let [flask, fallback, unit_test] = examples("python").try_into().unwrap();
    let programs = [
        ("readme", readme),
        ("routes", routes),
        ("wsgi", flask),
        ("fallback", fallback),
        ("fake", unit_test),
    ];
    for (name, program) in programs {
        fs::write(packages.app().join(format!("example_{name}.py")), program).unwrap();
    }
    run(&mut packages.python(&["-m", "unittest", "example_fake"]));
    let uvicorn = |app: &str, port: &str| packages.python(&["-m", "uvicorn", app, "--port", port]);
    let gunicorn = |port: &str| {
        packages.python(&[
            "-m",
            "gunicorn",
            "--threads=8",
            &format!("--bind=127.0.0.1:{port}"),
            "example_wsgi:app",
        ])
    };
    let readme = start(&mut cluster, "README", |port| uvicorn("example_readme:app", port)).await;
    assert_signs_out(&cluster, &readme).await;
    let flask = start(&mut cluster, "Flask", gunicorn).await;
    assert_signs_out(&cluster, &flask).await;
    start(&mut cluster, "routes", |port| uvicorn("example_routes:app", port)).await;
    start(&mut cluster, "fallback", |port| uvicorn("example_fallback:app", port)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_for_node_run_as_printed() {
    let packages = Packages::install();
    let mut cluster = DevCluster::start(1).await;
    let [fastify, own_verify, unit_test] = examples("node").try_into().unwrap();
    let write = |name: &str, program: &str| {
        fs::write(packages.app().join(name), program).unwrap();
        packages.run(name)
    };
    run(&mut write("example-fake.mjs", &unit_test));
    let readme = block("clients/node/README.md", "express()").text;
    let readme = start(&mut cluster, "README", |_| write("example-readme.mjs", &readme)).await;
    assert_signs_out(&cluster, &readme).await;
    start(&mut cluster, "Fastify", |_| write("example-fastify.mjs", &fastify)).await;
    // This program has the addresses and names of a real deployment.
    let own_verify = own_verify
        .replace("https://login.example.com", &cluster.printed().issuer)
        .replace("127.0.0.1:8400", &cluster.address(0).to_string())
        .replace("audience: 'orders-api'", "audience: 'dev-api'")
        .replace("client: 'orders-api'", "client: 'dev'")
        .replace("listen(3000", "listen(process.env.PORT, '127.0.0.1'");
    start(&mut cluster, "verify", |_| write("example-verify.mjs", &own_verify)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_for_go_run_as_printed() {
    let folder = tempfile::tempdir().unwrap();
    let readme = "clients/go/README.md";
    let project = folder.path().join("orders");
    fs::create_dir(&project).unwrap();
    std::os::unix::fs::symlink(root(), folder.path().join("authmesh")).unwrap();
    let go = |arguments: &[&str]| run(tools::go().args(arguments).current_dir(&project));
    let build = |name: &str| -> PathBuf {
        go(&["build", "-o", &format!("../{name}")]);
        folder.path().join(name)
    };
    fs::write(project.join("main.go"), block(readme, "package main").text).unwrap();
    for line in block(readme, "go mod init").text.lines() {
        let words = line.split_whitespace().take_while(|word| *word != "#");
        go(&words.skip(1).collect::<Vec<_>>());
    }
    let minimal = build("minimal");
    let [routes, _own_tokens, _cache, unit_test] = examples("go").try_into().unwrap();
    fs::write(project.join("main.go"), routes).unwrap();
    fs::write(project.join("main_test.go"), unit_test).unwrap();
    let routes = build("routes");
    go(&["vet"]);
    go(&["test"]);

    let mut cluster = DevCluster::start(1).await;
    let minimal = start(&mut cluster, "README", |_| command(minimal)).await;
    assert_signs_out(&cluster, &minimal).await;
    start(&mut cluster, "routes", |_| command(routes)).await;
}

#[test]
fn a_go_service_signs_out_its_own_tokens() {
    run(tools::go()
        .args(["test", "-count=1"])
        .env("AUTHMESH_BIN", tools::authmesh_binary())
        .current_dir(root().join("tests/e2e/fixtures/golang-jwt")));
}

#[test]
fn the_grpc_interceptors_pass_their_test() {
    run(tools::go()
        .args(["test", "-count=1"])
        .current_dir(root().join("docs/examples/go-grpc")));
}
