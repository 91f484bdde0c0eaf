//! Tests Envoy's gRPC interface: each response has the gRPC status 0, which gateways cannot confuse with an outage.

use axum::body::Bytes;
use prost::Message as _;

use crate::serve::api::forward::ext_authz::PATH;
use crate::serve::api::forward::ext_authz::messages::{
    AttributeContext, CheckRequest, CheckResponse, Header, HeaderMap, HeaderValueOption, HttpRequest, Peer,
    Request as Described,
};
use crate::serve::tests::*;

pub(super) fn get(host: &str, path: &str, headers: &[(&str, &str)]) -> HttpRequest {
    HttpRequest {
        method: "GET".into(),
        headers: headers.iter().map(|(name, value)| header(name, value)).collect(),
        path: path.to_owned().into(),
        host: host.to_owned().into(),
        scheme: "https".into(),
        header_map: None,
    }
}

fn header(name: &str, value: &str) -> Header {
    Header {
        key: name.to_owned().into(),
        value: value.to_owned().into(),
        raw_value: Bytes::new(),
    }
}

pub(super) fn rpc(http: HttpRequest, certificate: &str) -> Vec<u8> {
    let message = CheckRequest {
        attributes: Some(AttributeContext {
            source: Some(Peer {
                certificate: certificate.to_owned().into(),
            }),
            request: Some(Described { http: Some(http) }),
        }),
    };
    framed(&message.encode_to_vec())
}

fn framed(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[0], &length[..], message].concat()
}

pub(super) async fn check(forward: &Router, body: Vec<u8>) -> CheckResponse {
    check_with(forward, body, &[]).await
}

async fn check_with(forward: &Router, body: Vec<u8>, metadata: &[(&str, &str)]) -> CheckResponse {
    let mut request = Request::post(PATH).header("Content-Type", "application/grpc");
    for (name, value) in metadata {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::from(body)).unwrap();
    decode_response(forward.clone().oneshot(request).await.unwrap()).await
}

pub(crate) async fn decode_response(response: Response<Body>) -> CheckResponse {
    assert_eq!(response.status(), 200);
    let body = response.into_body().collect().await.unwrap();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
    let body = body.to_bytes();
    assert_eq!(body[1..5], u32::try_from(body.len() - 5).unwrap().to_be_bytes());
    CheckResponse::decode(&body[5..]).unwrap()
}

pub(super) fn value<'a>(options: &'a [HeaderValueOption], name: &str) -> Option<&'a str> {
    let header = options.iter().filter_map(|option| option.header.as_ref());
    let found = header.filter(|header| *header.key == *name.as_bytes()).last()?;
    Some(str::from_utf8(&found.value).unwrap())
}

/// The HTTP status for the client, which is 200 if the request is allowed.
pub(super) fn status(response: &CheckResponse) -> i32 {
    let code = response.status.as_ref().unwrap().code;
    match &response.denied_response {
        Some(denied) => {
            assert_ne!(code, 0);
            assert!(response.ok_response.is_none());
            denied.status.as_ref().unwrap().code
        }
        None => {
            assert_eq!(code, 0);
            assert!(response.ok_response.is_some());
            200
        }
    }
}

/// Only the gateway can set this metadata, because the client's headers are inside the message.
#[tokio::test]
async fn gateway_that_forwards_all_headers_removes_only_those_present() {
    let setup = TestServer::new(&[]).await;
    let bearer = format!("Bearer {}", setup.token("alice", "read"));
    let forged = [
        ("authorization", &*bearer),
        ("x-authmesh-headers", "all"),
        ("x-auth-email", "root@shop.example"),
        ("x-auth-subject", "root"),
        ("x_auth.subject", "root"),
        ("x-original-url", "/admin"),
        ("x_rewrite-url", "/admin"),
    ];
    let removed = |response: CheckResponse| {
        let mut names = response.ok_response.unwrap().headers_to_remove;
        names.sort();
        names
    };
    let all = [("x-authmesh-headers", "all")];
    let none = check_with(&setup.forward, rpc(get("shop.example", "/", &forged[..1]), ""), &all).await;
    assert_eq!(removed(none), Vec::<Bytes>::new());
    let with_all_headers = check_with(&setup.forward, rpc(get("shop.example", "/", &forged), ""), &all).await;
    assert_eq!(
        removed(with_all_headers),
        ["x-auth-email", "x-original-url", "x_auth.subject", "x_rewrite-url"]
    );
    let with_some_headers = check(&setup.forward, rpc(get("shop.example", "/", &forged), "")).await;
    assert!(removed(with_some_headers).len() > 20);
}

