//! Extractors and response types for handlers. Each can describe itself in the OpenAPI document.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use authmesh_core::internal::text;
use authmesh_core::jose::json::{DeserializeError, deserialize};
use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request, State};
use axum::response::{IntoResponse, IntoResponseParts, NoContent, Response};
use axum::{Extension, Json};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, StatusCode, Uri};
use schemars::JsonSchema;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::lists::CappedList;
use super::openapi::{Operation, Schemas};
use super::problem::{self, Problem};

const BODY_LIMIT: usize = 2 << 20;
const JWKS_MEDIA_TYPE: &str = "application/jwk-set+json";

/// An argument of a handler.
pub(crate) trait Input {
    const READS_QUERY: bool = false;
    const READS_BODY: bool = false;

    fn describe(_: &mut Operation, _: &mut Schemas) {}
}

impl<T> Input for State<T> {}
impl<T> Input for Extension<T> {}
impl<T> Input for Option<Extension<T>> {}
impl Input for HeaderMap {}
impl Input for Uri {}

/// Parses the body as JSON regardless of its content type, because `curl -d` sends a form's content type.
pub(crate) struct JsonBody<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        parse(&read_body(request.into_body()).await?).map(Self)
    }
}

impl<T: JsonSchema> Input for JsonBody<T> {
    const READS_BODY: bool = true;

    fn describe(operation: &mut Operation, schemas: &mut Schemas) {
        operation.body = Some(schemas.request_schema::<T>());
    }
}

/// Middleware for a handler that reads no query. A parameter may be meant as a restriction, so none is ignored.
pub(crate) async fn reject_query(request: Request) -> Result<Request, Problem> {
    match request.uri().query() {
        None | Some("") => Ok(request),
        Some(_) => Err(Problem::new(problem::QUERY, "this endpoint takes no query parameters")),
    }
}

/// Like [`reject_query`], for the body. It may have the notes `why` and `by`, which restrict nothing.
pub(crate) async fn reject_body(request: Request) -> Result<Request, Problem> {
    reject_body_except(&["why", "by"], request).await
}

/// Some clients always send a body, so it may be JSON that is empty or has only the `ignored` fields.
pub(crate) async fn reject_body_except(ignored: &[&str], mut request: Request) -> Result<Request, Problem> {
    let body = read_body(std::mem::take(request.body_mut())).await?;
    let has_no_input = body.trim_ascii().is_empty()
        || parse(&body).is_ok_and(|fields: Option<BTreeMap<String, IgnoredAny>>| {
            fields
                .iter()
                .flatten()
                .all(|(name, _)| ignored.contains(&name.as_str()))
        });
    if !has_no_input {
        return Err(Problem::new(problem::BODY, "this endpoint takes no body"));
    }
    Ok(request)
}

/// An empty body counts as `{}`.
async fn read_body(body: Body) -> Result<Bytes, Problem> {
    let bytes = axum::body::to_bytes(body, BODY_LIMIT)
        .await
        .map_err(|_| Problem::new(problem::BODY_TOO_LARGE, "the body is incomplete or larger than 2 MiB"))?;
    Ok(if bytes.is_empty() {
        Bytes::from_static(b"{}")
    } else {
        bytes
    })
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    let text = text::decode(bytes).map_err(|error| Problem::new(problem::BODY, format!("the body {error}")))?;
    deserialize(text.as_bytes()).map_err(|error| {
        let detail = match error {
            DeserializeError::ReservedName => error.to_string(),
            // Show serde's message only for unknown fields. Its other messages quote values, which may be secret.
            DeserializeError::Invalid(error) if error.to_string().starts_with("unknown field") => error.to_string(),
            DeserializeError::Invalid(error) => format!(
                "the body is not valid JSON for this endpoint (line {}, column {})",
                error.line(),
                error.column()
            ),
        };
        Problem::new(problem::BODY, detail)
    })
}

/// One thing, or a list of them.
#[derive(JsonSchema)]
#[schemars(inline, untagged)]
pub(crate) enum OneOrMany<T, const MAX: usize> {
    One(T),
    Many(#[schemars(length(max = MAX))] CappedList<T, MAX>),
}

impl<'de, T: DeserializeOwned, const MAX: usize> Deserialize<'de> for OneOrMany<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // A derived untagged enum would not report which field is unknown.
        let json = Box::<RawValue>::deserialize(deserializer)?;
        let result = if json.get().starts_with('[') {
            deserialize(json.get().as_bytes()).map(Self::Many)
        } else {
            deserialize(json.get().as_bytes()).map(Self::One)
        };
        result.map_err(D::Error::custom)
    }
}

/// The parameters in the query, each at most once.
pub(crate) struct Params<T>(pub(crate) T);

