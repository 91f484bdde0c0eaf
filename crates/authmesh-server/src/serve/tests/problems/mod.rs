//! Causes every kind of problem, and checks that every view shows it until its cause is removed. Time is virtual, and
//! stands still while a command runs.

mod environment;
mod fixture;
mod mocks;

use authmesh_core::internal::{PROBLEM_KINDS, ProblemKind};
use authmesh_core::ports::UpstreamFault;
use tokio::time::{advance, sleep};

use super::logs::CapturedLog;
use super::*;
use crate::serve::base::problems::SERVER_PROBLEM_KINDS;

use environment::Environment;
use fixture::{Fixture, Traffic};
use mocks::{Conditions, Response};

const STEP: Duration = Duration::from_millis(500);

/// The kind of problem, a part of its cause, the traffic, and what goes wrong.
type Case = (&'static str, &'static str, Traffic, fn(&mut Conditions));

#[rustfmt::skip]
const CASES: &[Case] = &[
    ("blind", "unavailable", Traffic::None, |c| (c.is_redis_down, c.is_gossip_cut) = (true, true)),
    ("redis_unavailable", "unavailable", Traffic::None, |c| c.is_redis_down = true),
    ("redis_slow", "longer than 250 ms", Traffic::None, |c| c.is_redis_slow = true),
    ("commits_failing", "NOPERM", Traffic::Revocations, |c| c.are_commits_refused = true),
    ("pubsub_failing", "NOPERM", Traffic::None, |c| c.is_pubsub_denied = true),
    ("redis_connections_failing", "WRONGPASS", Traffic::None, |c| c.is_password_outdated = true),
    ("redis_unconfirmed", "no Sentinel", Traffic::None, |c| c.are_sentinels_down = true),
    ("redis_primary_isolated", "its replicas", Traffic::None, |c| c.are_replicas_lost = true),
    ("replication_unsafe", "rejects WAIT", Traffic::None, |c| c.is_wait_denied = true),
    ("redis_full", "OOM", Traffic::CacheReads, |c| c.is_redis_full = true),
    ("redis_evicting", "values are gone", Traffic::CacheReads, |c| c.is_redis_evicting = true),
    ("gossip_unreachable", "UDP", Traffic::None, |c| c.is_gossip_cut = true),
    ("gossip_sync_failing", "TCP connections to it fail", Traffic::NoneSinceStart, |c| c.is_gossip_tcp_blocked = true),
    ("member_outdated", "current protocol", Traffic::None, |c| c.is_member_outdated = true),
    ("snapshot_failing", "No such file", Traffic::Revocations, |c| c.is_snapshot_folder_gone = true),
    ("snapshot_shared", "is locked", Traffic::NoneSinceStart, |c| c.is_snapshot_locked = true),
    ("revocations_near_limit", "limit of 10", Traffic::TokenRevocations, |c| c.is_flooded_with_revocations = true),
    ("revocations_waiting", "limit is 8192", Traffic::RevocationBatches, |c| c.are_commits_refused = true),
    ("tags_at_limit", "limit of 10", Traffic::Tags, |c| c.is_flooded_with_tags = true),
    ("sign_outs_failing", "403", Traffic::SignOuts, |c| c.are_sign_outs_denied = true),
    ("sign_out_differs", "no `sign_out`", Traffic::NoneUntilRestart, |c| c.does_only_member_call_provider = true),
    ("clock_wrong", "10 min ahead", Traffic::None, |c| c.clock_lead_seconds = 600),
    ("clock_skew", "ahead of Redis", Traffic::None, |c| c.clock_lead_seconds = 10),
    ("keys_missing", "no route", Traffic::NoneSinceStart, |c| c.is_jwks_down = true),
    ("keys_refresh_failing", "trusted for another", Traffic::KeyRefreshes, |c| c.is_jwks_down = true),
    ("key_refused", "reuses the kid", Traffic::KeyRefreshes, |c| c.is_kid_reused = true),
    ("key_store_failing", "no route", Traffic::NoneSinceStart, |c| c.is_key_store_down = true),
    ("issuer_mismatch", "discovery document", Traffic::NoneSinceStart, |c| c.has_trailing_slash_in_discovery = true),
    ("issuer_name_differs", "another name", Traffic::NoneUntilRestart, |c| c.is_application_renamed = true),
    ("logouts_ineffective", "no subject (sub)", Traffic::Logouts, |c| c.do_logouts_lack_sub = true),
    ("credentials_rejected", "no route", Traffic::NoneSinceStart, |c| c.rechecks = Response::Fails(UpstreamFault::Configuration)),
    ("provider_failing", "no route", Traffic::NoneSinceStart, |c| c.introspection = Response::Fails(UpstreamFault::Unreachable)),
    // Anyone can cause these three with invalid tokens.
    ("provider_calls_dropped", "too many", Traffic::OpaquePairs, |c| c.is_provider_slow = true),
    ("token_checks_failing", "no route", Traffic::OpaqueSinceStart, |c| c.introspection = Response::FailsForClients(UpstreamFault::Configuration)),
    ("tokens_inactive", "every token as inactive", Traffic::OpaqueSinceStart, |c| c.introspection = Response::Inactive),
    ("token_lifetime_exceeded", "more than 86400 s", Traffic::OpaqueSinceStart, |c| c.introspection = Response::ActiveForDecades),
    ("rechecks_failing", "no route", Traffic::Signed, |c| c.rechecks = Response::FailsForClients(UpstreamFault::InvalidResponse)),
    ("rechecks_reject_all", "every token as inactive", Traffic::SignedSinceStart, |c| c.rechecks = Response::Inactive),
    ("rechecks_behind", "after its recheck was due", Traffic::OneSigned, |c| c.rechecks = Response::FailsForClients(UpstreamFault::Timeout)),
    ("rechecks_unsupported", "openid", Traffic::Signed, |c| c.rechecks = Response::Declines),
    ("file_unusable", "Keeping the current password", Traffic::None, |c| c.is_password_file_empty = true),
    ("certificate_expiring", "expires at", Traffic::None, |c| c.days_until_expiry = Some(13)),
    ("certificate_invalid", "expired at", Traffic::NoneSinceStart, |c| c.days_until_expiry = Some(-1)),
    ("cache_source_failing", "recent loads", Traffic::CacheReads, |c| c.is_cache_source_down = true),
    ("cache_writes_refused", "got `busy`", Traffic::CacheReads, |c| c.is_flooded_with_writes = true),
    ("database_failing", "no route", Traffic::ApiKeys, |c| c.is_database_down = true),
    ("restart_needed", "server.drain", Traffic::None, |c| c.has_config_changed = true),
    ("audit_file_failing", "no space", Traffic::Lines, |c| c.is_output_broken = true),
    ("log_lines_dropped", "no space", Traffic::Lines, |c| c.is_output_broken = true),
    ("telemetry_failing", "HTTP 401", Traffic::Spans, |c| c.is_collector_down = true),
    ("state_dir_unusable", "No such file", Traffic::NoneUntilRestart, |c| c.is_state_dir_missing = true),
    ("snapshot_unused", "another file", Traffic::NoneUntilRestart, |c| c.is_snapshot_moved = true),
    ("admin_api_disabled", "cannot listen", Traffic::NoneUntilRestart, |c| c.is_admin_port_taken = true),
    ("connections_refused", "open files", Traffic::Connections, |c| c.are_connections_too_many = true),
    ("proxy_headers_missing", "one method", Traffic::ProxyRequests, |c| c.does_proxy_omit_method = true),
    ("follower_refused", "orders=AUDIENCE", Traffic::FollowerCalls, |c| c.is_refused_service_running = true),
];

