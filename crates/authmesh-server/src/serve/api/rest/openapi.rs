//! Generates an OpenAPI 3.1 document from an endpoint table and the types of its handlers.

use std::collections::BTreeMap;

use authmesh_core::proto::crypto::ScopeKind;
use schemars::generate::{SchemaGenerator, SchemaSettings};
use schemars::transform::{RecursiveTransform, Transform as _};
use schemars::{JsonSchema, Schema};
use serde_json::{Map, Value, json};

use super::endpoint::{Endpoint, Permission};
use super::problem::{self, ProblemKind, ProblemSchema};

const SCHEMAS_PATH: &str = "#/components/schemas/";

/// The parts of a document that apply to the whole API.
pub(crate) struct ApiInfo {
    pub(crate) title: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) description: &'static str,
    /// The name and description of the security scheme.
    pub(crate) credential: (&'static str, &'static str),
    /// The errors (RFC 9457 problems) that every endpoint can return.
    pub(crate) problems: &'static [ProblemKind],
    /// Describes the role or scopes that an endpoint requires.
    pub(crate) describe_permission: fn(&Permission) -> Option<String>,
    /// Pairs of a schema's default name and its name in this document.
    pub(crate) renamed: &'static [(&'static str, &'static str)],
}

/// A group of endpoints. Viewers show it as a section, and client generators make it a class or a module.
#[derive(Clone, Copy)]
pub(crate) struct Tag {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
}

/// The group of `GET /openapi.json`, which every API has.
pub(crate) const META: Tag = Tag {
    name: "meta",
    description: "The description of this API.",
};

/// Collects JSON schemas. A type may have other required fields in a request than in a response.
pub(crate) struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Schemas {
    pub(crate) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12().with(|settings| {
            settings.definitions_path = SCHEMAS_PATH.into();
            settings.meta_schema = None;
        });
        Self {
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().into_generator(),
        }
    }

    pub(super) fn request_schema<T: JsonSchema>(&mut self) -> Value {
        simplify(self.requests.subschema_for::<T>())
    }

    pub(super) fn response_schema<T: JsonSchema>(&mut self) -> Value {
        simplify(self.responses.subschema_for::<T>())
    }

    /// Describes the fields of a type as query parameters.
    pub(crate) fn parameters<T: JsonSchema>(&mut self) -> Vec<Value> {
        let mut schema = simplify(T::json_schema(&mut self.requests));
        let required = schema["required"].take();
        let properties = schema["properties"].as_object().into_iter().flatten();
        let parameters = properties.map(|(name, schema)| {
            let mut parameter =
                json!({ "name": name, "in": "query", "required": contains(&required, name), "schema": schema });
            if let Some(description) = parameter["schema"]
                .as_object_mut()
                .and_then(|schema| schema.remove("description"))
            {
                parameter["description"] = description;
            }
            parameter
        });
        parameters.collect()
    }

    /// Returns the doc comment of a type.
    pub(crate) fn description<T: JsonSchema>(&mut self) -> Option<String> {
        let schema = simplify(T::json_schema(&mut self.responses));
        schema["description"].as_str().map(str::to_owned)
    }

    fn into_definitions(mut self) -> Map<String, Value> {
        self.requests
            .take_definitions(false)
            .into_iter()
            .chain(self.responses.take_definitions(false))
            .filter_map(|(name, schema)| Some((name, simplify(schema.try_into().ok()?))))
            .collect()
    }
}

/// The request and responses of an endpoint, as derived from its handler's types.
#[derive(Default)]
pub(crate) struct Operation {
    pub(crate) parameters: Vec<Value>,
    pub(crate) body: Option<Value>,
    /// The status of a successful response.
    pub(crate) status: u16,
    pub(crate) response_description: Option<String>,
    /// The media type and schema of the response body.
    pub(crate) response: Option<(&'static str, Value)>,
    pub(crate) problems: Vec<ProblemKind>,
}

pub(crate) fn document<S>(info: &ApiInfo, endpoints: &[Endpoint<S>]) -> String {
    let mut schemas = Schemas::new();
    // Registers the schema of error responses. Most of its fields appear only in some errors. A response schema would
    // mark them as required, so use a request schema.
    schemas.request_schema::<ProblemSchema>();

    let mut paths: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    for endpoint in endpoints {
        let operation = describe(info, endpoint, &mut schemas);
        let methods = paths.entry(endpoint.rule.path).or_default();
        methods.insert(endpoint.rule.method.as_str().to_lowercase(), operation);
    }

    let mut schemas = schemas.into_definitions();
    let text = json!([paths, schemas]).to_string();
    // Adds only the common schemas that are referenced. The `Retry-After` header below always references `Unsigned`.
    schemas.extend(
        common_schemas()
            .into_iter()
            .filter(|(name, _)| name == "Unsigned" || text.contains(&reference(name))),
    );

    let (credential, credential_description) = info.credential;
    let license = "MIT OR Apache-2.0";
    let document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": info.title,
            "version": "1",
            "summary": info.summary,
            "description": info.description,
            "license": { "name": license, "identifier": license },
        },
        "security": [{ credential: [] }],
        "tags": tags(endpoints),
        "paths": paths,
        "components": {
            "securitySchemes": { credential: { "type": "http", "scheme": "bearer", "description": credential_description } },
            "responses": { "Problem": {
                "description": "An error (RFC 9457).",
                "headers": { "Retry-After": {
                    "description": "The number of seconds to wait before retrying. Sent with status 429 and 503.",
                    "schema": { "$ref": reference("Unsigned") },
                } },
                "content": { "application/problem+json": { "schema": { "$ref": reference("Problem") } } },
            } },
            "schemas": schemas,
        },
    });

    info.renamed
        .iter()
        .fold(document.to_string(), |document, (name, new_name)| {
            let document = document.replace(
                &format!("\"{}\"", reference(name)),
                &format!("\"{}\"", reference(new_name)),
            );
            document.replace(&format!("\"{name}\":{{"), &format!("\"{new_name}\":{{"))
        })
}

