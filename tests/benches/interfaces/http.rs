//! Makes a call with the HTTP APIs.

use authmesh_test_support::authmesh::ADMIN_TOKEN;
use authmesh_test_support::client::{Method, send};
use authmesh_test_support::mock_provider::AUDIENCE;
use serde_json::{Value, json};

use crate::deployment::{CACHE_TOKEN, Deployment};
use crate::features::Action;
use crate::inputs::Call;

pub(crate) async fn execute(deployment: &Deployment, call: &Call) {
    let Call {
        issuer,
        namespace,
        owner,
        items,
        payload,
        ..
    } = call;
    let (server, item) = (&deployment.server, &items[0]);
    let build = |method, url: String, credential: &str| deployment.http.request(method, url).bearer_auth(credential);
    let admin = |method, path: &str| {
        build(
            method,
            format!("http://{}/v1/{path}", server.admin_address()),
            ADMIN_TOKEN,
        )
    };
    let cache = |method, path: &str| {
        build(
            method,
            deployment.cache_api.url(&format!("/v1/cache/{namespace}{path}")),
            CACHE_TOKEN,
        )
    };
    let records = |method, path: &str| {
        build(
            method,
            deployment.token_api.url(&format!("/v1/{path}")),
            &deployment.service_key,
        )
    };
    let post_admin = |path, body: Value| admin(Method::POST, path).json(&body);
    let post_records = |path, body: Value| records(Method::POST, path).json(&body);
    let subjects =
        |names: &[String]| Value::from_iter(names.iter().map(|name| json!({ "issuer": issuer, "subject": name })));
    let (key, value) = (format!("/{item}"), json!(payload));

    let request = match call.action {
        Action::Verify => return assert_eq!(server.verify(item).await.status, 200),
        Action::Introspect => {
            let response = server
                .post_form("/introspect", (AUDIENCE, &deployment.client_secret), &[("token", item)])
                .await;
            return assert_eq!(response.json()["active"], true);
        }
        Action::WarmTokens => {
            let response = send(post_admin("warm", json!({ "tokens": items }))).await;
            return assert_eq!(response.json()["accepted"], items.len(), "{response:?}");
        }
        Action::RevokeSession => post_admin("revocations", json!({ "issuer": issuer, "session": item })),
        Action::SignOut => post_admin("revocations", json!({ "issuer": issuer, "subject": owner })),
        Action::RevokeBatch => post_admin("revocations", subjects(items)),
        Action::RevokeList => {
            let mut rest = &items[..];
            while !rest.is_empty() {
                let response = send(post_admin("revocations/bulk", subjects(rest))).await;
                rest = &rest[response.expect(200, "a list").json()["committed"].as_u64().unwrap() as usize..];
            }
            return;
        }
        Action::ListRevocations => admin(Method::GET, &format!("marks?limit={}", items.len())),
        Action::ExplainRevocation => post_admin("marks/explain", json!({ "issuer": issuer, "subject": item })),
        Action::Get => cache(Method::GET, &key),
        Action::Load => {
            let miss = send(cache(Method::GET, &key)).await;
            let fill = cache(Method::PUT, &format!("{key}?fill=1")).json(&value);
            fill.header("x-authmesh-fill", miss.header("x-authmesh-fill"))
        }
        Action::Put => cache(Method::PUT, &key).json(&value),
        Action::PutIfAbsent => cache(Method::PUT, &key).json(&value).header("if-none-match", "*"),
        Action::Delete => cache(Method::DELETE, &key),
        Action::InvalidateTags => cache(Method::DELETE, &format!("?tag={}", items.join("&tag="))),
        Action::Clear => cache(Method::DELETE, ""),
        Action::Increment => cache(Method::POST, &format!("{key}/increment?ttl=1m")),
        Action::Create => post_records("tokens", json!({ "kind": "api-key", "owner": owner, "label": payload })),
        Action::Refresh => post_records("tokens/refresh", json!({ "token": item })),
        Action::Consume => post_records("tokens/consume", json!({ "purpose": "reset", "token": item })),
        Action::Sign => post_records("sign", json!({ "subject": owner, "audience": AUDIENCE })),
        Action::GetRecord => records(Method::GET, &format!("tokens/{item}")),
        Action::ListRecords => records(Method::GET, &format!("tokens?owner={owner}")),
        Action::ListUnused => admin(Method::GET, "tokens?unused_seconds=1800"),
        Action::RevokeRecord => records(Method::DELETE, &format!("tokens/{item}")),
        Action::RevokeKeys => records(Method::DELETE, &format!("tokens?owner={owner}&kind=api-key")),
        Action::DeleteOwner => records(Method::DELETE, &format!("tokens?owner={owner}")),
        Action::Import => post_admin("tokens/import", call.build_imports().into()),
        Action::Rotate => post_admin("tokens/rotate", json!({})),
        Action::Restore => {
            let mut after = Value::Null;
            loop {
                let response = send(post_admin("tokens/restored", json!({ "after": after }))).await;
                after = response.expect(200, "a restore").json()["next"].take();
                if after.is_null() {
                    return;
                }
            }
        }
        Action::RevokeKeysAgain | Action::RevokeOwnersAgain => {
            post_admin("tokens/restored", json!({ "trail": call.build_trail() }))
        }
        action => panic!("no HTTP API offers {action:?}"),
    };
    let response = send(request).await;
    assert!(response.status < 300, "{:?}: {response:?}", call.action);
}
