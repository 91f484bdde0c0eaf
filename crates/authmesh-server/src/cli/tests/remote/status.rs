//! `authmesh status`.

use serde_json::{Value, json};

use super::members::member;
use crate::cli::common::io::Exit;
use crate::cli::tests::stub::Stub;
use crate::cli::tests::{CREDENTIAL, authmesh, with_fields};

fn stats() -> Value {
    json!({
        "node": "orders-5d", "version": "0.4.1", "uptime_seconds": 7_300,
        "counts": { "hits": 98_700, "verified": 1_204, "blind_hits": 2, "blind_verified": 1, "refused": 12, "revoked": 1, "could_not_ask": 0,
                    "follower_hits": 0, "more": 1 },
        "hit_rate": 0.987, "verdicts": 1_000, "verdict_bytes": 1_572_864, "entries": 0, "entry_bytes": 0, "marks": 1,
        "invalidated_tags": 2,
        "outbox": 0,
    })
}

fn health() -> Value {
    json!({
        "status": "ok", "coherent": true, "blind_for_seconds": null, "ready": true, "problems": [],
        "redis": "connected", "rechecks": [], "files": [],
        "issuers": [
            { "issuer": "https://login.example.com", "keys": 3, "skipped": ["keys[3]: use is not sig"], "generation": 17,
              "age_seconds": 245, "source": "l2", "trusted": true, "trusted_seconds": 86_155, "failures": 0, "circuit_open": false,
              "trouble": null },
        ],
        "upstreams": [{ "issuer": "https://partner.example.com", "failures": 0, "open": false, "trouble": null }],
    })
}

fn members() -> Value {
    json!({ "members": [
        member("orders-5d", "a1", true, json!({ "this": true })),
        member("orders-7\u{1b}", "b2", false, json!({ "address": "10.0.0.7:7946" })),
    ] })
}

fn node(stats: (u16, &Value), health: (u16, &Value), members: (u16, &Value)) -> Stub {
    Stub::start(&[
        ("/v1/stats", stats.0, stats.1.to_string()),
        ("/v1/health", health.0, health.1.to_string()),
        ("/v1/members", members.0, members.1.to_string()),
        ("/v1/followers", 200, json!({ "services": [] }).to_string()),
    ])
}

#[test]
fn status_is_shown_without_the_list_of_members() {
    let unavailable = json!({ "title": "store", "detail": "Redis at 127.0.0.1:1 cannot be reached" });
    let mut blind = health();
    blind["status"] = json!("blind");
    blind["coherent"] = json!(false);
    blind["blind_for_seconds"] = json!(7);
    let stub = node((200, &stats()), (200, &blind), (503, &unavailable));
    let output = stub.run(&["status"]);
    output
        .assert_exit(Exit::CheckFailed)
        .assert_stdout_has("blind for 7 s")
        .assert_stdout_has("members unknown");
    output.assert_stdout_has("Redis at 127.0.0.1:1 cannot be reached");
    let stub = node((200, &stats()), (200, &blind), (503, &unavailable));
    let output = stub.run(&["status", "--json"]);
    let shown = output.json();
    assert_eq!(
        (output.exit, &shown["members"]),
        (Exit::CheckFailed, &Value::Null),
        "{output:?}"
    );
}

#[test]
fn a_cache_limit_is_cancelled_at_the_node_that_set_it() {
    let mut stats = stats();
    for (field, advice) in [
        ("follower_age_limit", "on` at the node that set the limit to cancel"),
        ("verdict_age_limit", "on` to cancel"),
    ] {
        stats[field] = json!({ "max_age_seconds": 0, "ends_in_seconds": 60 });
        let stub = node((200, &stats), (200, &health()), (200, &members()));
        stub.run(&["status"]).assert_stdout_has(advice);
    }
}

