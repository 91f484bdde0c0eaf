//! Calls each feature through each interface that offers it, to find calls that are slower than they need to be.
//!
//! Each row has a small input and one of ten times the usual size. Redis and PostgreSQL are first on loopback, and
//! then 2 ms away. The round trips are those of the second run. `--part` takes a group of `features.rs`: `tokens`,
//! `revocations`, `cache` or `records`. `AUTHMESH_BIN` selects the server.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod cli;
mod clients;
mod deployment;
mod features;
mod http;
mod inputs;
mod link;
mod report;
mod sdk;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use authmesh_test_support::bench::{self, Options, median};

use self::clients::Clients;
use self::deployment::Deployment;
use self::features::{Feature, GROUPS, Interface, Size};
use self::report::{Row, Sample};

const DISTANCE: Duration = Duration::from_millis(2);
const MAX_ROUNDS: usize = 7;
/// No further round of a sample starts after this time.
const SAMPLE_TIME: Duration = Duration::from_millis(200);

fn main() -> ExitCode {
    bench::run("interfaces", |options| {
        authmesh_benches::server().expect("the server builds");
        let runtime = bench::runtime(2);
        let [near, far] = [Duration::ZERO, DISTANCE].map(|distance| runtime.block_on(measure_all(options, distance)));
        report::print_table(&near, &far);
        report::build_figures(&far)
    })
}

async fn measure_all(options: &Options, distance: Duration) -> Vec<Row> {
    let deployment = Deployment::start(distance).await;
    let mut clients = Clients::start(&deployment);
    let mut rows = Vec::new();
    for (_, features) in GROUPS.iter().filter(|(group, _)| options.wants(group)) {
        for feature in *features {
            for &interface in feature.interfaces {
                let mut samples = Vec::new();
                for size in feature.size.choose(options.quick) {
                    samples.push(measure(&deployment, &mut clients, feature, interface, size).await);
                }
                rows.push(Row {
                    feature,
                    interface,
                    samples,
                });
            }
        }
    }
    clients.stop();
    deployment.stop().await;
    rows
}

/// Takes the medians of several calls, which leaves out the periodic requests of the nodes.
async fn measure(
    deployment: &Deployment,
    clients: &mut Clients,
    feature: &Feature,
    interface: Interface,
    size: usize,
) -> Sample {
    let links = match interface {
        Interface::Sdk => &deployment.sdk_links,
        _ => &deployment.server_links,
    };
    let [mut times, mut redis_trips, mut database_trips] = [const { Vec::new() }; 3];
    let started_at = Instant::now();
    while times.len() < MAX_ROUNDS && (times.is_empty() || started_at.elapsed() < SAMPLE_TIME) {
        let call = inputs::prepare(deployment, feature, size).await;
        let mut time = Duration::ZERO;
        for _ in 0..=usize::from(feature.input.is_used_twice()) {
            links.take_round_trips();
            time = match interface {
                Interface::Sdk => time_call(sdk::execute(&deployment.sdk, &call)).await,
                Interface::Http => time_call(http::execute(deployment, &call)).await,
                Interface::Cli => cli::execute(deployment, &call),
                language => clients.execute(language, &call),
            };
        }
        let [redis, database] = links.take_round_trips();
        times.push(time.as_secs_f64() * 1e3);
        redis_trips.push(f64::from(redis));
        database_trips.push(f64::from(database));
        if matches!(feature.size, Size::Items(_)) {
            deployment.delete_records();
        }
    }
    Sample {
        size,
        millis: median(&times),
        redis_trips: median(&redis_trips),
        database_trips: median(&database_trips),
    }
}

async fn time_call(call: impl Future<Output = ()>) -> Duration {
    let started_at = Instant::now();
    call.await;
    started_at.elapsed()
}
