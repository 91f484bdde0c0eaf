//! Tests revocations by the admin API: batches, confirmations, exceptions and lists.

use std::collections::BTreeSet;

use serde_json::json;

use crate::serve::tests::{ISSUER, TestServer, header};

impl TestServer {
    async fn accepts(&self, token: &str) -> bool {
        self.verify(Some(token), &[]).await.status().is_success()
    }
}

#[tokio::test]
async fn batches_succeed_or_fail_as_a_whole() {
    let setup = TestServer::new(&[]).await;
    let alice = setup.token("alice", "read");
    let bob = setup.token("bob", "read");
    let refused = setup
        .revoke(json!([{ "subject": "alice" }, { "subject": "bob", "issuer": "https://other.example" }]))
        .await;
    assert_eq!((refused.0, &refused.1["at"]), (422, &json!(1)), "{}", refused.1);
    assert!(
        refused.1["detail"]
            .as_str()
            .unwrap()
            .starts_with("revocation 2 of the batch: ")
    );
    for (body, code) in [
        (json!([{ "subject": "alice" }, {}]), "revocation"),
        (json!([{ "subject": "alice" }, { "subjekt": "bob" }]), "body"),
        (json!(vec![json!({ "subject": "alice" }); 1001]), "revocation"),
        (json!([1]), "body"),
        (
            json!([{ "subject": "alice" }, { "client": "dev-client" }]),
            "confirmation",
        ),
    ] {
        let (status, problem) = setup.revoke(body).await;
        assert!((400..500).contains(&status), "{problem}");
        assert_eq!(
            problem["type"],
            format!("https://authmesh.dev/problems/{code}"),
            "{problem}"
        );
    }
    assert!(setup.accepts(&alice).await, "nothing was revoked");
    assert!(setup.accepts(&bob).await, "nothing was revoked");
    assert_eq!(setup.get("/v1/stats").await.1["marks"], 0);

    let (status, done) = setup
        .revoke(json!([{ "subject": "alice", "why": "left" }, { "subject": "bob", "by": "jo" }]))
        .await;
    assert_eq!(status, 200, "{done}");
    let receipts = done["receipts"].as_array().unwrap();
    assert_eq!(receipts.len(), 2);
    for receipt in receipts {
        assert_eq!(
            (&receipt["state"], &receipt["scope"]),
            (&json!("committed"), &json!("subject"))
        );
    }
    assert!(!setup.accepts(&alice).await);
    assert!(!setup.accepts(&bob).await);
    assert_eq!(setup.revoke(json!([])).await, (200, json!({ "receipts": [] })));
}

/// A typo in a script must not revoke the tokens of a whole client, key or issuer.
#[tokio::test]
async fn broad_revocations_need_confirmation() {
    let setup = TestServer::new(&[]).await;
    let tokens = [setup.token("alice", "read"), setup.token("bob", "read")];
    for token in &tokens {
        assert!(setup.accepts(token).await);
    }
    let verdict = setup.mesh.verifier().verify(&tokens[0]).await.unwrap();
    let client = verdict.client().unwrap();
    let kid = verdict.key().unwrap().kid.clone().unwrap().to_string();
    for (body, name, scope) in [
        (json!({ "client": client }), client, "client"),
        (json!({ "kid": kid }), &kid, "key"),
        (json!({ "whole_issuer": true }), ISSUER, "issuer"),
    ] {
        let revocations = setup.get("/v1/stats").await.1["marks"].clone();
        for confirm in [None, Some(""), Some("yes"), Some("true")] {
            let mut body = body.clone();
            if let Some(confirm) = confirm {
                body["confirm"] = confirm.into();
            }
            let (status, problem) = setup.revoke(body).await;
            assert_eq!(status, 409, "{problem}");
            assert_eq!(problem["type"], "https://authmesh.dev/problems/confirmation");
            assert_eq!(
                (&problem["confirm"], &problem["verdicts"]),
                (&json!(name), &json!(2)),
                "{problem}"
            );
        }
        assert_eq!(
            setup.get("/v1/stats").await.1["marks"],
            revocations,
            "nothing was revoked"
        );
        // With the confirmation, the revocation is accepted.
        let mut past = body.clone();
        past["confirm"] = name.into();
        past["not_before"] = json!(1);
        let (status, receipt) = setup.revoke(past).await;
        assert_eq!(
            (status, &receipt["scope"], &receipt["not_before"]),
            (200, &json!(scope), &json!(1))
        );
        assert!(
            setup.accepts(&tokens[0]).await,
            "the revocation only covers tokens from before 1970"
        );
    }
    let (status, problem) = setup.revoke(json!({ "kid": "none", "confirm": "none" })).await;
    assert_eq!(
        (status, &problem["type"]),
        (422, &json!("https://authmesh.dev/problems/key-not-found"))
    );
    let (status, _) = setup.revoke(json!({ "whole_issuer": true, "confirm": ISSUER })).await;
    assert_eq!(status, 200);
    for token in &tokens {
        assert!(!setup.accepts(token).await);
    }
}