#[test]
fn the_node_of_the_same_environment_is_found() {
    let stub = node((200, &stats()), (200, &health()), (200, &members()));
    let listen = stub.url.trim_start_matches("http://");
    let everywhere = listen.replace("127.0.0.1", "0.0.0.0");
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(path("token"), CREDENTIAL).unwrap();
    let issuer = "[[issuers]]\nurl = \"https://a\"\naudience = \"a\"\n";
    let admin = format!("{issuer}[admin]\nlisten = \"{listen}\"\ntoken_file = \"token\"\n");
    std::fs::write(path("authmesh.toml"), admin).unwrap();
    let token = ("AUTHMESH_ADMIN_TOKEN", CREDENTIAL);
    for env in [
        [("AUTHMESH_ADMIN_LISTEN", listen), token],
        [("AUTHMESH_ADMIN_LISTEN", &everywhere), token],
        [
            ("AUTHMESH_ADMIN_LISTEN", listen),
            ("AUTHMESH_ADMIN_TOKEN_FILE", &path("token")),
        ],
        [("AUTHMESH_CONFIG", &path("authmesh.toml")), ("HOME", "/")],
        // A file that only the node can read.
        [("AUTHMESH_CONFIG", &path("absent")), token],
    ] {
        let mut command = authmesh(&["status"]);
        for (name, value) in env {
            command = command.env(name, value);
        }
        if env[0].1.ends_with("absent") {
            command = command.env("AUTHMESH_ADMIN_LISTEN", listen);
        }
        assert_eq!(command.run().exit, Exit::Success, "{env:?}");
    }
    // Explicit options take precedence.
    let elsewhere = authmesh(&["status"])
        .at(&stub.url)
        .env("AUTHMESH_ADMIN_LISTEN", "127.0.0.1:1");
    assert_eq!(elsewhere.run().exit, Exit::Success);
}

#[test]
fn healthy_nodes_give_exit_code_0() {
    let stub = node((200, &stats()), (200, &health()), (200, &members()));
    stub.run(&["status"]).assert_output(
        Exit::Success,
        "node orders-5d   ok, coherent, ready   1 of 2 nodes live   issuers 2 of 2 ok\n\
         \x20 uptime   2 h, version 0.4.1\n\
         \x20 hit rate 98.7 %\n\
         \x20 requests 98,700 hits, 1,204 verified, 12 rejected, 1 revoked, 3 while blind, 0 failed (issuer unavailable)\n\
         \x20 memory   1,000 cached tokens (1.5 MiB), 0 data entries (0 B), 1 revocation, 2 invalidated tags\n\
         \n\
         node        live   seen        version   address\n\
         orders-5d   yes    this node   0.4.1     -\n\
         orders-7?   no     12 s ago    0.4.1     10.0.0.7:7946\n\
         \n\
         issuer                      trusted   trusted for   keys   ignored   JWKS age   source   generation   circuit   failures\n\
         https://login.example.com   yes       23 h          3      1         4 min      l2       17           closed    0\n\
         \n\
         issuer (remote validation)    circuit   failures\n\
         https://partner.example.com   closed    0\n",
    );
    let seen = stub.seen();
    let targets: Vec<_> = seen
        .iter()
        .map(|seen| (seen.method.as_str(), seen.target.as_str()))
        .collect();
    assert_eq!(
        targets,
        [
            ("GET", "/v1/followers"),
            ("GET", "/v1/health"),
            ("GET", "/v1/members"),
            ("GET", "/v1/stats")
        ]
    );
    assert!(seen.iter().all(|seen| seen.bearer == format!("Bearer {CREDENTIAL}")));
}

