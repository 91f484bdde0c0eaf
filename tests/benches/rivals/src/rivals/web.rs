//! Compares the requests per second of a service with each middleware.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::rc::Rc;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::bench::issuer::{Issuer, NO_KEYS};
use authmesh_test_support::bench::{Figure, median, runtime};
use authmesh_test_support::gateway::{Gateway, Kind};
use authmesh_test_support::mock_provider::MockProvider;

use crate::hello::{AUTHMESH, BY_TOKEN, CHECK, MOKA, NONE, TOWER};
use crate::load::{Load, load, pin_to_cpu, requests};
use crate::{RunSize, noop};

/// Number of connections, which is enough to keep the server busy.
const CONNECTIONS: usize = 32;
/// Number of different tokens.
const TOKENS: usize = 1_000;

/// A service in a separate process, which ends when this value is dropped.
struct Service {
    child: Child,
    address: SocketAddr,
}

impl Service {
    fn start(which: &str, keys: &str, cpu: Option<usize>) -> Self {
        let mut run = Command::new(std::env::current_exe().expect("this program"));
        run.args(["serve", which, keys]).stdout(Stdio::piped());
        if let Some(cpu) = cpu {
            run.arg(cpu.to_string());
        }
        let mut child = run.spawn().expect("this program starts");
        let mut line = String::new();
        let output = child.stdout.take().expect("standard output is piped");
        BufReader::new(output)
            .read_line(&mut line)
            .expect("could not read the address of the service");
        Self {
            child,
            address: line.trim().parse().expect("an address"),
        }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Loads the services in turns. The first cycle does not count.
fn take_turns<const N: usize>(run_size: &RunSize, mut turn: impl FnMut(usize) -> Load) -> [Vec<Load>; N] {
    let mut results = [(); N].map(|()| Vec::new());
    for cycle in 0..=run_size.loads {
        for (n, results) in results.iter_mut().enumerate() {
            let load = turn(n);
            if cycle > 0 {
                results.push(load);
            }
        }
    }
    results
}

fn median_of(results: &[Load], what: impl Fn(&Load) -> f64) -> f64 {
    median(&results.iter().map(what).collect::<Vec<f64>>())
}

/// Returns the median of the ratios in each cycle, so that changes of the machine's speed cancel out.
fn ratio(results: &[Load], reference: &[Load], what: impl Fn(&Load) -> f64) -> f64 {
    median(
        &results
            .iter()
            .zip(reference)
            .map(|(one, other)| what(one) / what(other))
            .collect::<Vec<f64>>(),
    )
}

/// Measures axum with each middleware. The services and the load run on different processors.
pub(crate) fn services(run_size: &RunSize) -> Vec<Figure> {
    const SERVICES: [(&str, &str); 6] = [
        (NONE, "no authentication"),
        (AUTHMESH, "authmesh"),
        (MOKA, "moka by SHA-256, by hand"),
        (BY_TOKEN, "quick_cache by token, by hand"),
        (CHECK, "jsonwebtoken, RS256"),
        (TOWER, "tower-oauth2-resource-server, RS256"),
    ];
    let issuer = Issuer::new();
    let keys = issuer.jwks().to_string();
    let tokens: Vec<String> = (0..TOKENS).map(|n| issuer.rs256(n)).collect();
    let services = SERVICES.map(|(which, _)| Service::start(which, &keys, Some(1)));
    // Pin this thread after starting the services, because child processes inherit it.
    let results: [Vec<Load>; SERVICES.len()] = std::thread::scope(|scope| {
        let services = &services;
        let tokens = &tokens;
        let running = scope.spawn(move || {
            pin_to_cpu(0);
            let requests = requests(tokens);
            take_turns(run_size, |n| {
                let service = &services[n];
                load(
                    service.address,
                    &requests,
                    CONNECTIONS,
                    run_size.load,
                    &[service.child.id()],
                )
            })
        });
        running.join().expect("the load ends")
    });
    let mut figures = figures(
        "axum hello",
        &SERVICES.map(|(_, label)| label),
        &results,
        Frontend::Axum,
    );
    let [_, ours, moka, ..] = &results;
    let rate = |load: &Load| load.per_second;
    figures.push(
        Figure::new("axum hello: authmesh against moka", median_of(ours, rate), "requests/s")
            .share_of(SERVICES[2].1, median_of(moka, rate), ratio(ours, moka, rate))
            .at_least_times(1.05),
    );
    figures
}

/// The service and the node behind a proxy.
struct Backend {
    _idp: MockProvider,
    authmesh: Authmesh,
    service: Service,
    requests: Rc<[Vec<u8>]>,
}

impl Backend {
    async fn start() -> Self {
        let idp = MockProvider::start().await;
        let authmesh = Authmesh::start_quiet(&idp.issuer()).await;
        let tokens: Vec<String> = (0..TOKENS).map(|n| idp.token(&format!("user-{n:08}"))).collect();
        Self {
            _idp: idp,
            authmesh,
            service: Service::start(NONE, NO_KEYS, None),
            requests: requests(&tokens),
        }
    }

    /// Loads the gateway, and counts the processor time of these processes.
    fn load(&self, run_size: &RunSize, gateway: &Gateway, processes: &[u32]) -> Load {
        load(gateway.address(), &self.requests, CONNECTIONS, run_size.load, processes)
    }

    /// The processor time of one process alone for a request of its gateway.
    fn cpu_per_request<const N: usize>(&self, run_size: &RunSize, of: [(&Gateway, u32); N]) -> [f64; N] {
        let own = take_turns::<N>(run_size, |n| self.load(run_size, of[n].0, &[of[n].1]));
        own.map(|loads| median_of(&loads, |load| load.cpu))
    }
}

/// Measures nginx in front of the service. The baseline is an `auth_request` to a no-op nginx. No process is pinned,
/// because there are four.
pub(crate) fn nginx(run_size: &RunSize) -> Vec<Figure> {
    let runtime = runtime(1);
    let (backend, noop, gateways) = runtime.block_on(async {
        let backend = Backend::start().await;
        let authmesh = backend.authmesh.address();
        let service = backend.service.address;
        let noop = Gateway::noop_nginx().await;
        let gateways = [
            Gateway::start(Kind::Nginx, noop.address(), service).await,
            Gateway::start(Kind::Nginx, authmesh, service).await,
            Gateway::plain_nginx(service).await,
        ];
        (backend, noop, gateways)
    });
    let auth_pids = [Some(noop.id()), Some(backend.authmesh.id()), None];
    let results: [Vec<Load>; 3] = take_turns(run_size, |n| {
        let processes = [gateways[n].id(), backend.service.child.id()];
        let processes: Vec<u32> = processes.into_iter().chain(auth_pids[n]).collect();
        backend.load(run_size, &gateways[n], &processes)
    });
    let labels = ["asking a bare nginx", "authmesh behind auth_request", "nginx alone"];
    let mut figures = figures("nginx", &labels, &results, Frontend::Nginx);
    let [own] = backend.cpu_per_request(run_size, [(&gateways[1], backend.authmesh.id())]);
    figures.push(Figure::new(
        "nginx: processor time of authmesh alone per request",
        own,
        "us",
    ));
    figures
}

/// Measures Envoy in front of the service. The baselines are the no-op services, with and without identity headers.
pub(crate) fn envoy(run_size: &RunSize) -> Vec<Figure> {
    let runtime = runtime(1);
    let noop = [noop::CHECK, noop::WITH_IDENTITY].map(|which| Service::start(which, NO_KEYS, None));
    let (backend, gateways) = runtime.block_on(async {
        let backend = Backend::start().await;
        let authmesh = backend.authmesh.address();
        let service = backend.service.address;
        let gateways = [
            Gateway::start(Kind::EnvoyGrpc, noop[0].address, service).await,
            Gateway::start(Kind::EnvoyGrpc, noop[1].address, service).await,
            Gateway::start(Kind::EnvoyGrpc, authmesh, service).await,
        ];
        (backend, gateways)
    });
    let auth_pids = [noop[0].child.id(), noop[1].child.id(), backend.authmesh.id()];
    let results: [Vec<Load>; 3] = take_turns(run_size, |n| {
        let processes = [gateways[n].id(), backend.service.child.id(), auth_pids[n]];
        backend.load(run_size, &gateways[n], &processes)
    });
    let labels = [
        "asking a bare tonic service",
        "asking one that names the caller",
        "authmesh behind ext_authz",
    ];
    let mut figures = figures("Envoy", &labels, &results, Frontend::Envoy);
    let alone = [(&gateways[1], auth_pids[1]), (&gateways[2], auth_pids[2])];
    let [least, own] = backend.cpu_per_request(run_size, alone);
    let labels = [
        "Envoy: processor time of the one that names the caller alone per request",
        "Envoy: processor time of authmesh alone per request",
    ];
    figures.extend(
        labels
            .into_iter()
            .zip([least, own])
            .map(|(label, own)| Figure::new(label, own, "us")),
    );
    figures
}

/// Where the servers are, for the names of the charts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Frontend {
    Axum,
    Nginx,
    Envoy,
}

fn figures(chart: &'static str, labels: &[&'static str], results: &[Vec<Load>], frontend: Frontend) -> Vec<Figure> {
    let (throughput, tail, cost) = match frontend {
        Frontend::Axum => (
            "axum hello: requests per second",
            "axum hello: p99",
            "axum hello: processor time",
        ),
        Frontend::Nginx => ("nginx: requests per second", "nginx: p99", "nginx: processor time"),
        Frontend::Envoy => ("Envoy: requests per second", "Envoy: p99", "Envoy: processor time"),
    };
    let mut figures = Vec::new();
    for (label, loads) in labels.iter().zip(results) {
        let rate = |load: &Load| load.per_second;
        let mut figure = Figure::new(format!("{chart}: {label}"), median_of(loads, rate), "requests/s")
            .drawn(throughput, *label, "");
        if *label != labels[0] {
            figure = figure.share_of(labels[0], median_of(&results[0], rate), ratio(loads, &results[0], rate));
        }
        if frontend != Frontend::Axum && label.starts_with("authmesh") {
            figure = figure.at_least_times(0.9);
        }
        figures.push(figure);
        let p99 = |load: &Load| load.p99;
        let figure = Figure::new(format!("{chart}: {label}, p99"), median_of(loads, p99), "us").drawn(tail, *label, "");
        figures.push(match *label == labels[0] {
            true => figure,
            false => figure.share_of(labels[0], median_of(&results[0], p99), ratio(loads, &results[0], p99)),
        });
        let cpu = |load: &Load| load.cpu;
        figures.push(
            Figure::new(
                format!("{chart}: {label}, processor time per request"),
                median_of(loads, cpu),
                "us",
            )
            .beside(labels[0], median_of(&results[0], cpu))
            .drawn(cost, *label, ""),
        );
        let busy = median_of(loads, |load| load.busy) * 100.0;
        figures.push(Figure::new(
            format!("{chart}: {label}, processor usage"),
            busy,
            "% of one processor",
        ));
    }
    figures
}