/// Lists each tag once, in the order of the table.
fn tags<S>(endpoints: &[Endpoint<S>]) -> Vec<Value> {
    let mut tags = Vec::new();
    for Endpoint { tag, .. } in endpoints {
        let tag = json!({ "name": tag.name, "description": tag.description });
        if !tags.contains(&tag) {
            tags.push(tag);
        }
    }
    tags
}

fn reference(schema: &str) -> String {
    format!("{SCHEMAS_PATH}{schema}")
}

fn describe<S>(info: &ApiInfo, endpoint: &Endpoint<S>, schemas: &mut Schemas) -> Value {
    let mut operation = Operation::default();
    (endpoint.describe)(&mut operation, schemas);

    let (summary, paragraph) = endpoint.doc_comment.split_once("\n\n").unwrap_or_default();
    let requirement = (info.describe_permission)(&endpoint.rule.permission).unwrap_or_default();
    let mut object = json!({
        "tags": [endpoint.tag.name],
        "summary": summary.trim(),
        "description": plain_text(&format!("{} {requirement}", paragraph.trim())),
    });
    if let Some(id) = endpoint.id {
        object["operationId"] = id.into();
    }

    for parameter in &mut operation.parameters {
        if parameter["in"] == "path" {
            // A path has at most one parameter, whose name is in braces.
            let name = endpoint.rule.path.split(['{', '}']).nth(1);
            parameter["name"] = name.into();
        }
    }
    if !operation.parameters.is_empty() {
        object["parameters"] = operation.parameters.into();
    }

    // An endpoint also rejects a query or a body that it does not read.
    let input_problems = [problem::QUERY, problem::BODY, problem::BODY_TOO_LARGE];
    let problems = [info.problems, &operation.problems, &endpoint.problems, &input_problems].concat();
    if let Some(schema) = operation.body {
        // A missing body counts as `{}`, so a body is optional if its object has no required fields.
        let is_required = schema["type"] != "object" || schema["required"].is_array();
        object["requestBody"] =
            json!({ "required": is_required, "content": { "application/json": { "schema": schema } } });
    }

    let mut by_status: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for ProblemKind { name, status, meaning } in problems {
        let text = format!("`{name}`: {meaning}");
        let texts = by_status.entry(status.as_str().to_owned()).or_default();
        if !texts.contains(&text) {
            texts.push(text);
        }
    }
    let problems = by_status.into_iter().map(|(status, texts)| {
        let problem = json!({ "$ref": "#/components/responses/Problem", "description": texts.join(" ") });
        (status, problem)
    });
    let mut responses: Map<String, Value> = problems.collect();

    let mut response = json!({ "description": operation.response_description.as_deref().unwrap_or("Success.") });
    if let Some((media_type, schema)) = operation.response {
        response["content"] = json!({ media_type: { "schema": schema } });
    }
    responses.insert(operation.status.to_string(), response);
    object["responses"] = responses.into();
    object
}

/// Frequent schemas, which [`simplify`] replaces with references to shorten the document.
fn common_schemas() -> [(String, Value); 4] {
    [
        ("Unsigned", json!({ "type": "integer", "minimum": 0 })),
        ("NullableUnsigned", json!({ "type": ["integer", "null"], "minimum": 0 })),
        ("NullableString", json!({ "type": ["string", "null"] })),
        ("Kind", json!({ "type": "string", "enum": revocation_kinds() })),
    ]
    .map(|(name, schema)| (name.to_owned(), schema))
}

pub(crate) fn revocation_kinds() -> Vec<&'static str> {
    // `KeySet` announces a new version of a JWKS. It is stored like a revocation, but revokes nothing.
    ScopeKind::ALL
        .into_iter()
        .filter(|kind| *kind != ScopeKind::KeySet)
        .map(ScopeKind::as_str)
        .collect()
}

