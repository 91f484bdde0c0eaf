//! The cost of a request in services that use the packages, beside other ways to check a token.
//!
//! Parts: `FastAPI`, `Express` and `Go`. Each is one process that contains all variants. The variants take turns in
//! short rounds, and a ratio is the median of the rounds' ratios. CPU time includes the node and Redis.
//!
//! On a miss, the node has the token in its own cache, as it does for all but the first worker that sees a token.
//! `AUTHMESH_BIN` selects the server.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod load;

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use authmesh_test_support::authmesh::{Authmesh, NodeSite};
use authmesh_test_support::bench::cpu::CpuTimes;
use authmesh_test_support::bench::issuer::{ISSUER, Issuer};
use authmesh_test_support::bench::{self, Figure, Options, median};
use authmesh_test_support::fleet::{Fleet, Program, key_ring};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::packages::{Packages, Service};
use authmesh_test_support::process::{command, run};
use authmesh_test_support::redis_server::RedisServer;
use authmesh_test_support::repository::root;
use authmesh_test_support::{eventually, tools};
use serde_json::{Value, json};

use self::load::{Connection, request, send_all};

const BUSY_TOKENS: usize = 2_000;
/// In the variant `mix`, one of this many requests is a miss.
const REQUESTS_PER_MISS: usize = 10;
/// Each service has meshes for `hit`, `miss` and `fill`, and each of them holds all revocations.
const MESHES: usize = 3;
const CACHE_SIZE: usize = 10_000;
const WORKERS: usize = 8;
const MAX_HIT_RATIO: f64 = 1.1;
const MAX_REVOCATION_BYTES: f64 = 120.0;

/// A way to check a token: its name in the service, its description, and the variant that it is compared with.
type Variant = (&'static str, &'static str, &'static str);

const COMMON_VARIANTS: [Variant; 6] = [
    ("none", "no auth", "none"),
    ("hit", "authmesh, hit", "none"),
    ("local", "hand-written TTL cache", "none"),
    ("library", "JWT library alone", "none"),
    ("miss", "authmesh, miss", "none"),
    ("mix", "authmesh, 90 % hits", "none"),
];
const REDIS_VARIANT: Variant = ("redis", "hand-written cache in Redis", "none");
const DEPENDENCY_VARIANTS: [Variant; 2] = [
    ("empty-dependency", "empty dependency", "none"),
    ("dependency", "authmesh as a dependency, hit", "empty-dependency"),
];

fn main() -> ExitCode {
    bench::run("packages", |options| {
        tokio::runtime::Runtime::new().unwrap().block_on(measure(options))
    })
}

async fn measure(options: &Options) -> Vec<Figure> {
    authmesh_benches::server().expect("the server builds");
    let packages = Packages::install();
    let folder = tempfile::tempdir().unwrap();
    let sources = root().join("tests/benches/packages");
    for file in ["with_fastapi.py", "with-express.mjs"] {
        std::fs::copy(sources.join(file), packages.app().join(file)).unwrap();
    }
    let mut figures = Vec::new();
    if options.wants("FastAPI") {
        let uvicorn = [
            "-m",
            "uvicorn",
            "--no-access-log",
            "--lifespan=off",
            "--loop=uvloop",
            "--http=httptools",
        ];
        let start = |port: &str| packages.python(&[&uvicorn[..], &["--port", port, "with_fastapi:app"]].concat());
        let variants = [&COMMON_VARIANTS[..], &[REDIS_VARIANT], &DEPENDENCY_VARIANTS].concat();
        figures.extend(measure_service("FastAPI", &variants, 400, 1.0, start, options).await);
    }
    if options.wants("Express") {
        let start = |_: &str| {
            let mut node = packages.run("with-express.mjs");
            node.env("NODE_OPTIONS", "--expose-gc").env("NODE_ENV", "production");
            node
        };
        let variants = [&COMMON_VARIANTS[..], &[REDIS_VARIANT]].concat();
        figures.extend(measure_service("Express", &variants, 600, 1.2, start, options).await);
    }
    if options.wants("Go") {
        let program = folder.path().join("service");
        run(tools::go()
            .env_remove("GOFLAGS")
            .args(["build", "-o"])
            .arg(&program)
            .current_dir(sources.join("go")));
        figures.extend(measure_service("Go", &COMMON_VARIANTS, 2000, 2.0, |_| command(&program), options).await);
    }
    figures
}

async fn start_node(idp: &MockProvider, folder: &Path) -> Fleet {
    let ring = key_ring(folder);
    let config = |site: &NodeSite| {
        let config = site.base_config(ISSUER, "warn");
        let config = config.replace("explain = true", "followers = [\"orders-api\"]");
        let config = config.replace("leeway = \"0s\"", &format!("jwks_url = {:?}", idp.jwks_url()));
        format!("{config}\n[cluster]\nkey_ring_file = {ring:?}\n")
    };
    let mut fleet = Fleet::start_programs(1, |_| Program::authmesh(), config).await;
    fleet.ready(Duration::from_secs(60)).await;
    fleet
}

/// `max_miss_ratio` is the goal for a miss, as a multiple of the JWT library.
async fn measure_service(
    name: &'static str,
    variants: &[Variant],
    requests_per_round: usize,
    max_miss_ratio: f64,
    start: impl Fn(&str) -> Command,
    options: &Options,
) -> Vec<Figure> {
    let issuer = Issuer::new();
    let idp = MockProvider::start().await;
    let redis = RedisServer::start(&[]).await;
    idp.publish_instead(issuer.jwks().to_string().as_bytes());
    let folder = tempfile::tempdir().unwrap();
    let fleet = start_node(&idp, folder.path()).await;
    let node = fleet.node(0);
    let (_, secret, _) = node.command(&["client-secret", "orders-api", "--follower"]);
    let start_worker = async || {
        let service = Service::spawn(name, |port| {
            let mut service = start(port);
            service.env("AUTHMESH_URL", format!("http://{}", node.address()));
            service.env("AUTHMESH_SECRET", secret.trim()).env("ISSUER", ISSUER);
            service
                .env("JWK", issuer.rsa_jwk().to_string())
                .env("REDIS_URL", redis.url());
            service
        });
        service.listening().await
    };

    let service = start_worker().await;
    let load = Load {
        service: &service,
        node,
        processes: [service.process.id(), node.id(), redis.id()],
        tokens: (0..BUSY_TOKENS).map(|user| issuer.rs256(user)).collect(),
        requests_per_round,
        max_miss_ratio,
    };
    let mut figures = load.cpu_time(variants, if options.quick { 3 } else { 41 }).await;
    figures.push(token_memory(&service, &issuer));

    let mut workers = Vec::new();
    for _ in 0..WORKERS {
        workers.push(start_worker().await);
    }
    figures.push(revocation_time(&workers, node, &issuer, if options.quick { 3 } else { 21 }).await);
    drop(workers);
    figures.push(revocation_memory(&service, node, &issuer, if options.quick { 5_000 } else { 100_000 }).await);
    figures
}

struct Load<'a> {
    service: &'a Service,
    node: &'a Authmesh,
    processes: [u32; 3],
    tokens: Vec<String>,
    requests_per_round: usize,
    max_miss_ratio: f64,
}

