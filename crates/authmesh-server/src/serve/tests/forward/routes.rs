//! Tests which rules apply to the requests that proxies describe.

use crate::serve::tests::*;

#[tokio::test]
async fn missing_methods_do_not_relax_rules() {
    let setup = TestServer::new(&[
        ("ROUTES_0_PATH", "/"),
        ("ROUTES_0_METHODS", "OPTIONS"),
        ("ROUTES_0_ACCESS", "public"),
        ("ROUTES_1_PATH", "/orders"),
        ("ROUTES_1_METHODS", "GET"),
        ("ROUTES_1_SCOPES", "read"),
        ("ROUTES_2_PATH", "/orders"),
        ("ROUTES_2_SCOPES", "write"),
    ])
    .await;
    let reader = setup.token("r", "read");
    let writer = setup.token("w", "write");
    let both = setup.token("b", "read write");
    let only = |uri| [("X-Forwarded-Uri", uri)];
    assert_eq!(setup.code_for(None, "OPTIONS", "x", "/orders").await, 200);
    for method in ["options", "GET"] {
        assert_eq!(setup.code_for(None, method, "x", "/orders").await, 401, "{method}");
    }
    assert_eq!(setup.code(None, &only("/orders")).await, 401);
    assert_eq!(setup.code(Some(&reader), &only("/elsewhere")).await, 200);
    for (token, expected) in [(&reader, 403), (&writer, 403), (&both, 200)] {
        assert_eq!(setup.code(Some(token), &only("/orders/7")).await, expected);
    }
}

#[tokio::test]
async fn head_is_treated_as_get_unless_a_route_names_it() {
    let setup = TestServer::new(&[
        ("ROUTES_0_PATH", "/status"),
        ("ROUTES_0_METHODS", "GET"),
        ("ROUTES_0_ACCESS", "public"),
        ("ROUTES_1_PATH", "/orders"),
        ("ROUTES_1_METHODS", "POST,PUT"),
        ("ROUTES_1_SCOPES", "write"),
        ("ROUTES_2_PATH", "/orders"),
        ("ROUTES_2_METHODS", "GET,OPTIONS"),
        ("ROUTES_2_SCOPES", "read"),
        ("ROUTES_3_PATH", "/files"),
        ("ROUTES_3_METHODS", "GET"),
        ("ROUTES_3_SCOPES", "read"),
        ("ROUTES_4_PATH", "/files"),
        ("ROUTES_4_METHODS", "HEAD"),
        ("ROUTES_4_SCOPES", "probe"),
        ("ROUTES_5_PATH", "/orders"),
        ("ROUTES_5_SCOPES", "write"),
        ("ROUTES_6_PATH", "/health"),
        ("ROUTES_6_METHODS", "HEAD"),
        ("ROUTES_6_ACCESS", "public"),
        ("ROUTES_7_PATH", "/"),
        ("ROUTES_7_METHODS", "HEAD"),
        ("ROUTES_7_ACCESS", "public"),
    ])
    .await;
    let token = |scope| setup.token("alice", scope);
    let read = token("read");
    let write = token("write");
    let probe = token("probe");
    for (method, path, token, expected) in [
        ("HEAD", "/status", None, 200),
        ("POST", "/status", None, 401),
        ("HEAD", "/orders/7", Some(&read), 200),
        ("HEAD", "/orders/7", Some(&write), 403),
        ("DELETE", "/orders/7", Some(&read), 403),
        ("DELETE", "/orders/7", Some(&write), 200),
        // A route for the same path names it.
        ("HEAD", "/files/7", Some(&probe), 200),
        ("HEAD", "/files/7", Some(&read), 403),
        ("GET", "/files/7", Some(&read), 200),
        ("HEAD", "/health", None, 200),
        ("GET", "/health", None, 401),
        // One for all paths does not open those of others.
        ("HEAD", "/orders/7", None, 401),
        ("HEAD", "/elsewhere", None, 200),
        // Frameworks differ about this spelling.
        ("head", "/orders/7", Some(&read), 403),
    ] {
        let found = setup.code_for(token.map(String::as_str), method, "x", path).await;
        assert_eq!(found, expected, "{method} {path}");
    }
}