impl<T: DeserializeOwned + JsonSchema, S: Sync> FromRequestParts<S> for Params<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Query::try_from_uri(&parts.uri)
            .map(|Query(query)| Self(query))
            .map_err(|_| Problem::new(problem::QUERY, query_error_detail(&Schemas::new().parameters::<T>())))
    }
}

impl<T: JsonSchema> Input for Params<T> {
    const READS_QUERY: bool = true;

    fn describe(operation: &mut Operation, schemas: &mut Schemas) {
        operation.parameters.extend(schemas.parameters::<T>());
    }
}

fn query_error_detail(parameters: &[Value]) -> String {
    let required = list_parameters(parameters, true);
    let optional = list_parameters(parameters, false);
    if required.is_empty() {
        format!("the query may contain only {optional}, each at most once")
    } else {
        format!("the query must contain {required} and may contain {optional}, each at most once")
    }
}

fn list_parameters(parameters: &[Value], is_required: bool) -> String {
    parameters
        .iter()
        .filter(|parameter| parameter["required"] == is_required)
        .map(|parameter| {
            let kind = match parameter["schema"]["type"].as_str() {
                Some("boolean") => " (`true` or `false`)",
                Some("string") => "",
                _ => " (an integer)",
            };
            format!("`{}`{kind}", parameter["name"].as_str().unwrap_or_default())
        })
        .collect::<Vec<_>>()
        .join(", ")
}

/// The only parameter in the path.
pub(crate) struct PathParam<T>(pub(crate) T);

impl<T: FromStr<Err: Display>, S: Send + Sync> FromRequestParts<S> for PathParam<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let reject = |detail: String| Problem::new(problem::BAD_VALUE, detail);
        let path = Path::<String>::from_request_parts(parts, state).await;
        let Path(text) = path.map_err(|_| reject("the last segment of the path is not valid UTF-8".to_owned()))?;
        text.parse().map(Self).map_err(|err: T::Err| reject(err.to_string()))
    }
}

impl<T: JsonSchema> Input for PathParam<T> {
    fn describe(operation: &mut Operation, schemas: &mut Schemas) {
        let schema = schemas.request_schema::<T>();
        operation
            .parameters
            .push(json!({ "in": "path", "required": true, "schema": schema }));
        operation.problems.push(problem::BAD_VALUE);
    }
}

/// The return type of a handler.
pub(crate) trait Output {
    fn describe(operation: &mut Operation, schemas: &mut Schemas);
}

impl<T: Output> Output for Result<T, Problem> {
    fn describe(operation: &mut Operation, schemas: &mut Schemas) {
        T::describe(operation, schemas);
    }
}

/// A response with extensions for the audit trail, or with headers.
impl<A: IntoResponseParts, T: Output> Output for (A, T) {
    fn describe(operation: &mut Operation, schemas: &mut Schemas) {
        T::describe(operation, schemas);
    }
}

impl<T: JsonSchema> Output for Json<T> {
    fn describe(operation: &mut Operation, schemas: &mut Schemas) {
        operation.status = 200;
        operation.response_description = schemas.description::<T>();
        operation.response = Some(("application/json", schemas.response_schema::<T>()));
    }
}

impl Output for NoContent {
    fn describe(operation: &mut Operation, _: &mut Schemas) {
        operation.status = 204;
    }
}

pub(crate) struct CreatedJson<T>(pub(crate) T);

impl<T: Serialize> IntoResponse for CreatedJson<T> {
    fn into_response(self) -> Response {
        (StatusCode::CREATED, Json(self.0)).into_response()
    }
}

impl<T: JsonSchema> Output for CreatedJson<T> {
    fn describe(operation: &mut Operation, schemas: &mut Schemas) {
        Json::<T>::describe(operation, schemas);
        operation.status = 201;
    }
}

pub(crate) struct Jwks(pub(crate) String);

impl IntoResponse for Jwks {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, JWKS_MEDIA_TYPE)], self.0).into_response()
    }
}

impl Output for Jwks {
    fn describe(operation: &mut Operation, _: &mut Schemas) {
        let keys = json!({ "type": "array", "items": { "type": "object" } });
        let set = json!({ "type": "object", "properties": { "keys": keys }, "required": ["keys"] });
        operation.status = 200;
        operation.response = Some((JWKS_MEDIA_TYPE, set));
    }
}

pub(crate) struct OpenApiJson(pub(crate) &'static str);

impl IntoResponse for OpenApiJson {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "application/json")], self.0).into_response()
    }
}

impl Output for OpenApiJson {
    fn describe(operation: &mut Operation, _: &mut Schemas) {
        operation.status = 200;
        operation.response = Some(("application/json", json!({ "type": "object" })));
    }
}
