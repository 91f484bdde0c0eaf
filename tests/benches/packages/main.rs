//! The cost of a request in services that use the packages, beside other ways to check a token.
//!
//! Each service is one process that contains all variants. The variants take turns in short rounds, and a ratio is the
//! median of the rounds' ratios. CPU time includes the node and Redis. Latency has rounds of its own, in which 8
//! connections keep the service busy.
//!
//! `--part` takes a list of services, groups or both, such as `HS256,Go/RS256`:
//!
//! - The services are `FastAPI`, `Express` and `Go`.
//! - The groups are `RS256` (a provider's tokens), `HS256` (an application's own tokens) and `state` (memory, and the
//!   time that a revocation takes).
//!
//! On a miss, the node has the token in its own cache, as it does for all but the first worker that sees a token.
//! `AUTHMESH_BIN` selects the server.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod load;
mod own;

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use authmesh_test_support::authmesh::{Authmesh, NodeSite};
use authmesh_test_support::bench::cpu::CpuTimes;
use authmesh_test_support::bench::issuer::{ISSUER, Issuer};
use authmesh_test_support::bench::{self, Figure, Options, median, quantile};
use authmesh_test_support::fleet::{Fleet, Program, key_ring};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::packages::{Packages, Service};
use authmesh_test_support::process::{command, run};
use authmesh_test_support::redis_server::RedisServer;
use authmesh_test_support::repository::root;
use authmesh_test_support::{eventually, tools};
use serde_json::{Value, json};

use self::load::{Connection, latencies, request, send_all};

const BUSY_TOKENS: usize = 2_000;
/// In the variants `mix` and `recipe-mix`, one of this many requests is a miss.
const REQUESTS_PER_MISS: usize = 10;
/// Each service has meshes for `hit`, `miss` and `fill`, and each of them holds all revocations.
const MESHES: usize = 3;
const CACHE_SIZE: usize = 10_000;
const WORKERS: usize = 8;
/// The goal for 90 % hits, as a multiple of the denylist.
const MAX_DENYLIST_RATIO: f64 = 1.0;
const MAX_REVOCATION_BYTES: f64 = 120.0;