#[tokio::test]
async fn path_with_parameters_must_satisfy_the_rules_of_both_interpretations() {
    let setup = TestServer::new(&[
        ("ROUTES_0_PATH", "/orders"),
        ("ROUTES_0_SCOPES", "read"),
        ("ROUTES_1_PATH", "/public"),
        ("ROUTES_1_ACCESS", "public"),
    ])
    .await;
    let reader = setup.token("r", "read");
    let other = setup.token("o", "other");
    for (path, token, expected) in [
        ("/orders;jsessionid=1A2B", Some(&reader), 200),
        ("/orders;jsessionid=1A2B/7;v=1", Some(&reader), 200),
        ("/orders;jsessionid=1A2B", Some(&other), 403),
        ("/orders;jsessionid=1A2B", None, 401),
        ("/public;jsessionid=1A2B", None, 401),
        ("/public;/../orders", Some(&reader), 400),
    ] {
        let found = setup.code_for(token.map(String::as_str), "GET", "x", path).await;
        assert_eq!(found, expected, "{path}");
    }
}

#[tokio::test]
async fn spelling_of_a_host_cannot_bypass_its_rule() {
    let setup = TestServer::new(&[
        ("ROUTES_0_PATH", "/"),
        ("ROUTES_0_HOST", "admin.example"),
        ("ROUTES_0_SCOPES", "admin"),
        ("ROUTES_1_PATH", "/"),
        ("ROUTES_1_HOST", "status.example"),
        ("ROUTES_1_ACCESS", "public"),
    ])
    .await;
    let reader = setup.token("r", "read");
    for host in [
        "admin.example",
        "Admin.Example",
        "admin.example:8443",
        "admin.example.",
        "admin.example.:443",
        "admin.example, shop.example",
        "shop.example, admin.example",
        "x@admin.example",
        "",
    ] {
        assert_eq!(
            setup.code_for(Some(&reader), "GET", host, "/users").await,
            403,
            "{host:?}"
        );
    }
    assert_eq!(
        setup.code_for(Some(&reader), "GET", "shop.example", "/users").await,
        200
    );

    // ingress-nginx sets X-Original-URL, and forwards the client's X-Forwarded-Host.
    let ingress = |url, forged| {
        [
            ("X-Original-URL", url),
            ("X-Original-Method", "GET"),
            ("X-Forwarded-Host", forged),
        ]
    };
    for (token, url, forged, expected) in [
        (Some(&*reader), "https://admin.example/users", "shop.example", 403),
        (None, "https://shop.example/users", "status.example", 401),
        (None, "https://status.example/", "status.example", 200),
        (Some(&*reader), "https://shop.example/", "cdn.example", 200),
    ] {
        assert_eq!(setup.code(token, &ingress(url, forged)).await, expected, "{url}");
    }
}

