//! Tests operators, their roles, and browser sessions.

use crate::serve::tests::logs::CapturedLog;
use crate::serve::tests::*;

const READER: &str = "the-credential-of-a-dashboard";
const SUPPORT: &str = "the-credential-of-the-support";

/// An admin API with the operators "dash" (read) and "support" (revoke), and the admin token.
async fn with_operators() -> (TestServer, Router) {
    let setup = TestServer::new(&[]).await;
    let operators = format!("dash:read:{READER},support:revoke:{SUPPORT}");
    let config = config(&[
        ("ISSUERS_0_URL", "https://issuer.test"),
        ("ISSUERS_0_AUDIENCE", "a"),
        ("ADMIN_OPERATORS", &operators),
    ]);
    let access = AdminAccess::new(Some(Secret::new(CREDENTIAL).unwrap()), &config.operators).unwrap();
    let router = admin_router(service_for(&setup.mesh), Arc::new(access), WatchedFiles::default());
    (setup, router)
}

#[tokio::test]
async fn an_operator_may_do_what_the_role_allows() {
    let (_setup, router) = with_operators().await;
    let order = r#"{"subject":"alice","by":"jane"}"#;
    for (credential, reads, revokes, clears) in [
        (READER, 200, 403, 403),
        (SUPPORT, 200, 200, 403),
        (CREDENTIAL, 200, 200, 200),
    ] {
        let bearer = format!("Bearer {credential}");
        let bearer = [("Authorization", bearer.as_str())];
        let status = async |method, path, body| call(&router, method, path, &bearer, body).await.status().as_u16();
        assert_eq!(status("GET", "/v1/stats", "").await, reads, "{credential}");
        assert_eq!(
            status("POST", "/v1/marks/explain", r#"{"subject":"alice"}"#).await,
            reads,
            "{credential}"
        );
        assert_eq!(status("POST", "/v1/revocations", order).await, revokes, "{credential}");
        assert_eq!(status("POST", "/v1/clear", "").await, clears, "{credential}");
    }
}

#[tokio::test]
async fn a_named_operator_cannot_hide_behind_another_name() {
    let (setup, router) = with_operators().await;
    let bearer = format!("Bearer {SUPPORT}");
    let order = r#"{"subject":"alice","by":"jane"}"#;
    let response = call(&router, "POST", "/v1/revocations", &[("Authorization", &bearer)], order).await;
    assert_eq!(response.status(), 200);

    let (_, found) = setup.post("/v1/marks/explain", json!({"subject": "alice"})).await;
    assert_eq!(found["marks"][0]["by"], "support: jane");
}

#[tokio::test]
async fn a_session_counts_only_for_the_status_page() {
    let (_, router) = with_operators().await;
    let page = ("X-Authmesh-Page", "1");
    let sign_in = json!({ "credential": SUPPORT }).to_string();
    let refused = call(&router, "POST", "/v1/session", &[], &sign_in).await;
    assert_eq!(refused.status(), 401, "another site could have sent it");
    let wrong = call(&router, "POST", "/v1/session", &[page], r#"{"credential":"x"}"#).await;
    assert_eq!(wrong.status(), 401);

    let signed_in = call(&router, "POST", "/v1/session", &[page], &sign_in).await;
    assert_eq!(signed_in.status(), 200);
    let cookie = signed_in.headers()["set-cookie"].to_str().unwrap().to_owned();
    assert!(cookie.contains("HttpOnly"), "{cookie}");
    assert!(cookie.contains("SameSite=Strict"), "{cookie}");
    let cookie = ("Cookie", cookie.split(';').next().unwrap());
    let status = async |method, path, headers: &[_]| call(&router, method, path, headers, "").await.status().as_u16();
    assert_eq!(status("GET", "/v1/stats", &[cookie, page]).await, 200);
    assert_eq!(status("POST", "/v1/clear", &[cookie, page]).await, 403);
    assert_eq!(status("GET", "/v1/stats", &[cookie]).await, 401);
    assert_eq!(
        status("GET", "/v1/stats", &[cookie, page, ("Sec-Fetch-Site", "same-site")]).await,
        401
    );

    assert_eq!(status("DELETE", "/v1/session", &[cookie]).await, 204);
    assert_eq!(status("GET", "/v1/stats", &[cookie, page]).await, 401);
}

#[tokio::test]
async fn wrong_and_missing_credentials_are_distinguished() {
    let (_, router) = with_operators().await;
    for (headers, start) in [
        (&[][..], "the admin API requires"),
        (&[("Authorization", "Bearer wrong")], "the credential is neither"),
    ] {
        let problem = json_body(call(&router, "GET", "/v1/stats", headers, "").await).await;
        assert!(problem["detail"].as_str().unwrap().starts_with(start), "{problem}");
    }
}

#[tokio::test]
async fn only_the_check_of_the_sign_in_page_is_not_audited() {
    let (_, router) = with_operators().await;
    let page = ("X-Authmesh-Page", "1");
    for (path, headers, is_audited) in [
        ("/v1/session", &[page][..], false),
        ("/v1/session", &[page, ("Authorization", "Bearer wrong")], true),
        ("/v1/session", &[], true),
        ("/v1/stats", &[page], true),
    ] {
        let (log, _guard) = CapturedLog::begin();
        assert_eq!(call(&router, "GET", path, headers, "").await.status(), 401);
        let has_warning = log.text().contains("rejected a request to the admin API");
        assert_eq!(has_warning, is_audited, "{path} {headers:?}");
    }
}

#[tokio::test]
async fn status_page_serves_only_its_own_files() {
    let (_, router) = with_operators().await;
    let page = call(&router, "GET", "/", &[], "").await;
    let policy = page.headers()["content-security-policy"].to_str().unwrap().to_owned();
    assert!(policy.starts_with("default-src 'none'; script-src 'self'"), "{policy}");
    assert_eq!(call(&router, "GET", "/page/main.js", &[], "").await.status(), 200);
    for path in ["/page/mod.rs", "/page/..%2Fmod.rs", "/page/"] {
        let status = call(&router, "GET", path, &[], "").await.status().as_u16();
        assert!([401, 404].contains(&status), "{path}: {status}");
    }
}

#[tokio::test]
async fn json_that_is_nested_in_strings_cannot_overflow_the_stack() {
    use authmesh_core::jose::base64url::encode;

    let nest = |levels: usize| {
        (0..levels).fold(String::new(), |inner, _| {
            let inner = ("[".repeat(120) + &inner)
                .replace('\\', r"\u005c")
                .replace('"', r"\u0022");
            format!(r#"{{"$serde_json::private::RawValue":"{inner}"}}"#)
        })
    };
    let setup = TestServer::new(&[]).await;
    let token = format!("{}.e30.AAAA", encode(nest(25).as_bytes()));
    assert_eq!(setup.verify(Some(&token), &[]).await.status(), 401);
    for pasted in [nest(100), format!("{token}\nAAAA")] {
        let (status, problem) = setup.revoke(serde_json::json!({ "token": pasted })).await;
        assert!((400..500).contains(&status), "{problem}");
    }
    let (status, problem) = setup
        .revoke(serde_json::json!({ "why": { "$serde_json::private::RawValue": "1" } }))
        .await;
    assert_eq!(status, 400);
    assert!(problem["detail"].as_str().unwrap().contains("reserved"), "{problem}");
}

#[tokio::test]
async fn a_package_is_sent_to_the_right_listener() {
    let (_setup, router) = with_operators().await;
    for (method, path) in [("GET", "/follow"), ("POST", "/follow/verify")] {
        let problem = json_body(call(&router, method, path, &[], "").await).await;
        assert!(problem["detail"].as_str().unwrap().contains("server.listen"));
    }
}