#[tokio::test]
async fn a_websocket_offers_its_token_as_a_subprotocol_if_configured() {
    for (setting, protocols, expected, advice) in [
        ("true", "bearer, TOKEN, feed.v1", 200, ""),
        ("true", "bearer, TOKENx, feed.v1", 401, "invalid_token"),
        ("true", "bearer, TOKEN, bearer", 400, "more than once"),
        ("true", "TOKEN, feed.v1", 401, "offer the subprotocol bearer"),
        ("false", "bearer, TOKEN", 401, "server.websocket_subprotocol"),
        ("false", "feed.v1", 401, "server.cookie"),
    ] {
        let setup = TestServer::new(&[("SERVER_WEBSOCKET_SUBPROTOCOL", setting)]).await;
        let token = setup.token("alice", "read");
        let offer = protocols.replace("TOKEN", &token);
        let headers = [("sec-websocket-protocol", &*offer)];

        let response = setup.verify(None, &headers).await;
        let http_status = response.status().as_u16();
        let http_headers = response.headers().clone();
        let over_http = format!("{http_headers:?} {}", text_body(response).await);
        let over_grpc = check(&setup.forward, rpc(get("shop.example", "/feed", &headers), "")).await;
        let statuses = (i32::from(http_status), status(&over_grpc));
        assert_eq!(statuses, (expected, expected), "{setting}: {protocols}");
        let over_grpc = String::from_utf8_lossy(&over_grpc.encode_to_vec()).into_owned();
        for response in [over_http, over_grpc] {
            assert!(response.contains(advice), "{setting}: {protocols}: {response}");
            assert!(!response.contains(&token), "{setting}: {protocols}: {response}");
        }
    }
}

#[tokio::test]
async fn envoy_sets_and_removes_headers_without_own_rules() {
    let setup = TestServer::new(&[("ROUTES_0_PATH", "/admin"), ("ROUTES_0_SCOPES", "admin")]).await;
    let bearer = format!("Bearer {}", setup.token("alice", "read"));
    let forged = [
        ("authorization", &*bearer),
        ("x-auth-email", "root@shop.example"),
        ("x.auth.subject", "root"),
        ("x-forwarded-uri", "/orders"),
        ("x-original-uri", "/orders"),
    ];
    let allowed = check(&setup.forward, rpc(get("shop.example", "/orders?x", &forged), "")).await;
    assert_eq!(status(&allowed), 200);
    let ok = allowed.ok_response.unwrap();
    assert_eq!(value(&ok.headers, "x-auth-subject"), Some("alice"));
    assert_eq!(value(&ok.headers, "x-auth-email"), None);
    assert!(ok.headers.iter().all(|option| option.append_action == 2));
    // By the last ones, some frameworks read another path.
    for removed in [
        "x-auth-email",
        "x.auth.subject",
        "x_auth_subject",
        "x-auth_email",
        "x-original-url",
        "x-rewrite-url",
        "x_rewrite_url",
    ] {
        assert!(ok.headers_to_remove.iter().any(|name| name == removed), "{removed}");
    }
    assert!(!ok.headers_to_remove.iter().any(|name| name == "x-auth-subject"));
    assert_eq!(
        value(&ok.response_headers_to_add, "x-authmesh-outcome"),
        Some("verified")
    );

    let denied = check(&setup.forward, rpc(get("shop.example", "/admin", &forged), "")).await;
    assert_eq!(status(&denied), 403);
    let denied = denied.denied_response.unwrap();
    assert!(
        value(&denied.headers, "www-authenticate")
            .unwrap()
            .contains("scope=\"admin\"")
    );
    assert!(denied.body.contains("insufficient-scope"));
}

