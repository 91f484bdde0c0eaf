//! Compares the requests per second of a service with each middleware.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::rc::Rc;

use authmesh_tests::authmesh::Authmesh;
use authmesh_tests::bench::issuer::{Issuer, NO_KEYS};
use authmesh_tests::bench::{Figure, median, runtime};
use authmesh_tests::gateway::{Gateway, Kind};
use authmesh_tests::idp_double::IdpDouble;

use crate::hello::{AUTHMESH, BY_HAND, CHECK, NONE, TOWER};
use crate::load::{Load, load, requests, stay_on};
use crate::{Effort, bare};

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
    fn start(which: &str, keys: &str, processor: Option<usize>) -> Self {
        let mut run = Command::new(std::env::current_exe().expect("this program"));
        run.args(["serve", which, keys]).stdout(Stdio::piped());
        if let Some(processor) = processor {
            run.arg(processor.to_string());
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
fn take_turns<const N: usize>(effort: &Effort, mut turn: impl FnMut(usize) -> Load) -> [Vec<Load>; N] {
    let mut results = [(); N].map(|()| Vec::new());
    for cycle in 0..=effort.loads {
        for (n, results) in results.iter_mut().enumerate() {
            let load = turn(n);
            if cycle > 0 {
                results.push(load);
            }
        }
    }
    results
}

fn middle(results: &[Load], what: impl Fn(&Load) -> f64) -> f64 {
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
pub(crate) fn services(effort: &Effort) -> Vec<Figure> {
    const SERVICES: [(&str, &str); 5] = [
        (NONE, "no authentication"),
        (AUTHMESH, "authmesh"),
        (BY_HAND, "moka by SHA-256, by hand"),
        (CHECK, "jsonwebtoken, RS256"),
        (TOWER, "tower-oauth2-resource-server, RS256"),
    ];
    let issuer = Issuer::new();
    let keys = issuer.jwks().to_string();
    let tokens: Vec<String> = (0..TOKENS).map(|n| issuer.rs256(n)).collect();
    let services = SERVICES.map(|(which, _)| Service::start(which, &keys, Some(1)));
    // Pin this thread after starting the services, because child processes inherit it.
    let results: [Vec<Load>; SERVICES.len()] = std::thread::scope(|scope| {
        let (services, tokens) = (&services, &tokens);
        let running = scope.spawn(move || {
            stay_on(0);
            let requests = requests(tokens);
            take_turns(effort, |n| {
                let service = &services[n];
                load(
                    service.address,
                    &requests,
                    CONNECTIONS,
                    effort.load,
                    &[service.child.id()],
                )
            })
        });
        running.join().expect("the load ends")
    });
    let mut figures = figures("axum hello", &SERVICES.map(|(_, label)| label), &results, Place::Axum);
    let ([_, ours, by_hand, ..], rate) = (&results, |load: &Load| load.per_second);
    figures.push(
        Figure::new("axum hello: authmesh against moka", middle(ours, rate), "requests/s")
            .share_of(SERVICES[2].1, middle(by_hand, rate), ratio(ours, by_hand, rate))
            .at_least_times(1.05),
    );
    figures
}

/// What a proxy in front of the service asks.
struct Behind {
    _idp: IdpDouble,
    authmesh: Authmesh,
    service: Service,
    requests: Rc<[Vec<u8>]>,
}

impl Behind {
    async fn start() -> Self {
        let idp = IdpDouble::start().await;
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
    fn load(&self, effort: &Effort, gateway: &Gateway, processes: &[u32]) -> Load {
        load(gateway.address(), &self.requests, CONNECTIONS, effort.load, processes)
    }

    /// The processor time of one process alone for a request of its gateway.
    fn own<const N: usize>(&self, effort: &Effort, of: [(&Gateway, u32); N]) -> [f64; N] {
        let own = take_turns::<N>(effort, |n| self.load(effort, of[n].0, &[of[n].1]));
        own.map(|loads| middle(&loads, |load| load.processor))
    }
}

/// Measures nginx in front of the service: no `auth_request` can be faster than one to another nginx that says 200 to all. No process
/// is pinned, because there are four.
pub(crate) fn nginx(effort: &Effort) -> Vec<Figure> {
    let runtime = runtime(1);
    let (behind, bare, gateways) = runtime.block_on(async {
        let behind = Behind::start().await;
        let (authmesh, service) = (behind.authmesh.address(), behind.service.address);
        let bare = Gateway::noop_nginx().await;
        let gateways = [
            Gateway::start(Kind::Nginx, bare.address(), service).await,
            Gateway::start(Kind::Nginx, authmesh, service).await,
            Gateway::plain_nginx(service).await,
        ];
        (behind, bare, gateways)
    });
    let asked = [Some(bare.id()), Some(behind.authmesh.id()), None];
    let results: [Vec<Load>; 3] = take_turns(effort, |n| {
        let processes = [gateways[n].id(), behind.service.child.id()];
        let processes: Vec<u32> = processes.into_iter().chain(asked[n]).collect();
        behind.load(effort, &gateways[n], &processes)
    });
    let labels = ["asking a bare nginx", "authmesh behind auth_request", "nginx alone"];
    let mut figures = figures("nginx", &labels, &results, Place::Nginx);
    let [own] = behind.own(effort, [(&gateways[1], behind.authmesh.id())]);
    figures.push(Figure::new(
        "nginx: processor time of authmesh alone per request",
        own,
        "us",
    ));
    figures
}

/// Measures Envoy in front of the service: no `ext_authz` can be faster than one to a tonic service that allows all, and none that names
/// the caller faster than one that always names the same.
pub(crate) fn envoy(effort: &Effort) -> Vec<Figure> {
    let runtime = runtime(1);
    let bare = [bare::CHECK, bare::NAMES].map(|which| Service::start(which, NO_KEYS, None));
    let (behind, gateways) = runtime.block_on(async {
        let behind = Behind::start().await;
        let (authmesh, service) = (behind.authmesh.address(), behind.service.address);
        let gateways = [
            Gateway::start(Kind::EnvoyGrpc, bare[0].address, service).await,
            Gateway::start(Kind::EnvoyGrpc, bare[1].address, service).await,
            Gateway::start(Kind::EnvoyGrpc, authmesh, service).await,
        ];
        (behind, gateways)
    });
    let asked = [bare[0].child.id(), bare[1].child.id(), behind.authmesh.id()];
    let results: [Vec<Load>; 3] = take_turns(effort, |n| {
        let processes = [gateways[n].id(), behind.service.child.id(), asked[n]];
        behind.load(effort, &gateways[n], &processes)
    });
    let labels = [
        "asking a bare tonic service",
        "asking one that names the caller",
        "authmesh behind ext_authz",
    ];
    let mut figures = figures("Envoy", &labels, &results, Place::Envoy);
    let alone = [(&gateways[1], asked[1]), (&gateways[2], asked[2])];
    let [least, own] = behind.own(effort, alone);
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
enum Place {
    Axum,
    Nginx,
    Envoy,
}

fn figures(chart: &'static str, labels: &[&'static str], results: &[Vec<Load>], place: Place) -> Vec<Figure> {
    let (throughput, tail, cost) = match place {
        Place::Axum => (
            "axum hello: requests per second",
            "axum hello: p99",
            "axum hello: processor time",
        ),
        Place::Nginx => ("nginx: requests per second", "nginx: p99", "nginx: processor time"),
        Place::Envoy => ("Envoy: requests per second", "Envoy: p99", "Envoy: processor time"),
    };
    let mut figures = Vec::new();
    for (label, loads) in labels.iter().zip(results) {
        let rate = |load: &Load| load.per_second;
        let mut figure =
            Figure::new(format!("{chart}: {label}"), middle(loads, rate), "requests/s").drawn(throughput, *label, "");
        if *label != labels[0] {
            figure = figure.share_of(labels[0], middle(&results[0], rate), ratio(loads, &results[0], rate));
        }
        if place != Place::Axum && label.starts_with("authmesh") {
            figure = figure.at_least_times(0.9);
        }
        figures.push(figure);
        let p99 = |load: &Load| load.p99;
        let figure = Figure::new(format!("{chart}: {label}, p99"), middle(loads, p99), "us").drawn(tail, *label, "");
        figures.push(match *label == labels[0] {
            true => figure,
            false => figure.share_of(labels[0], middle(&results[0], p99), ratio(loads, &results[0], p99)),
        });
        let processor = |load: &Load| load.processor;
        figures.push(
            Figure::new(
                format!("{chart}: {label}, processor time per request"),
                middle(loads, processor),
                "us",
            )
            .beside(labels[0], middle(&results[0], processor))
            .drawn(cost, *label, ""),
        );
        let busy = middle(loads, |load| load.busy) * 100.0;
        figures.push(Figure::new(
            format!("{chart}: {label}, processor usage"),
            busy,
            "% of one processor",
        ));
    }
    figures
}