#[tokio::test]
async fn ambiguous_paths_are_rejected_if_rules_differ() {
    let routes = [
        ("ROUTES_0_PATH", "/admin"),
        ("ROUTES_0_SCOPES", "admin"),
        ("ROUTES_1_PATH", "/public"),
        ("ROUTES_1_ACCESS", "public"),
        ("ROUTES_2_PATH", "/static"),
        ("ROUTES_2_ACCESS", "public"),
        ("ROUTES_3_PATH", "/orders"),
    ];
    let setup = TestServer::new(&routes).await;
    let reader = setup.token("r", "read");
    let response = setup
        .verify(Some(&reader), &proxy_headers("GET", "x", "/public/..;/admin"))
        .await;
    assert_eq!(response.status().as_u16(), 400);
    let detail = json_body(response).await["detail"].to_string();
    assert!(detail.contains("match different routes"), "{detail}");
    for (uri, expected) in [
        ("/api/queues/%2F/orders", 200),
        ("/suche/Köln", 200),
        ("/admin/queues/%2F", 403),
        // Different rules with the same requirements.
        ("/public/..;/static/logo.png", 200),
        ("/orders;v=1", 200),
        ("*", 400),
        ("/ADMIN", 403),
    ] {
        assert_eq!(setup.code_for(Some(&reader), "GET", "x", uri).await, expected, "{uri}");
    }

    let undecided = TestServer::new(&[("ROUTES_0_PATH", "/"), ("ROUTES_0_SCOPES", "read")]).await;
    for headers in [
        &proxy_headers("GET", "x", "/..%2F..;/%5C")[..],
        &proxy_headers("OPTIONS", "x", "*"),
        &[],
    ] {
        let reader = undecided.token("r", "read");
        assert_eq!(undecided.code(Some(&reader), headers).await, 200, "{headers:?}");
        assert_eq!(undecided.code(Some(&undecided.token("r", "")), headers).await, 403);
    }

    let iis = TestServer::new(&[&routes[..], &[("SERVER_IGNORE_PATH_CASE", "true")]].concat()).await;
    assert_eq!(iis.code_for(None, "GET", "x", "/Public/Logo.png").await, 200);
    assert_eq!(
        iis.code_for(Some(&iis.token("r", "read")), "GET", "x", "/ADMIN/users")
            .await,
        403
    );
}

#[tokio::test]
async fn aliases_of_a_path_need_the_same_token() {
    let routes = [
        ("ROUTES_0_PATH", "/admin"),
        ("ROUTES_0_SCOPES", "admin"),
        ("ROUTES_1_PATH", "/logo.png"),
        ("ROUTES_1_ACCESS", "public"),
        ("ROUTES_2_PATH", "/logo"),
        ("ROUTES_2_SCOPES", "admin"),
        ("ROUTES_3_PATH", "/assets"),
        ("ROUTES_3_ACCESS", "public"),
        ("ROUTES_4_PATH", "/orders"),
        ("ROUTES_4_METHODS", "GET"),
        ("ROUTES_4_SCOPES", "read"),
        ("ROUTES_5_PATH", "/orders"),
        ("ROUTES_5_SCOPES", "write"),
        ("ROUTES_6_PATH", "/reports/"),
        ("ROUTES_6_SCOPES", "admin"),
        ("ROUTES_7_PATH", "/docs/"),
        ("ROUTES_7_SCOPES", "admin"),
        ("ROUTES_8_PATH", "/docs"),
        ("ROUTES_8_ACCESS", "public"),
    ];
    let setup = TestServer::new(&routes).await;
    let reader = setup.token("r", "read");
    let admin = setup.token("a", "admin");
    for uri in [
        "/ADMIN",
        "/Admin/users",
        "/admin.json",
        "/admin.xml?page=2",
        "/ADMIN.csv",
        "/admin.png",
        "/admin.",
        "/admin.json/",
        "/%41dmin%2Ejson",
        "/index.php/admin/users",
        "/admin.php/users",
        "/logo.svg",
        "/reports",
        "/Reports.json",
        "/docs/internal",
    ] {
        let request = proxy_headers("GET", "x", uri);
        assert_eq!(setup.code(Some(&reader), &request).await, 403, "{uri}");
        assert_eq!(setup.code(Some(&admin), &request).await, 200, "{uri}");
        assert_eq!(setup.code(None, &request).await, 401, "{uri}");
    }
    for (uri, expected) in [
        ("/logo.png", 200),
        ("/assets/admin.json", 200),
        ("/Assets/Logo.png", 401),
        ("/docs", 200),
        ("/index.html", 401),
    ] {
        assert_eq!(setup.code_for(None, "GET", "x", uri).await, expected, "{uri}");
    }
    for (method, uri, expected) in [
        ("GET", "/orders.json", 200),
        ("GET", "/Orders/AbC", 200),
        ("POST", "/orders.json", 403),
        ("POST", "/ORDERS", 403),
        ("GET", "/administrator.json", 200),
        ("GET", "/v1.1/admin", 200),
    ] {
        let request = proxy_headers(method, "x", uri);
        assert_eq!(setup.code(Some(&reader), &request).await, expected, "{method} {uri}");
    }

    let exact = TestServer::new(&[&routes[..], &[("SERVER_IGNORE_PATH_CASE", "false")]].concat()).await;
    let reader = exact.token("r", "read");
    for (uri, expected) in [("/ADMIN", 200), ("/ADMIN.json", 200), ("/admin.json", 403)] {
        assert_eq!(exact.code_for(Some(&reader), "GET", "x", uri).await, expected, "{uri}");
    }
}