/// A way to check a token: its name in the service, its description, and the variant that it is compared with.
type Variant = (&'static str, &'static str, &'static str);

const COMMON_VARIANTS: [Variant; 7] = [
    ("none", "no auth", "none"),
    ("hit", "authmesh, hit", "none"),
    ("local", "hand-written TTL cache", "none"),
    ("redis", "hand-written cache in Redis", "none"),
    ("library", "JWT library alone", "none"),
    ("miss", "authmesh, miss", "none"),
    ("mix", "authmesh, 90 % hits", "none"),
];
const CALL_VARIANT: Variant = ("call", "bare call to the node", "library");
const DEPENDENCY_VARIANTS: [Variant; 2] = [
    ("empty-dependency", "empty dependency", "none"),
    ("dependency", "authmesh as a dependency, hit", "empty-dependency"),
];
/// The manual's recipes keep the application's library, and call authmesh after it.
const HS256_VARIANTS: [Variant; 7] = [
    ("none", "no auth", "none"),
    ("hit", "authmesh alone, hit", "none"),
    ("hs256", "JWT library alone", "none"),
    ("denylist", "JWT library and denylist", "none"),
    ("recipe-hit", "JWT library and authmesh, hit", "none"),
    ("recipe-miss", "JWT library and authmesh, miss", "none"),
    ("recipe-mix", "JWT library and authmesh, 90 % hits", "none"),
];

/// A further ratio: a variant, its reference, the reference's short name, and the goal.
type Comparison = (&'static str, &'static str, &'static str, Option<f64>);

const HS256_COMPARISONS: [Comparison; 5] = [
    ("recipe-hit", "hs256", "library", None),
    ("recipe-mix", "hs256", "library", None),
    ("recipe-hit", "denylist", "denylist", None),
    ("recipe-mix", "denylist", "denylist", Some(MAX_DENYLIST_RATIO)),
    ("recipe-miss", "denylist", "denylist", None),
];

/// The goals of a service.
#[derive(Clone, Copy)]
struct Goals {
    /// As a multiple of no auth.
    hit: Option<f64>,
    /// With RS256, as a multiple of the JWT library.
    miss: Option<f64>,
}

impl Goals {
    const FASTAPI: Self = Self {
        hit: Some(1.1),
        miss: Some(1.0),
    };
    const EXPRESS: Self = Self {
        hit: None,
        miss: Some(1.2),
    };
    const GO: Self = Self {
        hit: Some(1.1),
        miss: None,
    };
}

/// Figures that are measured with a node and a service of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Group {
    Rs256,
    Hs256,
    State,
}

/// The groups that `--part` selects for a service.
fn wanted_groups(service: &str, options: &Options) -> Vec<Group> {
    let groups = [
        ("RS256", Group::Rs256),
        ("HS256", Group::Hs256),
        ("state", Group::State),
    ];
    let wanted = groups.into_iter().filter(|(group, _)| {
        let selects = |part: &str| part.split('/').all(|word| word == service || word == *group);
        options
            .part
            .as_deref()
            .is_none_or(|parts| parts.split(',').any(selects))
    });
    wanted.map(|(_, group)| group).collect()
}

fn main() -> ExitCode {
    bench::run("packages", |options| {
        tokio::runtime::Runtime::new().unwrap().block_on(measure(options))
    })
}

async fn measure(options: &Options) -> Vec<Figure> {
    authmesh_benches::server().expect("the server builds");
    assert!(authmesh_benches::build_dist(), "could not build authmesh-dist");
    let packages = Packages::install();
    let folder = tempfile::tempdir().unwrap();
    let sources = root().join("tests/benches/packages");
    for file in ["with_fastapi.py", "with-express.mjs"] {
        std::fs::copy(sources.join(file), packages.app().join(file)).unwrap();
    }
    let mut figures = Vec::new();
    for group in wanted_groups("FastAPI", options) {
        let uvicorn = [
            "-m",
            "uvicorn",
            "--no-access-log",
            "--lifespan=off",
            "--loop=uvloop",
            "--http=httptools",
        ];
        let start = |port: &str| packages.python(&[&uvicorn[..], &["--port", port, "with_fastapi:app"]].concat());
        let variants = [&COMMON_VARIANTS[..], &DEPENDENCY_VARIANTS].concat();
        figures.extend(measure_service("FastAPI", group, &variants, 400, Goals::FASTAPI, start, options).await);
    }
    for group in wanted_groups("Express", options) {
        let start = |_: &str| {
            let mut node = packages.run("with-express.mjs");
            node.env("NODE_OPTIONS", "--expose-gc").env("NODE_ENV", "production");
            node
        };
        figures.extend(measure_service("Express", group, &COMMON_VARIANTS, 600, Goals::EXPRESS, start, options).await);
    }
    for group in wanted_groups("Go", options) {
        let program = folder.path().join("service");
        run(tools::go()
            .env_remove("GOFLAGS")
            .args(["build", "-o"])
            .arg(&program)
            .current_dir(sources.join("go")));
        let variants = [&COMMON_VARIANTS[..], &[CALL_VARIANT]].concat();
        figures.extend(measure_service("Go", group, &variants, 2000, Goals::GO, |_| command(&program), options).await);
    }
    figures
}

async fn start_node(issuer_settings: &str, folder: &Path) -> Fleet {
    let ring = key_ring(folder);
    let config = |site: &NodeSite| {
        let config = site.base_config(ISSUER, "warn");
        let config = config.replace("explain = true", "followers = [\"orders-api\"]");
        let config = config.replace("leeway = \"0s\"", issuer_settings);
        format!("{config}\n[cluster]\nkey_ring_file = {ring:?}\n")
    };
    let mut fleet = Fleet::start_programs(1, |_| Program::authmesh(), config).await;
    fleet.ready(Duration::from_secs(60)).await;
    fleet
}

async fn measure_service(
    name: &'static str,
    group: Group,
    rs256_variants: &[Variant],
    requests_per_round: usize,
    goals: Goals,
    start: impl Fn(&str) -> Command,
    options: &Options,
) -> Vec<Figure> {
    let issuer = Issuer::new();
    let idp = MockProvider::start().await;
    let redis = RedisServer::start(&[]).await;
    idp.publish_instead(issuer.jwks().to_string().as_bytes());
    let folder = tempfile::tempdir().unwrap();
    let issuer_settings = match group {
        Group::Hs256 => own::settings(folder.path()),
        Group::Rs256 | Group::State => format!("jwks_url = {:?}", idp.jwks_url()),
    };
    let fleet = start_node(&issuer_settings, folder.path()).await;
    let node = fleet.node(0);
    let (_, secret, _) = node.command(&["client-secret", "orders-api", "--follower"]);
    let start_worker = async || {
        let service = Service::spawn(name, |port| {
            let mut service = start(port);
            service.env("AUTHMESH_URL", format!("http://{}", node.address()));
            service.env("AUTHMESH_SECRET", secret.trim()).env("ISSUER", ISSUER);
            service
                .env("JWK", issuer.rsa_jwk().to_string())
                .env("JWT_SECRET", own::SECRET)
                .env("REDIS_URL", redis.url());
            service
        });
        service.listening().await
    };

    let service = start_worker().await;
    let load = |label: String, token: &dyn Fn(usize) -> String| Load {
        label,
        service: &service,
        node,
        processes: [service.process.id(), node.id(), redis.id()],
        tokens: (0..BUSY_TOKENS).map(token).collect(),
        requests_per_round,
        hit_goal: goals.hit,
        rounds: if options.quick { 3 } else { 41 },
    };
    match group {
        Group::Rs256 => {
            let comparisons = [
                ("miss", "library", "library", goals.miss),
                ("mix", "library", "library", None),
            ];
            let load = load(name.to_owned(), &|user| issuer.rs256(user));
            load.measure(rs256_variants, &comparisons).await
        }
        Group::Hs256 => {
            let users = [BUSY_TOKENS, BUSY_TOKENS + 1];
            let accepted = || users.map(|user| get(&service, "denylist", &own::token(user)).0 == 200);
            assert_eq!(accepted(), [true; 2]);
            own::deny(&redis, users[0], users[1]);
            assert_eq!(accepted(), [false; 2], "the denylist covers a token and a user");
            let load = load(format!("{name}, HS256"), &own::token);
            load.measure(&HS256_VARIANTS, &HS256_COMPARISONS).await
        }
        Group::State => {
            let (revocations, table_size) = if options.quick { (3, 5_000) } else { (21, 100_000) };
            // The first misses set up connections and optimized code, which must not count as memory for tokens.
            let load = load(name.to_owned(), &|user| issuer.ed25519(user));
            (0..3).for_each(|round| _ = load.round("miss", round));
            let mut figures = vec![token_memory(&service, &issuer)];
            let mut workers = Vec::new();
            for _ in 0..WORKERS {
                workers.push(start_worker().await);
            }
            figures.push(revocation_time(&workers, node, &issuer, revocations).await);
            drop(workers);
            figures.push(revocation_memory(&service, node, &issuer, table_size).await);
            figures
        }
    }
}

struct Load<'a> {
    /// The start of each figure's name.
    label: String,
    service: &'a Service,
    node: &'a Authmesh,
    processes: [u32; 3],
    tokens: Vec<String>,
    requests_per_round: usize,
    hit_goal: Option<f64>,
    rounds: usize,
}

