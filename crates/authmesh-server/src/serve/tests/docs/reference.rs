//! Tests the generated reference pages for problems and the admin API, and the metric names on other pages.

use std::fmt::Write as _;

use authmesh_tower::rejection::problem_types;
use serde_json::Value;

use crate::manual::{cell, check, check_generated, check_generated_part, pages};
use crate::serve::api::admin::DOCUMENT;
use crate::serve::api::rest::problem;
use crate::serve::api::tokens;
use crate::serve::base::problems::SERVER_PROBLEM_KINDS;

/// The page gives this advice once, above its tables.
const ADVICE_FOR_503: &str = "The token may be valid: keep it, and try again after Retry-After.";

#[test]
fn reference_of_problems_is_up_to_date() {
    let mut page = "Use this page to look up an error response. authmesh returns errors as problem details (RFC \
                    9457). The `type` field is `https://authmesh.dev/problems/NAME`, where `NAME` is one of the names below. \
                    The URI is only an identifier, not a web page, and its meaning never changes. Over gRPC, the name \
                    is in the `authmesh-problem` metadata.\n\n**A 503 response never means that the token is invalid.** Keep \
                    the token, and retry after the time in `Retry-After`.\n\nThe [glossary](glossary.md) \
                    defines the terms.\n\n## Tokens and requests\n\n| name | status \
                    | meaning and what to do |\n| --- | --- | --- |\n"
        .to_owned();
    for kind in problem_types() {
        let name = kind.name;
        let status = kind.status.as_u16();
        let meaning = match kind.meaning.trim_end_matches(ADVICE_FOR_503).trim_end() {
            "" => format!("{}.", kind.title),
            meaning => cell(meaning),
        };
        writeln!(page, "| `{name}` | {status} | {meaning} |").unwrap();
    }
    page.push_str("\n## Admin API and cache API\n\n| name | status | meaning |\n| --- | --- | --- |\n");
    for (name, status, meaning) in problem::NAMES {
        writeln!(page, "| `{name}` | {status} | {} |", cell(meaning)).unwrap();
        // Both lists share their names, so equal ones must have the same status.
        if let Some(same) = problem_types().iter().find(|kind| kind.name == *name) {
            assert_eq!(same.status.as_u16(), *status, "{name}");
        }
    }
    check_generated("errors.md", "Error responses", &page);
}

#[test]
fn reference_of_the_problems_of_a_node_is_up_to_date() {
    let mut part = String::new();
    for kind in authmesh_core::internal::PROBLEM_KINDS
        .iter()
        .chain(SERVER_PROBLEM_KINDS)
    {
        let name = kind.name;
        let severity = serde_json::to_value(kind.severity).unwrap();
        let severity = severity.as_str().unwrap();
        let (first, rest) = kind.summary.split_at(1);
        let summary = format!("{}{rest}", first.to_uppercase());
        writeln!(part, "### {name}\n\n**{severity}:** {summary}. {}\n", kind.remedy).unwrap();
    }
    check_generated_part("run/troubleshooting.md", &part);
}

/// Follows a reference inside the document.
pub(super) fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    match value["$ref"].as_str() {
        Some(path) => document.pointer(path.trim_start_matches('#')).unwrap(),
        None => value,
    }
}

/// A type in one or two words.
pub(super) fn kind(document: &Value, schema: &Value) -> String {
    let schema = resolve(document, schema);
    let words = |list: &Value| {
        let words = list.as_array().into_iter().flatten().filter_map(Value::as_str);
        words.map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ")
    };
    match (&schema["enum"], &schema["type"]) {
        (values @ Value::Array(_), _) => words(values),
        (_, Value::String(one)) if one == "array" => format!("array of {}", kind(document, &schema["items"])),
        (_, Value::String(one)) => one.clone(),
        (_, types @ Value::Array(_)) => words(types).replace('`', "").replace(", ", " or "),
        _ => "object".to_owned(),
    }
}

/// The object that a request has, or several of.
fn fields<'a>(document: &'a Value, schema: &'a Value) -> &'a Value {
    let schema = resolve(document, schema);
    match schema["oneOf"].get(0) {
        Some(first) => fields(document, first),
        None => &schema["properties"],
    }
}

fn description(value: &Value) -> String {
    cell(value["description"].as_str().unwrap_or_default())
}