#[tokio::test]
async fn public_routes_do_not_expose_aliases_of_protected_paths() {
    let setup = TestServer::new(&[
        ("ROUTES_0_PATH", "/admin"),
        ("ROUTES_0_SCOPES", "admin"),
        ("ROUTES_1_PATH", "/"),
        ("ROUTES_1_ACCESS", "public"),
    ])
    .await;
    for (uri, expected) in [
        ("/ADMIN", 401),
        ("/admin.json", 401),
        ("/index.php/admin", 401),
        ("/", 200),
        ("/logo.png", 200),
        ("/Index.html", 200),
        ("/administration.css", 200),
    ] {
        assert_eq!(setup.code_for(None, "GET", "x", uri).await, expected, "{uri}");
    }
}

#[tokio::test]
async fn overridden_methods_need_the_same_token() {
    let setup = TestServer::new(&[
        ("ROUTES_0_PATH", "/"),
        ("ROUTES_0_METHODS", "OPTIONS"),
        ("ROUTES_0_ACCESS", "public"),
        ("ROUTES_1_PATH", "/orders"),
        ("ROUTES_1_METHODS", "DELETE"),
        ("ROUTES_1_SCOPES", "delete"),
        ("ROUTES_2_PATH", "/orders"),
        ("ROUTES_2_METHODS", "POST"),
        ("ROUTES_2_SCOPES", "write"),
    ])
    .await;
    let writer = setup.token("w", "write");
    let deleter = setup.token("d", "delete");
    let both = setup.token("b", "write delete");
    let post = proxy_headers("POST", "x", "/orders/7");
    let with_header = |name, value| [&post[..], &[(name, value)]].concat();
    for request in [
        with_header("X-HTTP-Method-Override", "DELETE"),
        with_header("X-HTTP-Method", "delete"),
        with_header("X_Method_Override", "DELETE"),
        proxy_headers("POST", "x", "/orders/7?_method=delete").to_vec(),
        proxy_headers("POST", "x", "/orders/7?page=2&%5fmethod=DELETE").to_vec(),
    ] {
        for (token, expected) in [(&writer, 403), (&deleter, 403), (&both, 200)] {
            assert_eq!(setup.code(Some(token), &request).await, expected, "{request:?}");
        }
        assert_eq!(setup.code(None, &request).await, 401, "{request:?}");
    }
    for request in [
        post.to_vec(),
        with_header("X-HTTP-Method-Override", "POST"),
        with_header("X-HTTP-Method-Override", "PATCH"),
    ] {
        assert_eq!(setup.code(Some(&writer), &request).await, 200, "{request:?}");
    }
    let preflight = [
        &proxy_headers("OPTIONS", "x", "/orders/7")[..],
        &[("Access-Control-Request-Method", "DELETE")],
    ];
    assert_eq!(setup.code(None, &preflight.concat()).await, 200);
    let disguised = [
        &proxy_headers("OPTIONS", "x", "/orders/7")[..],
        &[("X-HTTP-Method", "DELETE")],
    ];
    assert_eq!(setup.code(None, &disguised.concat()).await, 401);
    let many = with_header("X-HTTP-Method", "GET, PUT, PATCH");
    assert_eq!(setup.code(Some(&both), &many).await, 400);
}

#[tokio::test]
async fn routes_for_every_method_apply() {
    for methods in ["*", "ANY", "any", "[GET, *]"] {
        let setup = TestServer::new(&[
            ("ROUTES_0_PATH", "/admin"),
            ("ROUTES_0_METHODS", methods),
            ("ROUTES_0_SCOPES", "admin"),
        ])
        .await;
        let reader = setup.token("r", "read");
        for method in ["GET", "POST", "PURGE"] {
            assert_eq!(
                setup.code_for(Some(&reader), method, "x", "/admin").await,
                403,
                "{methods}"
            );
        }
    }
}

