//! Generates the reference of the token API from its OpenAPI document.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::Value;

use super::reference::{kind, resolve};
use crate::manual::{cell, check, check_generated};
use crate::serve::api::tokens;

static DOCUMENT: LazyLock<Value> = LazyLock::new(|| serde_json::from_str(&tokens::DOCUMENT).unwrap());

const INTRODUCTION: &str = "Services call this API on `tokens.listen` to manage [token records](../token-records.md). \
    Send the service's API key as a bearer token, and bodies as JSON. An error is a [Problem](#problem), and [error \
    responses](errors.md) explains its types.\n\nIn Go, use [the package `records`](../token-records.md#go). In Python, \
    Node.js and other languages, generate a client from [the OpenAPI document](token-api.json).\n\n";
/// All APIs share the schema of problems, but only the admin API sends these fields.
const ADMIN_PROBLEM_FIELDS: [&str; 4] = ["at", "confirm", "needed", "verdicts"];
const CONSTRAINTS: [(&str, &str); 5] = [
    ("pattern", "Pattern"),
    ("maximum", "Maximum"),
    ("maxLength", "Maximum length"),
    ("maxItems", "Maximum number"),
    ("default", "Default"),
];

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    cell(value.as_str().unwrap_or_default())
}

/// A link to the section of the object that the schema refers to.
fn link(schema: &Value) -> Option<String> {
    let name = schema["$ref"].as_str()?.rsplit('/').next()?;
    let is_object = resolve(&DOCUMENT, schema)["properties"].is_object();
    is_object.then(|| format!("[{name}](#{})", name.to_lowercase()))
}

fn type_name(schema: &Value) -> String {
    match (link(schema), link(&schema["items"])) {
        (Some(object), _) => object,
        (_, Some(element)) => format!("array of {element}"),
        _ if resolve(&DOCUMENT, schema)["type"].is_null() => "any".to_owned(),
        _ => kind(&DOCUMENT, schema),
    }
}

fn row(name: &str, schema: &Value, is_required: bool, description: &Value) -> String {
    assert!(description.is_string(), "the field `{name}` needs a doc comment");
    assert!(
        schema["properties"].is_null(),
        "the object in `{name}` must not be inline"
    );
    let mut meaning = text(description);
    for (keyword, label) in CONSTRAINTS {
        if let Some(value) = schema.get(keyword)
            && !meaning.contains(&format!("at most {value} "))
        {
            meaning += &format!(" {label}: `{}`.", value.to_string().trim_matches('"'));
        }
    }
    let required = if is_required { "yes" } else { "no" };
    format!("| `{name}` | {} | {required} | {meaning} |\n", type_name(schema))
}

fn table(heading: &str, rows: impl Iterator<Item = String>) -> String {
    let rows: String = rows.collect();
    match rows.is_empty() {
        true => rows,
        false => format!("| {heading} | type | required | meaning |\n| --- | --- | --- | --- |\n{rows}\n"),
    }
}

/// Lists the required fields first.
fn field_table(heading: &str, schema: &Value, omitted: &[&str]) -> String {
    let is_required = |name: &str| elements(&schema["required"]).any(|required| required == name);
    let mut fields: Vec<_> = entries(&schema["properties"]).collect();
    fields.retain(|(name, _)| !omitted.contains(&name.as_str()));
    fields.sort_by_key(|(name, _)| !is_required(name));
    let rows = fields
        .iter()
        .map(|(name, field)| row(name, field, is_required(name), &field["description"]));
    table(heading, rows)
}

fn endpoint_section(method: &str, path: &str, operation: &Value) -> String {
    let about = text(&operation["description"]);
    let mut section = format!("### `{} {path}`\n\n{about}\n\n", method.to_uppercase());
    let query = elements(&operation["parameters"]).filter(|parameter| parameter["in"] == "query");
    let rows = query.map(|one| {
        row(
            &text(&one["name"]),
            &one["schema"],
            one["required"] == true,
            &one["description"],
        )
    });
    section += &table("query parameter", rows);

    let body = resolve(
        &DOCUMENT,
        &operation["requestBody"]["content"]["application/json"]["schema"],
    );
    section += &field_table("request field", body, &[]);
    for variant in elements(&body["oneOf"]) {
        section += &format!("{}:\n\n", text(&variant["description"]).trim_end_matches('.'));
        section += &field_table("request field", variant, &[]);
    }

    let (status, response) = entries(&operation["responses"])
        .find(|(status, _)| status.starts_with('2'))
        .unwrap();
    let schema = &response["content"]["application/json"]["schema"];
    let object = link(schema).map(|link| format!(" with {link}")).unwrap_or_default();
    format!(
        "{section}The response is {status}{object}.\n\n{}",
        field_table("response field", schema, &[])
    )
}

fn object_section(name: &str, schema: &Value) -> String {
    let record = &DOCUMENT["components"]["schemas"]["Record"];
    let record_fields: Vec<_> = entries(&record["properties"])
        .map(|(field, _)| field.as_str())
        .collect();
    let extends_record = schema != record && record_fields.iter().all(|field| !schema["properties"][field].is_null());
    let (note, omitted): (_, &[&str]) = match name {
        "Problem" => ("", &ADMIN_PROBLEM_FIELDS),
        _ if extends_record => (" It also has all fields of a [Record](#record).", &record_fields),
        _ => ("", &[]),
    };
    format!(
        "### {name}\n\n{}{note}\n\n{}",
        text(&schema["description"]),
        field_table("field", schema, omitted)
    )
}

/// The names of the fields of all schemas, at any depth.
fn field_names(value: &Value) -> BTreeSet<&str> {
    let own = entries(&value["properties"]).map(|(name, _)| name.as_str());
    let children = entries(value).map(|(_, child)| child).chain(elements(value));
    own.chain(children.flat_map(field_names)).collect()
}

#[test]
fn reference_of_the_token_api_is_up_to_date() {
    check("reference/token-api.json", |_| format!("{:#}\n", *DOCUMENT));
    let mut page = format!("{INTRODUCTION}## Endpoints\n\n");
    for (path, operations) in entries(&DOCUMENT["paths"]) {
        page.extend(entries(operations).map(|(method, operation)| endpoint_section(method, path, operation)));
    }
    page += "## Objects\n\n";
    let objects = entries(&DOCUMENT["components"]["schemas"]).filter(|(_, schema)| schema["properties"].is_object());
    page.extend(objects.map(|(name, schema)| object_section(name, schema)));
    check_generated("token-api.md", "Token API", &page);

    let mut missing = field_names(&DOCUMENT);
    missing.retain(|name| !page.contains(&format!("\n| `{name}` |")));
    assert_eq!(missing, ADMIN_PROBLEM_FIELDS.into());
}