#[test]
fn unhealthy_nodes_give_exit_code_1() {
    let mut unhealthy = health();
    unhealthy["status"] = "blind".into();
    unhealthy["coherent"] = false.into();
    unhealthy["ready"] = false.into();
    unhealthy["blind_for_seconds"] = 90.into();
    unhealthy["issuers"][0]["trusted"] = false.into();
    unhealthy["issuers"][0]["trouble"] = "connection refused".into();
    unhealthy["issuers"][0]["circuit_open"] = true.into();
    unhealthy["upstreams"][0] =
        json!({ "issuer": "https://partner.example.com", "failures": 7, "open": true, "trouble": "HTTP 500" });
    let mut late = stats();
    late["outbox"] = 2.into();
    late["hit_rate"] = Value::Null;
    for status in [200, 503] {
        let stub = node((200, &late), (status, &unhealthy), (200, &members()));
        let output = stub.run(&["status"]);
        output.assert_exit(Exit::CheckFailed);
        for says in [
            "blind, blind for 1 min, not ready",
            "issuers 1 of 2 ok",
            "  no        -             3 ",
            "https://partner.example.com   open      7\n",
            "  hit rate -\n",
            "  outbox   2 updates are waiting to be committed\n",
        ] {
            output.assert_stdout_has(says);
        }
    }
    unhealthy["blind_for_seconds"] = Value::Null;
    let stub = node((200, &late), (200, &unhealthy), (200, &members()));
    stub.run(&["status"]).assert_stdout_has("blind since startup");
}

#[test]
fn status_explains_coherence_by_gossip() {
    let mut stats = stats();
    stats["gossip"] =
        json!({ "members": 2, "up": 1, "ring": 1_204, "unpositioned": 3, "lost_statements": 1, "counts": {} });
    let gossip = |changes: Value| {
        let mut health = health();
        let gossip = json!({
            "joined": true, "forgotten": false, "vouched": true, "coherent_by_redis": false, "coherent_by_gossip": true,
            "members": 2, "waits_for": [], "evidence_age_ms": 140, "redis_proof_age_seconds": 65,
        });
        health["gossip"] = with_fields(gossip, changes);
        health
    };
    let output = |health: &Value| {
        let stub = node((200, &stats), (200, health), (200, &members()));
        stub.run(&["status"]).stdout
    };
    let text = output(&gossip(json!({})));
    let rows = "  lease    held through gossip, last proof from Redis 1 min ago\n\
                \x20 view     2 other members, 1 reachable, oldest evidence 140 ms old\n\
                \x20 recent   1,204 updates, 3 not yet in the revocation log, 1 lost\n";
    assert!(text.contains(rows), "{text}");
    assert!(!text.contains("  waiting  "), "{text}");

    let late = json!({
        "joined": false, "coherent_by_gossip": false, "waits_for": ["b", "c\u{1b}"], "evidence_age_ms": null,
        "redis_proof_age_seconds": null,
    });
    let text = output(&gossip(late));
    let rows = "  lease    none\n\
                \x20 view     2 other members, 1 reachable, evidence incomplete, this node is not admitted yet\n\
                \x20 waiting  to be admitted by b, c?\n";
    assert!(text.contains(rows), "{text}");

    let both = output(&gossip(json!({ "coherent_by_redis": true })));
    assert!(
        both.contains("  lease    held through Redis and gossip, last"),
        "{both}"
    );
    let mut in_development = gossip(json!({ "coherent_by_redis": true }));
    in_development["redis"] = "not_used".into();
    let text = output(&in_development);
    assert!(text.contains("shared memory and gossip"), "{text}");
    assert!(!text.contains("Redis"), "{text}");
}

#[test]
fn problems_follow_the_headline() {
    let problem = json!({
        "kind": "rechecks_failing", "subject": "https://login.example.com", "severity": "degraded", "for_seconds": 70,
        "summary": "rechecks fail", "cause": "HTTP 500\u{1b}", "remedy": "Check the provider.",
    });
    let changes = json!({ "status": "degraded", "problems": [problem], "blind_in_seconds": 3_500 });
    let stub = node(
        (200, &stats()),
        (200, &with_fields(health(), changes)),
        (200, &members()),
    );
    stub.run(&["status"]).assert_exit(Exit::CheckFailed).assert_stdout_has(
        "node orders-5d   degraded, coherent, ready, blind in 58 min   1 of 2 nodes live   issuers 1 of 2 ok\n\
         \x20 degraded https://login.example.com: rechecks fail (rechecks_failing, for 1 min)\n\
         \x20          cause: HTTP 500?\n\
         \x20          remedy: Check the provider.\n\
         \x20 uptime ",
    );
}