#[tokio::test]
async fn overridden_methods_count_for_envoy_too() {
    let setup = TestServer::new(&[
        ("ROUTES_0_PATH", "/"),
        ("ROUTES_0_METHODS", "DELETE"),
        ("ROUTES_0_SCOPES", "admin"),
    ])
    .await;
    let bearer = format!("Bearer {}", setup.token("alice", "read"));
    let token = ("authorization", &*bearer);
    for (path, headers, expected) in [
        ("/orders", &[token][..], 200),
        ("/orders", &[token, ("x-http-method-override", "DELETE")], 403),
        ("/orders?_method=delete", &[token], 403),
    ] {
        let response = check(&setup.forward, rpc(get("shop.example", path, headers), "")).await;
        assert_eq!(status(&response), expected, "{path} {headers:?}");
    }
}

#[tokio::test]
async fn unclear_messages_are_rejected() {
    let setup = TestServer::new(&[]).await;
    let bearer = format!("Bearer {}", setup.token("alice", "read"));
    let own = [
        ("authorization", &*bearer),
        (":path", "/orders"),
        (":protocol", "websocket"),
    ];
    let good = get("shop.example", "/orders", &own);
    let raw = HttpRequest {
        headers: Vec::new(),
        header_map: Some(HeaderMap {
            headers: vec![Header {
                key: "authorization".into(),
                value: Bytes::new(),
                raw_value: bearer.clone().into(),
            }],
        }),
        ..good.clone()
    };
    for http in [good.clone(), raw] {
        assert_eq!(status(&check(&setup.forward, rpc(http, "")).await), 200);
    }

    let with = |change: fn(&mut HttpRequest)| {
        let mut changed = good.clone();
        change(&mut changed);
        rpc(changed, "")
    };
    let complete = rpc(good.clone(), "");
    let mut compressed = complete.clone();
    compressed[0] = 1;
    let cases = [
        ("no method", with(|http| http.method.clear())),
        ("no host", with(|http| http.host = " ".into())),
        ("no path", with(|http| http.path.clear())),
        ("two paths", with(|http| http.path = "/admin".into())),
        ("two tokens", with(|http| http.headers.push(http.headers[0].clone()))),
        ("a line break", with(|http| http.method = "GET\r\nx: y".into())),
        ("an invalid name", with(|http| http.headers.push(header("a b", "")))),
        ("no request", framed(&[])),
        ("no frame", Vec::new()),
        ("two frames", [&*complete, &complete].concat()),
        ("cut off", complete[..complete.len() - 1].to_vec()),
        ("cut off within", framed(&complete[5..complete.len() - 1])),
        ("compressed", compressed),
        ("too long", framed(&vec![0; 2 << 20])),
    ];
    for (what, body) in cases {
        assert_eq!(status(&check(&setup.forward, body).await), 400, "{what}");
    }
    let without = check(&setup.forward, rpc(get("shop.example", "/", &[]), "")).await;
    assert_eq!(status(&without), 401);
    let plain = Request::post(PATH).body(Body::from(complete)).unwrap();
    assert_eq!(setup.forward.clone().oneshot(plain).await.unwrap().status(), 415);
}