#[tokio::test]
async fn two_tokens_need_a_configured_precedence() {
    let base = ("SERVER_COOKIE", "session");
    for (settings, other, expected) in [
        (&[base][..], false, 200),
        (&[base], true, 400),
        (&[base, ("SERVER_HEADER_FIRST", "true")], true, 200),
    ] {
        let setup = TestServer::new(settings).await;
        let token = setup.token("alice", "read");
        let in_cookie = if other { setup.token("bob", "") } else { token.clone() };
        let cookie = format!("session={in_cookie}; session={in_cookie}");
        let response = setup.verify(Some(&token), &[("Cookie", &cookie)]).await;
        assert_eq!(response.status().as_u16(), expected, "{settings:?}");
        if expected == 200 {
            assert_eq!(header(&response, "X-Auth-Subject"), "alice");
        }
        let basic = [("Authorization", "Basic dTpw"), ("Cookie", &cookie)];
        assert_eq!(
            setup.code(None, &basic).await,
            200,
            "Basic credentials belong to the application"
        );
    }
}

#[tokio::test]
async fn the_valid_one_of_several_tokens_counts() {
    let setup = TestServer::new(&[("SERVER_COOKIE", "session"), ("ISSUERS_0_LEEWAY", "0s")]).await;
    let alice = setup.token("alice", "read");
    let expired = |subject: &str| {
        let claims = DevClaims {
            sub: subject.into(),
            ttl: Duration::ZERO,
            ..DevClaims::default()
        };
        setup.issue(&claims)
    };
    let old = expired("alice");
    let stranger = expired("bob");
    let again = setup.token("alice", "write");
    let bob = setup.token("bob", "");
    let foreign_cookie = "s%3Ak3.Zx";
    let request_with = async |header: Option<&str>, cookies: &[&str]| {
        let cookies: Vec<_> = cookies.iter().map(|value| format!("session={value}")).collect();
        let response = setup.verify(header, &[("Cookie", &cookies.join("; "))]).await;
        (
            response.status().as_u16(),
            crate::serve::tests::header(&response, "X-Auth-Subject").to_owned(),
        )
    };
    let is_alice = (200, "alice".to_owned());
    for cookies in [
        &[&*old, &alice][..],
        &[&alice, &old],
        &[&stranger, foreign_cookie, &alice],
        &["k3Zx", &alice],
        &["eyJhbGciOiJkaXIiLCJlbmMiOiJBMjU2R0NNIn0..a.b.c", &alice],
        &[&alice, &again],
    ] {
        assert_eq!(request_with(None, cookies).await, is_alice, "{cookies:?}");
    }
    for cookies in [
        &[&*old][..],
        &[&stranger],
        &[foreign_cookie],
        &[&old, &alice],
        &[&again],
    ] {
        assert_eq!(request_with(Some(&alice), cookies).await, is_alice, "{cookies:?}");
    }
    for (header, cookies, expected) in [
        (None, &[foreign_cookie][..], 401),
        (None, &[&*old, &stranger], 401),
        (Some(&*old), &[&*alice], 401),
        (None, &[&alice, &bob], 400),
        (Some(&alice), &[&old, &bob], 400),
        (None, &["a", "b", "c", "d", &alice], 400),
    ] {
        assert_eq!(
            request_with(header, cookies).await.0,
            expected,
            "{header:?} {cookies:?}"
        );
    }
}