#[tokio::test]
async fn two_values_or_a_claim_select_what_is_revoked() {
    let setup = TestServer::new(&[("ISSUERS_0_CLAIMS", "user=/sub")]).await;
    let alice = setup.token("alice", "read");
    let bob = setup.token("bob", "read");
    let verdict = setup.mesh.verifier().verify(&alice).await.unwrap();
    let client = verdict.client().unwrap();
    let (status, receipt) = setup
        .revoke(json!({ "subject": "alice", "claims": ["/azp=other"] }))
        .await;
    assert_eq!((status, &receipt["scope"]), (200, &json!("subject")), "{receipt}");
    assert!(setup.accepts(&alice).await, "it has no such claim");
    let (status, _) = setup.revoke(json!({ "subject": "alice", "client": client })).await;
    assert_eq!(
        (status, setup.accepts(&alice).await, setup.accepts(&bob).await),
        (200, false, true)
    );

    for body in [
        json!({ "claims": ["user=bob"] }),
        json!({ "client": client, "claims": ["user=bob"] }),
    ] {
        let (status, problem) = setup.revoke(body.clone()).await;
        assert_eq!(
            (status, &problem["confirm"], &problem["verdicts"]),
            (409, &json!("user=bob"), &json!(1)),
            "{problem}"
        );
        assert!(setup.accepts(&bob).await);
    }
    for (body, code) in [
        (json!({ "subject": "a", "client": "b", "session": "c" }), "revocation"),
        (
            json!({ "subject": "a", "client": "b", "except_session": "c" }),
            "bad-value",
        ),
        (json!({ "subject": "a", "token": alice }), "revocation"),
        (json!({ "claims": ["user"], "confirm": "user" }), "revocation"),
        (json!({ "claims": ["sub/a=bob"], "confirm": "sub/a=bob" }), "bad-value"),
    ] {
        let (status, problem) = setup.revoke(body).await;
        let expected = format!("https://authmesh.dev/problems/{code}");
        assert_eq!((status, &problem["type"]), (400, &json!(expected)), "{problem}");
    }
    let confirmed = json!({ "claims": ["user=bob"], "confirm": "user=bob" });
    assert_eq!(setup.revoke(confirmed).await.1["scope"], "claim");
    assert!(!setup.accepts(&bob).await);
}

#[tokio::test]
async fn revocations_can_exclude_a_token() {
    let setup = TestServer::new(&[]).await;
    let kept = setup.token("alice", "read");
    let lost = setup.token("alice", "read write");
    let (status, receipt) = setup.revoke(json!({ "subject": "alice", "except_token": kept })).await;
    assert_eq!((status, &receipt["scope"]), (200, &json!("subject")), "{receipt}");
    assert!(setup.accepts(&kept).await);
    assert!(!setup.accepts(&lost).await);
    for body in [
        json!({ "subject": "alice", "except_token": "garbage" }),
        json!({ "subject": "alice", "except_token": kept, "except_session": "s1" }),
    ] {
        let (status, problem) = setup.revoke(body).await;
        assert!(matches!(status, 400 | 422), "{problem}");
        let text = problem.to_string();
        assert!(!text.contains("garbage"), "{text}");
        assert!(!text.contains(&kept), "{text}");
    }
}