impl Load<'_> {
    async fn cpu_time(&self, variants: &[Variant], rounds: usize) -> Vec<Figure> {
        // The warm-up fills the caches, and lets Node.js optimize the code.
        for round in 0..BUSY_TOKENS.div_ceil(self.requests_per_round) + 3 {
            variants.iter().for_each(|(variant, ..)| _ = self.round(variant, round));
        }
        let calls_before = self.calls_to_the_node().await;
        let mut times = vec![Vec::new(); variants.len()];
        for round in 0..rounds {
            // A variant pays for the garbage of the one before it, so the order changes.
            let mut order: Vec<usize> = (0..variants.len()).collect();
            order.rotate_left(round % variants.len());
            if round % 2 == 1 {
                order.reverse();
            }
            for index in order {
                times[index].push(self.round(variants[index].0, round));
            }
        }
        let misses = rounds * (self.requests_per_round + self.requests_per_round / REQUESTS_PER_MISS);
        let calls = (self.calls_to_the_node().await - calls_before) / misses as f64;
        assert!(
            (0.95..1.2).contains(&calls),
            "only misses call the node, but there were {calls} calls per miss"
        );

        let index_of = |variant: &str| variants.iter().position(|(other, ..)| *other == variant).unwrap();
        let compare = |variant: &str, reference: &str, suffix: &str| {
            let [own, reference] = [variant, reference].map(index_of);
            let ratios = times[own].iter().zip(&times[reference]).map(|(own, other)| own / other);
            let ratio = median(&ratios.collect::<Vec<_>>());
            let name = format!("{}: {}{suffix}", self.service.name, variants[own].1);
            let figure = Figure::new(name, median(&times[own]), "µs of CPU");
            figure.share_of(variants[reference].1, median(&times[reference]), ratio)
        };
        let figures = variants.iter().map(|(variant, _, reference)| match *variant {
            "hit" | "dependency" => compare(variant, reference, "").at_most_times(MAX_HIT_RATIO),
            _ => compare(variant, reference, ""),
        });
        let [miss, mix] = ["miss", "mix"].map(|variant| compare(variant, "library", ", against the library"));
        figures.chain([miss.at_most_times(self.max_miss_ratio), mix]).collect()
    }

    /// The CPU time of one request, in microseconds. Each round continues with the next tokens.
    fn round(&self, variant: &str, round: usize) -> f64 {
        let first = round * self.requests_per_round;
        let requests = (first..first + self.requests_per_round).map(|number| {
            let variant = match variant {
                "mix" if number.is_multiple_of(REQUESTS_PER_MISS) => "miss",
                "mix" => "hit",
                other => other,
            };
            request(variant, &self.tokens[number % BUSY_TOKENS])
        });
        let requests: Vec<String> = requests.collect();
        let before = self.processes.map(CpuTimes::read);
        send_all(self.service.port.address(), &requests);
        let times = self
            .processes
            .iter()
            .zip(&before)
            .map(|(id, before)| CpuTimes::read(*id).since(before));
        times.sum::<Duration>().as_secs_f64() * 1e6 / requests.len() as f64
    }

    async fn calls_to_the_node(&self) -> f64 {
        let metrics = self.node.get("/metrics").await.body;
        let counters = metrics
            .lines()
            .filter(|line| line.contains("endpoint=\"follow_verify\""));
        counters
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum()
    }
}