#[tokio::test]
async fn gateways_may_append_the_path_of_the_request() {
    let setup = TestServer::new(&[
        ("ROUTES_0_PATH", "/admin"),
        ("ROUTES_0_SCOPES", "admin"),
        ("ROUTES_1_PATH", "/"),
        ("ROUTES_1_METHODS", "OPTIONS"),
        ("ROUTES_1_ACCESS", "public"),
        ("ROUTES_2_PATH", "/"),
        ("ROUTES_2_HOST", "status.example"),
        ("ROUTES_2_ACCESS", "public"),
    ])
    .await;
    let bearer = format!("Bearer {}", setup.token("r", "read"));
    let request_with = async |method: &str, host: &str, target: &str, headers: &[(&str, &str)]| {
        let headers = [&[("Host", host)], headers].concat();
        let response = call(&setup.forward, method, &format!("/verify{target}"), &headers, "").await;
        response.status().as_u16()
    };
    let token = [("Authorization", &*bearer)];
    for (method, host, target, headers, expected) in [
        ("GET", "shop.example", "/orders?page=2", &token[..], 200),
        ("GET", "shop.example", "/", &token, 200),
        ("GET", "shop.example", "/suche/Köln", &token, 200),
        ("GET", "shop.example", "/admin/users", &token, 403),
        ("GET", "shop.example", "//admin", &token, 400),
        ("GET", "shop.example", "/verify", &token, 200),
        ("GET", "shop.example", "/orders", &[], 401),
        ("OPTIONS", "shop.example", "/orders", &[], 200),
        ("GET", "status.example:8443", "/", &[], 200),
        ("GET", "", "/orders", &token, 400),
        ("GET", "shop.example", "/", &[("X-Forwarded-Method", "OPTIONS")], 400),
        (
            "GET",
            "shop.example",
            "/",
            &[("X-Forwarded-Host", "status.example")],
            400,
        ),
        (
            "GET",
            "status.example",
            "/",
            &[("X-Forwarded-Host", "Status.example:80")],
            200,
        ),
        (
            "GET",
            "shop.example",
            "/admin",
            &[token[0], ("X-Original-URI", "/orders")],
            400,
        ),
    ] {
        assert_eq!(
            request_with(method, host, target, headers).await,
            expected,
            "{method} {host} {target} {headers:?}"
        );
    }
}

#[tokio::test]
async fn the_cache_can_be_introduced_gradually() {
    let setup = TestServer::new(&[
        ("ROUTES_0_PATH", "/half"),
        ("ROUTES_0_SHARE", "0.5"),
        ("ROUTES_1_PATH", "/shadow"),
        ("ROUTES_1_SHADOW", "true"),
    ])
    .await;
    let token = setup.token("alice", "read");
    assert_eq!(setup.code(Some(&token), &[("X-Forwarded-Uri", "/")]).await, 200);
    for (path, verified) in [("/half", 5), ("/shadow", 10)] {
        let before = setup.mesh.stats().counts.verified;
        for _ in 0..10 {
            assert_eq!(setup.code(Some(&token), &[("X-Forwarded-Uri", path)]).await, 200);
        }
        assert_eq!(setup.mesh.stats().counts.verified - before, verified, "{path}");
    }
    let text = setup.metrics().await;
    for (result, route, count) in [
        ("direct", "/half", 5),
        ("compared", "/shadow", 10),
        ("differed", "/shadow", 0),
    ] {
        let line = format!("authmesh_rollout_total{{node=\"n1\",result=\"{result}\",route=\"{route}\"}} {count}\n");
        assert!(text.contains(&line), "{line} is not in\n{text}");
    }
}

#[tokio::test]
async fn the_node_exports_the_rollouts_of_the_sdk_and_forgets_removed_routes() {
    let setup = TestServer::new(&[]).await;
    let verifier = setup.mesh.verifier();
    let token = setup.token("alice", "read");
    for _ in 0..2 {
        let rollout = authmesh_tower::rollout::Rollout::new(0.0, false).unwrap();
        let presentation = authmesh_core::possession::Presentation::bearer(token.as_bytes());
        rollout.verify(&verifier, &presentation).await.unwrap();
    }
    authmesh_tower::Guard::new(verifier).shadow().label_rollout("/removed");

    let text = setup.metrics().await;
    assert!(
        text.contains("authmesh_rollout_total{node=\"n1\",result=\"direct\"} 2\n"),
        "{text}"
    );
    assert!(!text.contains("/removed"), "{text}");
}