#[tokio::test]
async fn revocations_are_listed_and_explained() {
    let setup = TestServer::new(&[]).await;
    for n in 0..5 {
        let order = json!({ "subject": format!("user-{n}"), "why": "spring cleaning", "by": "jo" });
        assert_eq!(setup.revoke(order).await.0, 200);
    }
    assert_eq!(setup.revoke(json!({ "session": "s1" })).await.0, 200);
    assert_eq!(setup.post("/v1/clear", json!({})).await.0, 200);

    let mut seen = BTreeSet::new();
    let mut after = String::new();
    loop {
        let (status, page) = setup.get(&format!("/v1/marks?limit=2{after}")).await;
        assert_eq!(status, 200, "{page}");
        for revocation in page["marks"].as_array().unwrap() {
            assert!(seen.insert(revocation["id"].to_string()), "twice: {revocation}");
        }
        match page["next"].as_str() {
            Some(next) => after = format!("&after={next}"),
            None => break,
        }
    }
    assert_eq!(seen.len(), 6);
    for (kind, count) in [("subject", 5), ("session", 1), ("tag", 1), ("issuer", 0)] {
        let page = setup.get(&format!("/v1/marks?kind={kind}")).await.1;
        assert_eq!(page["marks"].as_array().unwrap().len(), count, "{kind}");
    }
    let newest = async |limit| {
        let page = setup.get(&format!("/v1/marks?newest=true&limit={limit}")).await.1;
        page["marks"].as_array().unwrap().len()
    };
    assert_eq!((newest(100).await, newest(100).await, newest(3).await), (6, 6, 3));
    assert_eq!(setup.revoke(json!({ "jti": "t1" })).await.0, 200);
    assert_eq!(newest(100).await, 7, "it is read again after a revocation");
    for query in [
        "kind=nothing",
        "limit=0",
        "limit=1001",
        "limit=x",
        "after=xyz",
        "more=1",
        "limit=1&limit=2",
    ] {
        let (status, problem) = setup.get(&format!("/v1/marks?{query}")).await;
        assert_eq!(
            (status, &problem["type"]),
            (400, &json!("https://authmesh.dev/problems/query")),
            "{query}"
        );
    }

    let (status, found) = setup.post("/v1/marks/explain", json!({ "subject": "user-3" })).await;
    assert_eq!(status, 200);
    let revocation = &found["marks"][0];
    assert_eq!(
        (&revocation["by"], &revocation["why"]),
        (&json!("jo"), &json!("spring cleaning"))
    );
    assert!(
        !found.to_string().contains("user-3"),
        "revocations do not contain subjects in clear text"
    );
    let unrevoked = setup.post("/v1/marks/explain", json!({ "subject": "user-9" })).await;
    assert_eq!(unrevoked, (200, json!({ "marks": [] })));
    for (body, code) in [
        (json!({}), "revocation"),
        (json!({ "subject": "a", "jti": "b" }), "revocation"),
        (json!({ "subject": "a", "why": "b" }), "body"),
        (json!({ "token": "garbage" }), "token-refused"),
    ] {
        let (_, problem) = setup.post("/v1/marks/explain", body).await;
        assert_eq!(problem["type"], format!("https://authmesh.dev/problems/{code}"));
    }
}

#[tokio::test]
async fn headers_contain_the_cache_level() {
    let setup = TestServer::new(&[]).await;
    let token = setup.token("alice", "read");
    for level in ["source", "l1", "l1"] {
        let response = setup.verify(Some(&token), &[]).await;
        assert_eq!(header(&response, "X-Authmesh-Level"), level);
        assert_eq!(header(&response, "X-Authmesh-Key-Generation"), "1");
    }
}

#[tokio::test]
async fn ids_are_read_as_people_paste_them() {
    let setup = TestServer::new(&[]).await;
    for (who, body) in [
        ("ann", json!({ "subject": "ann\r" })),
        ("ben", json!([{ "subject": "\"ben\"," }])),
    ] {
        let token = setup.token(who, "read");
        assert!(setup.accepts(&token).await);
        let (status, receipt) = setup.revoke(body).await;
        assert_eq!(status, 200, "{receipt}");
        assert!(!setup.accepts(&token).await, "{who}");
    }
}