fn get(service: &Service, variant: &str, token: &str) -> (u16, Vec<u8>) {
    let mut connection = Connection::open(service.port.address());
    connection.send(&request(variant, token));
    connection.receive()
}

/// The bytes on the heap, and the number of tokens that the variant `fill` has cached.
fn read_heap(service: &Service) -> [f64; 2] {
    let heap: Value = serde_json::from_slice(&get(service, "heap", "").1).unwrap();
    ["bytes", "cached"].map(|field| heap[field].as_f64().unwrap())
}

/// How much the heap grows for each revocation.
async fn revocation_memory(service: &Service, node: &Authmesh, issuer: &Issuer, count: usize) -> Figure {
    // Once a mesh rejects this cached token, it has received the earlier revocations too.
    let last = issuer.rs256(CACHE_SIZE);
    let statuses = || ["hit", "miss", "fill"].map(|variant| get(service, variant, &last).0);
    assert_eq!(statuses(), [200; MESHES]);
    let [bytes_before, _] = read_heap(service);
    bench::revoke_users(node, count).await;
    node.revoke(&json!({ "token": last })).await;
    eventually("the revocations arrive", async || statuses() == [401; MESHES]).await;
    let [bytes, _] = read_heap(service);
    let name = format!("{}: memory for each revocation", service.name);
    Figure::new(name, (bytes - bytes_before) / (count * MESHES) as f64, "bytes").at_most(MAX_REVOCATION_BYTES)
}

/// How much the heap grows when a cache is filled.
fn token_memory(service: &Service, issuer: &Issuer) -> Figure {
    let requests: Vec<String> = (0..CACHE_SIZE)
        .map(|user| request("fill", &issuer.ed25519(user)))
        .collect();
    let [bytes_before, _] = read_heap(service);
    send_all(service.port.address(), &requests);
    let [bytes, cached] = read_heap(service);
    // A cache that is split into parts starts to evict before all of them are full.
    let megabytes = (bytes - bytes_before) / cached * CACHE_SIZE as f64 / 1e6;
    Figure::new(format!("{}: memory for 10,000 tokens", service.name), megabytes, "MB")
}

/// The time from sending a revocation to the node until all workers reject the cached token.
async fn revocation_time(workers: &[Service], node: &Authmesh, issuer: &Issuer, count: usize) -> Figure {
    let mut times = Vec::new();
    for user in 0..count {
        let request = request("hit", &issuer.rs256(user));
        let mut connections: Vec<_> = workers
            .iter()
            .map(|worker| Connection::open(worker.port.address()))
            .collect();
        let status = |connection: &mut Connection| {
            connection.send(&request);
            connection.receive().0
        };
        assert!(connections.iter_mut().all(|connection| status(connection) == 200));
        let began = Instant::now();
        node.revoke(&json!({ "subject": format!("user-{user:08}") })).await;
        for connection in &mut connections {
            while status(connection) != 401 {
                assert!(
                    began.elapsed() < Duration::from_secs(10),
                    "a worker still accepts the token"
                );
            }
        }
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    let name = format!("{}: from a revocation until 8 workers reject", workers[0].name);
    Figure::new(name, median(&times), "ms")
}