#[test]
fn json_combines_the_responses() {
    let stub = node((200, &stats()), (200, &health()), (200, &members()));
    let output = stub.run(&["status", "--json"]);
    output.assert_exit(Exit::Success);
    let combined = output.json();
    assert_eq!(
        combined,
        json!({ "stats": stats(), "health": health(), "members": members()["members"], "services": [] })
    );
}

#[test]
fn failed_requests_give_exit_code_2() {
    let problem = json!({ "title": "Unauthorized" });
    for (stats, health, members) in [
        ((401, &problem), (200, &health()), (200, &members())),
        ((200, &stats()), (401, &problem), (200, &members())),
        ((200, &stats()), (200, &health()), (500, &problem)),
    ] {
        let stub = node(stats, health, members);
        stub.run(&["status"]).assert_error("Unauthorized");
    }
    let stub = node((200, &stats()), (503, &problem), (200, &members()));
    stub.run(&["status"]).assert_error("unexpected response from");
    authmesh(&["status"])
        .at("http://127.0.0.1:1")
        .run()
        .assert_error("could not connect to");
}

#[test]
fn plain_http_to_other_machines_gives_a_warning() {
    // Stops before it sends anything, because there is no terminal for the confirmation.
    let revoke = |url: &str| authmesh(&["revoke", "--whole-issuer"]).at(url).run();
    for url in [
        "http://node.example:8500",
        "http://10.0.0.7:8500",
        "http://localhost.example",
        "http://[2001:db8::1]",
    ] {
        revoke(url).assert_error("uses plain http").assert_error("add --yes");
    }
    for url in [
        "http://localhost:8500",
        "http://127.9.9.9",
        "http://[::1]:8500",
        "https://node.example",
    ] {
        let output = revoke(url);
        output.assert_error("add --yes");
        assert!(!output.stderr.contains("warning"), "{output:?}");
    }
}

#[test]
fn services_are_listed_and_the_hit_rate_says_whose_hits_it_has() {
    let services = json!([
        { "name": "search", "streams": 1, "workers": 0, "blind_workers": 0, "packages": [],
          "counts": { "hits": 0, "misses": 0, "stale": 0, "rejections": {} } },
        { "name": "orders", "streams": 3, "workers": 4, "blind_workers": 1, "packages": ["go 1.2.3"],
          "cache_bytes": 1024, "revocation_bytes": 512,
          "counts": { "hits": 995, "misses": 5, "stale": 2, "rejections": { "expired": 6, "revoked": 1 } } },
    ]);
    let mut stats = stats();
    stats["counts"]["follower_hits"] = json!(995);
    let stub = Stub::start(&[
        ("/v1/stats", 200, stats.to_string()),
        ("/v1/health", 200, health().to_string()),
        ("/v1/members", 200, members().to_string()),
        ("/v1/followers", 200, json!({ "services": services }).to_string()),
    ]);
    stub.run(&["status"])
        .assert_stdout_has("98.7 %, with 995 hits in services, without the hits of services that do not report")
        .assert_stdout_has(
            "service (at this node)   streams   workers   blind   checks   hit rate   stale   rejected   memory    package\n\
             search                   1         0         0       0        -          0       0          -         -\n\
             orders                   3         4         1       1,000    99.5 %     2       7          1.5 KiB   go 1.2.3\n",
        );
    assert_eq!(stub.run(&["status", "--json"]).json()["services"], services);
}