/// Rewrites a schema into the form that client generators handle best.
fn simplify(mut schema: Schema) -> Value {
    RecursiveTransform(simplify_level).transform(&mut schema);
    schema.to_value()
}

/// Simplifies one schema, without those nested in it.
fn simplify_level(schema: &mut Schema) {
    let Some(schema) = schema.as_object_mut() else {
        return;
    };

    let required = schema.get("required").cloned().unwrap_or_default();
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
    for (name, property) in properties.into_iter().flatten() {
        if !contains(&required, name) {
            property.as_object_mut().map(omit_null);
        }
    }

    merge_enum_variants(schema);
    if let Some(variants) = schema.remove("anyOf") {
        schema.insert("oneOf".to_owned(), variants);
    }

    if schema
        .get("format")
        .is_some_and(|format| format != "uuid" && format != "uri")
    {
        // Formats such as `uint64` only describe the Rust type.
        schema.remove("format");
    }
    // Client generators treat a field with a default as always present, so omit defaults that are empty anyway.
    let empty = [json!(null), json!(false), json!(0), json!([]), json!({})];
    if schema.get("default").is_some_and(|value| empty.contains(value)) {
        schema.remove("default");
    }

    let description = schema.remove("description");
    let common = common_schemas();
    if let Some((name, _)) = common.iter().find(|(_, body)| body.as_object() == Some(schema)) {
        *schema = Map::from_iter([("$ref".to_owned(), reference(name).into())]);
    }
    if let Some(Value::String(text)) = description {
        schema.insert("description".to_owned(), plain_text(&text).into());
    }
}

fn contains(names: &Value, name: &str) -> bool {
    names
        .as_array()
        .is_some_and(|names| names.iter().any(|element| element == name))
}

/// Removes `null` from an optional field's schema, because the field is omitted instead. A field that is really sent as
/// `null` has the marker `nullable`. It keeps its `null`, and only the marker is removed.
fn omit_null(property: &mut Map<String, Value>) {
    if property.remove("nullable").is_some() {
        return;
    }
    if let Some(Value::String(text)) = property.get_mut("description") {
        *text = text.replace("`None`", "absent");
    }
    if let Some(Value::Array(types)) = property.get_mut("type") {
        types.retain(|type_name| type_name != "null");
        if let [type_name] = &types[..] {
            let type_name = type_name.clone();
            property.insert("type".to_owned(), type_name);
        }
    }
    if let Some(Value::Array(variants)) = property.get_mut("enum") {
        variants.retain(|variant| !variant.is_null());
    }
    if let Some(Value::Array(variants)) = property.get("anyOf")
        && let [Value::Object(inner), null] = &variants[..]
        && *null == json!({ "type": "null" })
    {
        let inner = inner.clone();
        property.remove("anyOf");
        for (name, value) in inner {
            property.entry(name).or_insert(value);
        }
    }
}

/// Turns a `oneOf` of documented string constants into an `enum` with a single description.
fn merge_enum_variants(schema: &mut Map<String, Value>) {
    let Some(Value::Array(variants)) = schema.get("oneOf") else {
        return;
    };
    let Some(names) = variants
        .iter()
        .map(|variant| variant["const"].as_str())
        .collect::<Option<Vec<_>>>()
    else {
        return;
    };
    let meanings = variants
        .iter()
        .zip(&names)
        .map(|(variant, name)| format!("`{name}`: {}", variant["description"].as_str().unwrap_or_default()));
    let description: Vec<_> = schema
        .get("description")
        .and_then(Value::as_str)
        .map(str::to_owned)
        .into_iter()
        .chain(meanings)
        .collect();
    let merged_schema = json!({ "type": "string", "enum": names, "description": description.join(" ") });
    schema.remove("oneOf");
    schema.extend(merged_schema.as_object().cloned().unwrap_or_default());
}

/// Returns the first paragraph of a doc comment, without intra-doc links and with `null` for `None`.
fn plain_text(text: &str) -> String {
    let first = text.split("\n\n").next().unwrap_or_default();
    let text = first
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .replace("`None`", "`null`");
    let mut parts = text.split("[`");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| match part.split_once("`]") {
        Some((name, rest)) => {
            let rest = rest
                .strip_prefix('(')
                .and_then(|target| Some(target.split_once(')')?.1))
                .unwrap_or(rest);
            format!("{text}`{name}`{rest}")
        }
        None => format!("{text}[`{part}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rust_syntax_is_removed_from_descriptions() {
        for (comment, expected) in [
            (
                "See [`Limit`](crate::Limit),\nor `None`.\n\nMore for Rust.",
                "See `Limit`, or `null`.",
            ),
            ("A [`Limit`] (of age) in [`x", "A `Limit` (of age) in [`x"),
            ("A list [0, 1].", "A list [0, 1]."),
        ] {
            assert_eq!(plain_text(comment), expected);
        }
    }
}