async fn check(kind: &'static ProblemKind, (name, cause, traffic, fault): Case, log: &CapturedLog) {
    let mut environment = Environment::new();
    let is_since_start = [
        Traffic::NoneSinceStart,
        Traffic::NoneUntilRestart,
        Traffic::OpaqueSinceStart,
        Traffic::SignedSinceStart,
    ]
    .contains(&traffic);
    if is_since_start {
        environment.change(fault);
    }
    let mut fixture = Fixture::start(&environment).await;
    fixture.start_part(&environment, kind).await;
    // Waiting for the log shows that the node finds the problem without being asked.
    let until_logged = async |traffic, level: &[&str], part: &str| {
        let is_match = |line: &String| line.contains(part) && level.iter().any(|level| line.contains(level));
        for step in 0..1000 {
            if log.with(&format!("problem=\"{name}\"")).iter().any(is_match) {
                return;
            }
            fixture.send(traffic, step).await;
            sleep(STEP).await;
        }
        panic!("{name} was not logged at {level:?}:\n{}", log.text());
    };
    sleep(Duration::from_secs(5)).await;
    if !is_since_start {
        assert_eq!(log.with("problem="), Vec::<String>::new(), "a healthy start");
        environment.change(fault);
    }
    until_logged(traffic, &[" WARN ", " ERROR "], cause).await;
    // The second member has the same problems with Redis and gossip, and may have logged them first.
    sleep(Duration::from_secs(2)).await;
    assert_eq!(fixture.views(kind, cause).await, [true; 6], "{name}:\n{}", log.text());

    environment.change(|_| {});
    if let Some(expiry) = kind.expiry {
        advance(expiry).await;
    }
    if traffic == Traffic::NoneUntilRestart {
        fixture.stop().await;
        environment = Environment::new();
        fixture = Fixture::start(&environment).await;
        fixture.start_part(&environment, kind).await;
    } else {
        until_logged(traffic, &[" INFO "], "").await;
    }
    for step in 0..1000 {
        if fixture.node.mesh.health().problems.is_empty() {
            break;
        }
        fixture.send(traffic, step).await;
        sleep(STEP).await;
    }
    assert_eq!(fixture.views(kind, cause).await, [false; 6], "{name}:\n{}", log.text());
    fixture.stop().await;
}