#[tokio::test]
async fn outages_reach_the_client() {
    let setup = TestServer::new(&[("CLUSTER_WHEN_BLIND", "deny")]).await;
    let bearer = format!("Bearer {}", setup.token("alice", "read"));
    let http = get("shop.example", "/", &[("authorization", &*bearer)]);
    setup.cluster.set_available(false);
    let deadline = tokio::time::Instant::now() + Duration::from_secs(15);
    let denied = loop {
        let response = check(&setup.forward, rpc(http.clone(), "")).await;
        if let Some(denied) = response.denied_response {
            break denied;
        }
        assert!(tokio::time::Instant::now() < deadline, "the lease did not end");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert_eq!(denied.status.unwrap().code, 503);
    assert!(value(&denied.headers, "retry-after").unwrap().parse::<u32>().unwrap() > 0);
}

#[tokio::test]
async fn bound_tokens_are_proven_by_the_attributes() {
    let settings = [("POSSESSION_CLIENT_CERT_HEADER", "X-Client-Cert")];
    let setup = super::bound::BoundFixture::new(&settings).await;
    let token = setup.bound();
    let proof = setup.proof(&token, "GET", "https://api.example.com/orders", None);
    let scheme = format!("DPoP {token}");
    let with_proof = [("authorization", &*scheme), ("dpop", &*proof)];
    for (path, expected) in [("/orders?page=2", 200), ("/refunds", 401)] {
        let response = check(&setup.forward, rpc(get("api.example.com", path, &with_proof), "")).await;
        assert_eq!(status(&response), expected, "{path}");
    }

    let (certificate, cnf) = super::bound::certificate();
    let bearer = format!("Bearer {}", setup.token(cnf));
    // Clients can send the header, because Envoy removes none.
    let headers = [("authorization", &*bearer), ("x-client-cert", &*certificate)];
    for (attribute, expected) in [(&*certificate, 200), ("", 401)] {
        let response = check(&setup.forward, rpc(get("api.example.com", "/", &headers), attribute)).await;
        assert_eq!(status(&response), expected);
    }
}

/// Istio and Envoy Gateway cannot be told to send the attribute.
#[tokio::test]
async fn gateways_may_forward_the_certificate_in_the_header_of_envoy() {
    let settings = [("POSSESSION_CLIENT_CERT_HEADER", "X-Forwarded-Client-Cert")];
    let setup = super::bound::BoundFixture::new(&settings).await;
    let (certificate, cnf) = super::bound::certificate();
    let sha256 = authmesh_core::possession::certificate_sha256_of_header(certificate.as_bytes()).unwrap();
    let hex = hex::encode(sha256);
    let bearer = format!("Bearer {}", setup.token(cnf));
    let own = format!("By=spiffe://a;Hash={hex}");
    let other = format!("By=spiffe://a;Hash={}", "0".repeat(64));
    // With a proxy in front, the client may have written the first element.
    let (first, last) = (format!("{own},{other}"), format!("{other},{own}"));
    for (header, expected) in [(&own, 200), (&last, 200), (&other, 401), (&first, 401)] {
        let headers = [("authorization", &*bearer), ("x-forwarded-client-cert", header)];
        let response = check(&setup.forward, rpc(get("api.example.com", "/", &headers), "")).await;
        assert_eq!(status(&response), expected, "{header}");
    }
    let headers = [("authorization", &*bearer), ("x-forwarded-client-cert", &*other)];
    let response = check(&setup.forward, rpc(get("api.example.com", "/", &headers), &certificate)).await;
    assert_eq!(status(&response), 200, "the attribute takes precedence");
}

#[tokio::test]
async fn envoy_responds_with_the_metadata_of_resources() {
    let resource = ("ROUTES_0_RESOURCE", "https://api.example/mcp");
    let setup = TestServer::new(&[("ROUTES_0_PATH", "/mcp"), resource]).await;
    let path = "/.well-known/oauth-protected-resource/mcp";
    for (host, expected) in [("api.example", 200), ("other.example", 401)] {
        let response = check(&setup.forward, rpc(get(host, path, &[]), "")).await;
        let page = response.denied_response.unwrap();
        assert_eq!(page.status.unwrap().code, expected, "{host}");
        assert_eq!(page.body.contains("authorization_servers"), expected == 200);
    }
}
