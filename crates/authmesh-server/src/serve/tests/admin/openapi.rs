//! Tests that responses match the admin API's OpenAPI document, and that generated clients keep working.

use crate::serve::api::admin;
use crate::serve::tests::*;

/// Says where a value differs from its schema.
fn find_mismatch(document: &Value, schema: &Value, value: &Value) -> Option<String> {
    if let Some(path) = schema["$ref"].as_str() {
        return find_mismatch(document, document.pointer(path.trim_start_matches('#')).unwrap(), value);
    }
    if let Some(any) = schema["oneOf"].as_array() {
        let all: Option<Vec<_>> = any.iter().map(|one| find_mismatch(document, one, value)).collect();
        return all.map(|all| all.join(", or "));
    }
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let is_kind = |one: &Value| one == kind || (one == "number" && kind == "integer");
    let is_typed = match &schema["type"] {
        Value::Array(kinds) => kinds.iter().any(is_kind),
        Value::Null => true,
        one => is_kind(one),
    };
    let is_listed = schema["enum"].as_array().is_none_or(|words| words.contains(value));
    if !is_typed || !is_listed {
        return Some(format!("{value} is not {schema}"));
    }
    let required = schema["required"].as_array().filter(|_| value.is_object());
    let required = required.into_iter().flatten();
    if let Some(missing) = required
        .map(|name| name.as_str().unwrap())
        .find(|name| value.get(name).is_none())
    {
        return Some(format!("{missing} is missing"));
    }
    let members = value.as_object().into_iter().flatten().map(|(name, member)| {
        let described = schema["properties"]
            .get(name)
            .or_else(|| schema.get("additionalProperties"));
        let described = described.or_else(|| schema["properties"].is_null().then_some(&Value::Null));
        let problem = described.map_or_else(
            || Some("unknown".to_owned()),
            |one| find_mismatch(document, one, member),
        );
        problem.map(|problem| format!("{name}: {problem}"))
    });
    let elements = value.as_array().into_iter().flatten();
    let elements = elements.map(|element| find_mismatch(document, &schema["items"], element));
    members.chain(elements).flatten().next()
}

#[tokio::test]
async fn responses_match_the_openapi_document() {
    let setup = TestServer::new(&[]).await;
    let token = setup.token("alice", "read");
    let other = setup.token("bob", "read");
    assert_eq!(setup.code(Some(&token), &[]).await, 200);
    let document = setup.get("/openapi.json").await.1;
    let mut requests: Vec<(&str, &str, Value)> = vec![
        (
            "/v1/revocations",
            "?count=true",
            json!({ "subject": "bob", "why": "test" }),
        ),
        ("/v1/revocations", "", json!([{ "session": "a" }])),
        ("/v1/revocations/bulk", "", json!([{ "subject": "carol" }])),
        ("/v1/explain", "", json!({ "token": token })),
        ("/v1/explain", "", json!({ "token": other })),
        ("/v1/marks/explain", "", json!({ "subject": "bob" })),
        ("/v1/warm", "", json!({ "tokens": [token, other] })),
        ("/v1/cache/limit", "", json!({ "max_age_seconds": 9, "for_seconds": 9 })),
        ("/v1/keys/refresh", "", json!({})),
        ("/v1/observations", "", json!({})),
        ("/v1/invalidations", "", json!({ "token": token })),
        ("/v1/cleanup", "", json!({})),
        ("/v1/clear", "", json!({})),
    ];
    let paths = document["paths"].as_object().unwrap();
    let read = paths
        .iter()
        .filter(|(path, methods)| methods["get"].is_object() && !path.contains("/tokens"));
    requests.extend(read.map(|(path, _)| (path.as_str(), "", Value::Null)));
    for (path, query, body) in requests {
        let method = if body.is_null() { "GET" } else { "POST" };
        let (status, response) = setup.admin(method, &format!("{path}{query}"), &body.to_string()).await;
        assert_eq!(status, 200, "{path}: {response}");
        let content = &paths[path][&method.to_lowercase()]["responses"]["200"]["content"];
        let schema = &content.as_object().unwrap().values().next().unwrap()["schema"];
        assert_eq!(find_mismatch(&document, schema, &response), None, "{path}: {response}");
    }
}

#[tokio::test]
async fn every_path_of_the_document_exists() {
    let setup = TestServer::new(&[]).await;
    let document = setup.get("/openapi.json").await.1;
    for (path, methods) in document["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys() {
            let (_, response) = setup.admin(&method.to_uppercase(), path, "not json").await;
            // An unknown member also gets 404, but with a different type.
            for unknown in ["not-found", "method-not-allowed"] {
                let unknown = format!("{}{unknown}", authmesh_tower::rejection::PREFIX);
                assert_ne!(response["type"], unknown, "{method} {path}");
            }
        }
    }
}

/// Generated clients name their functions after these.
#[test]
fn operations_keep_their_names_and_roles() {
    let document: Value = serde_json::from_str(&admin::DOCUMENT).unwrap();
    for operation in [
        "clear POST /v1/clear admin",
        "create_token POST /v1/tokens admin",
        "end_token DELETE /v1/tokens/{id} revoke",
        "end_tokens DELETE /v1/tokens admin",
        "explain POST /v1/explain read",
        "explainMarks POST /v1/marks/explain read",
        "forget_member DELETE /v1/members/{incarnation} admin",
        "get_token GET /v1/tokens/{id} read",
        "health GET /v1/health read",
        "import_api_keys POST /v1/tokens/import admin",
        "invalidate POST /v1/invalidations revoke",
        "list_tokens GET /v1/tokens read",
        "marks GET /v1/marks read",
        "members GET /v1/members read",
        "misses GET /v1/misses read",
        "observe POST /v1/observations read",
        "openapi GET /openapi.json read",
        "readKeys GET /v1/keys read",
        "refreshKeys POST /v1/keys/refresh admin",
        "restored_tokens POST /v1/tokens/restored admin",
        "revoke POST /v1/revocations revoke",
        "revokeBulk POST /v1/revocations/bulk revoke",
        "rotate_signing_key POST /v1/tokens/rotate admin",
        "stats GET /v1/stats read",
        "warm POST /v1/warm admin",
    ] {
        let [id, method, path, role] = operation.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{operation}");
        };
        let found = &document["paths"][path][method.to_lowercase()];
        assert_eq!(found["operationId"], id, "{operation}");
        let description = found["description"].as_str().unwrap();
        assert!(
            description.ends_with(&format!(" Role: `{role}`.")),
            "{operation}: {description}"
        );
    }
}