#[tokio::test]
async fn the_subject_header_signs_the_user_out() {
    let setup = TestServer::new(&[]).await;
    for (subject, warns) in [
        ("HarveyJones", false),
        ("CaseyJ.Smith@example.com", false),
        ("{8eaef023-2b34-4da1-9baa-8bc8c9d6a490}", false),
        ("123456789012345000", true),
        ("nan", true),
        ("Nil", true),
        ("'quoted'", true),
        ("zoë", true),
        ("samlp|acme|josé.garcía", true),
        ("ann%40example.com", true),
    ] {
        let token = setup.token(subject, "read");
        let response = setup.verify(Some(&token), &[]).await;
        let order = json!({ "subject": header(&response, "X-Auth-Subject") });
        let (status, receipt) = setup.post("/v1/revocations?count=true", order).await;
        assert_eq!((status, &receipt["verdicts"]), (200, &json!(1)), "{subject}: {receipt}");
        assert_eq!(receipt["warning"].is_string(), warns, "{subject}: {receipt}");
        assert!(!setup.accepts(&token).await, "{subject}");
    }
}

#[tokio::test]
async fn only_an_empty_id_or_a_whole_token_is_rejected() {
    let setup = TestServer::new(&[]).await;
    for id in [" ", &setup.token("ann", "read")] {
        let (status, problem) = setup.revoke(json!({ "subject": id })).await;
        assert_eq!(
            (status, &problem["type"]),
            (400, &json!("https://authmesh.dev/problems/bad-value")),
            "{problem}"
        );
    }
    assert_eq!(setup.get("/v1/stats").await.1["marks"], 0);
    for id in ["null", "1.08e+20"] {
        let (status, receipt) = setup.revoke(json!({ "subject": id })).await;
        assert_eq!((status, &receipt["likely"]), (200, &json!(false)), "{receipt}");
    }
}

#[tokio::test]
async fn exact_id_is_revoked_in_no_other_spelling() {
    let setup = TestServer::new(&[]).await;
    let [exact, decoded] = ["%61nn", "ann"].map(|subject| setup.token(subject, "read"));
    let (_, receipt) = setup.revoke(json!({ "subject": "%61nn", "exact": true })).await;
    assert!(receipt.get("warning").is_none(), "{receipt}");
    assert!(!setup.accepts(&exact).await);
    assert!(setup.accepts(&decoded).await);
}

#[tokio::test]
async fn receipt_warns_about_an_id_that_matches_no_token() {
    let setup = TestServer::new(&[]).await;
    let order = |name: &str| json!({ "subject": name });
    let (_, early) = setup.revoke(order("ann@example.com")).await;
    assert!(early["likely"].is_null(), "{early}");
    assert!(
        early["doubt"].as_str().unwrap().starts_with("ID not checked"),
        "{early}"
    );

    const ANN: &str = "8eaef023-2b34-4da1-9baa-8bc8c9d6a490";
    let token = setup.token(ANN, "read");
    assert!(setup.accepts(&token).await);
    let (status, unlike) = setup.revoke(order("ann@example.com")).await;
    assert_eq!(
        (status, &unlike["state"], &unlike["likely"]),
        (200, &json!("committed"), &json!(false))
    );
    assert_eq!(
        unlike["doubt"],
        "`sub` of this issuer is a UUID; you gave an e-mail address. Probably no token matches"
    );
    let (_, counted) = setup.post("/v1/revocations?count=true", order("ann@example.com")).await;
    assert_eq!(counted["verdicts"], 0, "{counted}");
    let bulk = setup
        .post("/v1/revocations/bulk", json!([order(ANN), order("ann")]))
        .await
        .1;
    assert_eq!(
        (&bulk["doubtful"], &bulk["first_doubt"]["at"]),
        (&json!(1), &json!(1)),
        "{bulk}"
    );

    let other = setup.token("00000000-2b34-4da1-9baa-8bc8c9d6a490", "read");
    assert!(setup.accepts(&other).await);
    let (_, right) = setup
        .post(
            "/v1/revocations?count=true",
            order("00000000-2b34-4da1-9baa-8bc8c9d6a490"),
        )
        .await;
    assert_eq!(
        (&right["likely"], &right["verdicts"]),
        (&json!(true), &json!(1)),
        "{right}"
    );
    assert!(right.get("doubt").is_none(), "{right}");
    assert!(!setup.accepts(&other).await);
}