impl Load<'_> {
    async fn measure(&self, variants: &[Variant], comparisons: &[Comparison]) -> Vec<Figure> {
        // The warm-up fills the caches, and lets Node.js optimize the code.
        for round in 0..BUSY_TOKENS.div_ceil(self.requests_per_round) + 3 {
            variants.iter().for_each(|(variant, ..)| _ = self.round(variant, round));
        }
        let mut figures = self.cpu_time(variants, comparisons).await;
        figures.extend(self.latency(variants));
        figures
    }

    /// Returns the results of each variant's rounds.
    fn take_turns<T>(variants: &[Variant], rounds: usize, run: impl Fn(&str, usize) -> T) -> Vec<Vec<T>> {
        let mut results: Vec<Vec<T>> = variants.iter().map(|_| Vec::new()).collect();
        for round in 0..rounds {
            // A variant pays for the garbage of the one before it, so the order changes.
            let mut order: Vec<usize> = (0..variants.len()).collect();
            order.rotate_left(round % variants.len());
            if round % 2 == 1 {
                order.reverse();
            }
            for index in order {
                results[index].push(run(variants[index].0, round));
            }
        }
        results
    }

    fn latency(&self, variants: &[Variant]) -> Vec<Figure> {
        let times = Self::take_turns(variants, self.rounds.div_ceil(2), |variant, round| {
            latencies(self.service.port.address(), &self.requests(variant, round))
        });
        let figures = variants.iter().zip(times).map(|((_, description, _), times)| {
            let name = format!("{}: {description}, p99 latency", self.label);
            let times = times.concat();
            Figure::new(name, quantile(&times, 0.99), "µs").beside("median", median(&times))
        });
        figures.collect()
    }

    async fn cpu_time(&self, variants: &[Variant], comparisons: &[Comparison]) -> Vec<Figure> {
        let calls_before = self.calls_to_the_node().await;
        let times = Self::take_turns(variants, self.rounds, |variant, round| self.round(variant, round));
        let misses_per_round = variants.iter().map(|(variant, ..)| match *variant {
            "miss" | "recipe-miss" | "call" => self.requests_per_round,
            "mix" | "recipe-mix" => self.requests_per_round / REQUESTS_PER_MISS,
            _ => 0,
        });
        let misses = self.rounds * misses_per_round.sum::<usize>();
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
            let name = format!("{}: {}{suffix}", self.label, variants[own].1);
            let figure = Figure::new(name, median(&times[own]), "µs of CPU");
            figure.share_of(variants[reference].1, median(&times[reference]), ratio)
        };
        let figures = variants
            .iter()
            .map(|(variant, _, reference)| match (*variant, self.hit_goal) {
                ("hit" | "dependency", Some(goal)) => compare(variant, reference, "").at_most_times(goal),
                _ => compare(variant, reference, ""),
            });
        let further = comparisons.iter().map(|(variant, reference, short_name, goal)| {
            let figure = compare(variant, reference, &format!(", against the {short_name}"));
            match goal {
                Some(goal) => figure.at_most_times(*goal),
                None => figure,
            }
        });
        figures.chain(further).collect()
    }

    /// Each round continues with the next tokens.
    fn requests(&self, variant: &str, round: usize) -> Vec<String> {
        let first = round * self.requests_per_round;
        let requests = (first..first + self.requests_per_round).map(|number| {
            let is_miss = number.is_multiple_of(REQUESTS_PER_MISS);
            let variant = variant.replace("mix", if is_miss { "miss" } else { "hit" });
            request(&variant, &self.tokens[number % BUSY_TOKENS])
        });
        requests.collect()
    }

    /// The CPU time of one request, in microseconds.
    fn round(&self, variant: &str, round: usize) -> f64 {
        let requests = self.requests(variant, round);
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