#[test]
fn every_problem_is_in_every_view_until_its_cause_is_removed() {
    let kinds: Vec<_> = PROBLEM_KINDS.iter().chain(SERVER_PROBLEM_KINDS).collect();
    let names: Vec<_> = kinds.iter().map(|kind| kind.name).collect();
    assert_eq!(
        names,
        CASES.iter().map(|case| case.0).collect::<Vec<_>>(),
        "each kind needs a case"
    );

    // A failing case panics in its own thread, so that it does not hide the other cases.
    let fails = |(kind, case): &(&&'static ProblemKind, &Case)| {
        let kind = **kind;
        let case = **case;
        let thread = std::thread::spawn(move || {
            let (log, _guard) = CapturedLog::begin();
            // Files are reloaded on the runtime's other threads, whose lines belong to the log too.
            let subscriber = tracing::dispatcher::get_default(Clone::clone);
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.on_thread_start(move || std::mem::forget(tracing::dispatcher::set_default(&subscriber)));
            let runtime = runtime.enable_all().start_paused(true).build().unwrap();
            runtime.block_on(Box::pin(check(kind, case, &log)));
        });
        thread.join().is_err()
    };
    let failed = kinds.into_iter().zip(CASES).filter(fails).map(|(kind, _)| kind.name);
    assert_eq!(failed.collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn problems_with_a_provider_end_without_further_tokens() {
    use Traffic::{KeyRefreshes, OpaqueSinceStart as Opaque};
    use UpstreamFault::{InvalidResponse, Unreachable};
    // The second field is the time in seconds within which the problem must end.
    type Recovery = (&'static str, u64, Traffic, fn(&mut Conditions));
    #[rustfmt::skip]
    let cases: [Recovery; 5] = [
        ("keys_refresh_failing", 35, KeyRefreshes, |c| c.is_jwks_down = true),
        ("provider_failing", 35, Opaque, |c| c.introspection = Response::Fails(InvalidResponse)),
        ("provider_failing", 35, Opaque, |c| c.introspection = Response::FailsForClients(Unreachable)),
        ("token_checks_failing", 640, Opaque, |c| c.introspection = Response::FailsForClients(InvalidResponse)),
        ("tokens_inactive", 640, Opaque, |c| c.introspection = Response::Inactive),
    ];
    for (kind, seconds, traffic, fault) in cases {
        let environment = Environment::new();
        let fixture = Fixture::start(&environment).await;
        let mesh = &fixture.node.mesh;
        sleep(Duration::from_secs(10)).await;
        environment.change(fault);
        for step in 0..15 {
            fixture.send(traffic, step).await;
            sleep(STEP / 2).await;
        }
        assert_eq!(causes(mesh, kind).len(), 1, "{kind}: {:#?}", mesh.health());
        environment.change(|_| {});
        advance(Duration::from_secs(seconds - 30)).await;
        sleep(Duration::from_secs(30)).await;
        let health = mesh.health();
        let is_open = health.upstreams.iter().any(|upstream| upstream.circuit_open());
        assert!(health.problems.is_empty(), "{kind}: {health:#?}");
        assert!(!is_open, "{kind}: {health:#?}");
        fixture.stop().await;
    }
}