/// The name, the type and the meaning of each parameter of an operation, and of each field of its body.
fn inputs(document: &Value, path_item: &Value, operation: &Value) -> Vec<[String; 3]> {
    let mut inputs = Vec::new();
    let parameters = [&path_item["parameters"], &operation["parameters"]];
    for parameter in parameters.into_iter().filter_map(Value::as_array).flatten() {
        let parameter = resolve(document, parameter);
        if parameter["in"] == "query" {
            let name = format!("`?{}`", parameter["name"].as_str().unwrap());
            inputs.push([name, kind(document, &parameter["schema"]), description(parameter)]);
        }
    }

    let body = resolve(document, &operation["requestBody"]);
    let schema = &body["content"]["application/json"]["schema"];
    for (name, field) in fields(document, schema).as_object().into_iter().flatten() {
        inputs.push([format!("`{name}`"), kind(document, field), description(field)]);
    }
    inputs
}

/// Services call the endpoints that revoke, so those get a section each. The others mostly serve the CLI.
#[test]
fn reference_of_the_admin_api_is_up_to_date() {
    let document: Value = serde_json::from_str(&DOCUMENT).unwrap();
    check("reference/admin-api.json", |_| format!("{document:#}\n"));

    let mut sections = "## Admin API\n\nThe admin API is for operators, and for services that sign users out. It \
                        listens on `admin.listen`. Authenticate with the admin token (`admin.token_file` or \
                        `AUTHMESH_ADMIN_TOKEN`) or with [an operator's \
                        credential](../run/monitoring.md#operators-and-roles). [Sign users out](../sign-out/revoke.md) \
                        shows a complete request.\n\nEach endpoint below lists the minimum role that it requires. A field \
                        that begins with `?` is a query parameter, and the others belong in the JSON body. [The OpenAPI \
                        document](admin-api.json) describes all endpoints, fields and responses.\n\n"
        .to_owned();
    let mut others =
        "### Other endpoints\n\n| endpoint | purpose | role | fields |\n| --- | --- | --- | --- |\n".to_owned();
    for (path, path_item) in document["paths"].as_object().unwrap() {
        let operations = path_item.as_object().unwrap().iter();
        for (method, operation) in operations.filter(|(_, one)| one["responses"].is_object()) {
            let endpoint = format!("`{} {path}`", method.to_uppercase());
            let description = description(operation);
            let inputs = inputs(&document, path_item, operation);

            if path.starts_with("/v1/revocations") {
                writeln!(sections, "### {endpoint}\n\n{description}\n").unwrap();
                sections.push_str("| field | type | meaning |\n| --- | --- | --- |\n");
                for input in inputs {
                    writeln!(sections, "| {} |", input.join(" | ")).unwrap();
                }
                sections.push('\n');
            } else {
                let summary = operation["summary"].as_str().unwrap();
                let role = description
                    .rsplit_once("Role: ")
                    .map(|(_, role)| role.trim_end_matches('.'));
                let role = role.unwrap_or("none");
                let names = inputs.into_iter().map(|[name, ..]| name).collect::<Vec<_>>().join(", ");
                writeln!(others, "| {endpoint} | {summary} | {role} | {names} |").unwrap();
            }
        }
    }
    check_generated_part("reference/http-api.md", &(sections + &others));
}

/// Viewers show a summary beside its path, and cut a long one off.
#[test]
fn every_operation_has_a_short_summary() {
    for document in [&*DOCUMENT, &*tokens::DOCUMENT] {
        let document: Value = serde_json::from_str(document).unwrap();
        for (path, operations) in document["paths"].as_object().unwrap() {
            for (method, operation) in operations.as_object().unwrap() {
                let summary = operation["summary"].as_str().unwrap();
                assert!((1..=50).contains(&summary.len()), "{method} {path}: {summary:?}");
            }
        }
    }
}

#[test]
fn metrics_in_the_manual_exist() {
    let known: Vec<String> = authmesh_core::metrics()
        .iter()
        .map(|metric| metric.prometheus_name())
        .collect();
    let mut checked = 0;
    for page in pages() {
        for code in page.code() {
            let name = code.split('{').next().unwrap_or_default();
            let is_name = |letter: char| letter.is_ascii_lowercase() || letter == '_';
            if !name.starts_with("authmesh_") || !name.chars().all(is_name) {
                continue;
            }
            assert!(
                known.iter().any(|metric| metric == name),
                "{}: there is no metric `{name}`",
                page.name
            );
            checked += 1;
        }
    }
    assert!(checked > 10, "only {checked} metrics were found");
}
