//! The cache API: the general-purpose cache over HTTP, for services that are not written in Rust.
//!
//! Values are JSON and are stored unchanged, so Rust services can share a namespace with other services.

mod refusal;
mod request;

use std::collections::BTreeMap;
use std::sync::Arc;

use authmesh_core::internal::remote::{self, FillError, FillOutcome, Lookup, count_refusal};
use authmesh_core::internal::{InsertOutcome, insert_with_outcome, invalidate_tags};
use authmesh_core::jose::base64url;
use authmesh_core::jose::json::{DeserializeError, deserialize};
use authmesh_core::{AuthMesh, Cache, CacheError, CacheValue, Namespace};
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use serde_json::value::RawValue;

use self::refusal::too_many_writes;
use self::request::{
    Condition, FILL_HEADER, MAX_TTL, Parameters, QueryOptions, invalid_ticket, reject_unsupported_conditions,
};
use super::rest::handler_types::{reject_body, reject_body_except, reject_query};
use super::rest::problem::{self, Problem};
use super::rest::responses::ChangeResult;
use super::write_limit::WriteLimit;
use crate::serve::Limits;
use crate::serve::base::credential::{Credential, bearer};
use crate::serve::base::replies::{no_store, with_challenge};
use crate::serve::listener::service::ListenerService;
use crate::serve::observe::telemetry::requests::traced_until;

/// Equal to the limit for one value in the L2 (Redis) cache.
const MAX_VALUE_BYTES: usize = 256 << 10;
/// A kept handle only saves time. For any further namespace, each request creates its own.
const MAX_KEPT_HANDLES: usize = 1024;
const MAX_KEY_BYTES: usize = 4096;

#[derive(Debug)]
pub(crate) struct CacheApiState {
    mesh: AuthMesh,
    credential: Credential,
    limits: Limits,
    write_limit: WriteLimit,
    namespaces: Mutex<BTreeMap<String, JsonCache>>,
}

type JsonCache = Cache<Box<RawValue>>;
type SharedState = State<Arc<CacheApiState>>;
type EntryPath = Result<Path<(String, String)>, PathRejection>;

pub(crate) fn service(mesh: AuthMesh, credential: Credential, limits: Limits) -> ListenerService<CacheApiState> {
    let app = Arc::new(CacheApiState {
        write_limit: WriteLimit::new(mesh.clone(), limits.connections),
        mesh,
        credential,
        limits,
        namespaces: Mutex::default(),
    });
    ListenerService::with_fast_path(router(Arc::clone(&app)), app)
}

fn router(app: Arc<CacheApiState>) -> Router {
    let no_body = middleware::map_request(reject_body);
    let no_input = (middleware::map_request(reject_query), no_body.clone());
    Router::new()
        .route("/v1/cache/{namespace}", delete(invalidate).route_layer(no_body))
        .route(
            "/v1/cache/{namespace}/{key}",
            get(read).delete(remove).route_layer(no_input).put(write),
        )
        .route(
            "/v1/cache/{namespace}/{key}/increment",
            // Here, `by` is the amount, which belongs in the query.
            post(increment).route_layer(middleware::map_request(|request| reject_body_except(&[], request))),
        )
        .fallback(|| async {
            Problem::new(
                problem::NOT_FOUND,
                "unknown path. If the key contains a slash, encode it as %2F",
            )
        })
        .method_not_allowed_fallback(|| async {
            Problem::new(problem::METHOD_NOT_ALLOWED, "this method is not allowed for this path")
        })
        .layer(middleware::from_fn_with_state(Arc::clone(&app), guard))
        .with_state(app)
}

/// Checks the credential, traces the request, limits its time, and forbids caching. Each further layer costs CPU time.
async fn guard(State(app): SharedState, request: Request, next: Next) -> Response {
    if app.is_authorized(request.headers()) {
        if let Err(problem) = reject_unsupported_conditions(request.method(), request.headers()) {
            return no_store(problem.into_response());
        }
        let deadline = tokio::time::Instant::now() + app.limits.request_timeout;
        let timed_out = || Problem::new(problem::TIMED_OUT, "the request timed out").into_response();
        return no_store(traced_until(deadline, "cache", request, next, timed_out).await);
    }
    let detail = match bearer(request.headers()) {
        Some(_) => "the credential is not this node's cache_api.token",
        None => "the cache API requires its own credential: send `Authorization: Bearer <cache_api.token>`",
    };
    let response = Problem::new(problem::CACHE_CREDENTIAL, detail).into_response();
    no_store(with_challenge(response, "Bearer realm=\"authmesh cache\""))
}

impl CacheApiState {
    fn is_authorized(&self, headers: &HeaderMap) -> bool {
        bearer(headers).is_some_and(|credential| self.credential.matches(credential))
    }

    fn cache(&self, name: &str) -> Result<JsonCache, Problem> {
        let mut namespaces = self.namespaces.lock();
        if let Some(cache) = namespaces.get(name) {
            return Ok(cache.clone());
        }
        let cache = self
            .mesh
            .cache(Namespace::new(name).lifetime(MAX_TTL))
            .map(remote::without_pacing)
            .map_err(|error| Problem::new(problem::BAD_VALUE, error.to_string()))?;
        if namespaces.len() < MAX_KEPT_HANDLES {
            namespaces.insert(name.to_owned(), cache.clone());
        }
        Ok(cache)
    }

    fn entry(&self, path: EntryPath) -> Result<(JsonCache, String), Problem> {
        let Path((namespace, key)) =
            path.map_err(|_| Problem::new(problem::BAD_VALUE, "the namespace or the key is not valid UTF-8"))?;
        if key.len() > MAX_KEY_BYTES {
            return Err(Problem::new(
                problem::BAD_VALUE,
                format!("the key is longer than {MAX_KEY_BYTES} bytes"),
            ));
        }
        Ok((self.cache(&namespace)?, key))
    }

    /// Runs a write once it has a turn. Call this after reading the request, so that a slow client holds no turn.
    ///
    /// The write's large future is created only then, so that thousands of waiting requests stay small.
    async fn run_write<T, F>(&self, cache: &JsonCache, write: impl FnOnce() -> F) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        let Some(_turn) = self.write_limit.admit().await else {
            count_refusal(cache);
            return Err(too_many_writes());
        };
        Box::pin(write()).await
    }
}

async fn read(State(app): SharedState, path: EntryPath) -> Result<Response, Problem> {
    let (cache, key) = app.entry(path)?;
    match remote::look_up(&cache, key.as_bytes()).await {
        Lookup::Value(value) => Ok(([(CONTENT_TYPE, "application/json")], value.get().to_owned()).into_response()),
        Lookup::Counter(count) => Ok(Json(count).into_response()),
        Lookup::Absent(ticket) => {
            let problem = Problem::new(problem::NOT_FOUND, "the cache has no value for this key");
            Ok(([(FILL_HEADER, base64url::encode(&ticket))], problem).into_response())
        }
        Lookup::Unknown => Err(Problem::new(
            problem::STORE_UNAVAILABLE,
            "this node cannot tell now whether the key has a value: try again",
        )),
    }
}

async fn write(
    State(app): SharedState,
    path: EntryPath,
    query: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let (cache, key) = app.entry(path)?;
    let options = QueryOptions::read(query, &["ttl", "tag", "fill"])?;
    let body = axum::body::to_bytes(body, MAX_VALUE_BYTES).await.map_err(|_| {
        Problem::new(
            problem::BODY_TOO_LARGE,
            "the value is incomplete or larger than 256 KiB",
        )
    })?;
    let value: Box<RawValue> = deserialize(&body).map_err(|error| match error {
        DeserializeError::ReservedName => Problem::new(problem::BODY, error.to_string()),
        DeserializeError::Invalid(_) => Problem::new(
            problem::BODY,
            "the value is not valid JSON. To store a string, enclose it in double quotes",
        ),
    })?;
    let condition = Condition::of_put(&headers, &options)?;
    let entry = CacheValue::new(value).lifetime(options.ttl());
    let entry = options.tags.into_iter().fold(entry, CacheValue::tag);

    app.run_write(&cache, || async {
        match condition {
            Condition::Always => insert(&cache, &key, entry).await,
            Condition::IfAbsent => {
                let is_stored = cache.counter(&key).await?.is_none() && cache.insert_if_absent(&key, entry).await?;
                let status = if is_stored {
                    StatusCode::NO_CONTENT
                } else {
                    StatusCode::PRECONDITION_FAILED
                };
                Ok(status.into_response())
            }
            Condition::Fill(ticket) => match remote::fill_with_ticket(&cache, key.as_bytes(), &ticket, entry).await {
                Ok(FillOutcome::Stored) => Ok(StatusCode::NO_CONTENT.into_response()),
                Ok(FillOutcome::Local) => Ok(stored_locally()),
                Err(FillError::Refused) => Ok(StatusCode::PRECONDITION_FAILED.into_response()),
                Err(FillError::InvalidTicket) => Err(invalid_ticket()),
                Err(FillError::Failed) => Err(not_stored()),
            },
        }
    })
    .await
}

async fn insert(cache: &JsonCache, key: &str, entry: CacheValue<Box<RawValue>>) -> Result<Response, Problem> {
    match insert_with_outcome(cache, key.as_bytes(), entry).await? {
        InsertOutcome::Stored | InsertOutcome::Superseded => Ok(StatusCode::NO_CONTENT.into_response()),
        InsertOutcome::Local => Ok(stored_locally()),
        InsertOutcome::Held => Err(Problem::new(
            problem::STORE_UNAVAILABLE,
            "the value was not stored, because a service is changing the data behind this key: try again",
        )),
        InsertOutcome::Failed => Err(not_stored()),
    }
}

fn stored_locally() -> Response {
    (StatusCode::NO_CONTENT, [("x-authmesh-stored", "local")]).into_response()
}

fn not_stored() -> Problem {
    Problem::new(
        problem::STORE_UNAVAILABLE,
        "Redis failed or was slow, so the value may not be stored: try again",
    )
}

async fn remove(State(app): SharedState, path: EntryPath) -> Result<impl IntoResponse, Problem> {
    let (cache, key) = app.entry(path)?;
    app.run_write(&cache, || async {
        let is_committed = cache.remove(&key).await?.is_committed();
        // The key may also name a counter, which `reset` deletes. If Redis is unavailable, the response says that the
        // change is not committed, so the caller retries.
        let is_reset = cache.reset(&key).await.is_ok();
        Ok(Json(json!(ChangeResult::new(is_committed && is_reset))))
    })
    .await
}

/// Invalidates the entries with any of the tags, or else the whole namespace.
async fn invalidate(
    State(app): SharedState,
    path: Result<Path<String>, PathRejection>,
    query: Parameters,
) -> Result<impl IntoResponse, Problem> {
    let Path(namespace): Path<String> =
        path.map_err(|_| Problem::new(problem::BAD_VALUE, "the namespace is not valid UTF-8"))?;
    let tags = QueryOptions::read(query, &["tag"])?.tags;
    let cache = app.cache(&namespace)?;

    app.run_write(&cache, || async {
        let state = if tags.is_empty() {
            cache.clear().await?
        } else {
            invalidate_tags(&cache, &tags).await?
        };
        Ok(Json(json!(ChangeResult::new(state.is_committed()))))
    })
    .await
}

/// Needs no turn: like a read, it is nothing that other nodes have to apply.
async fn increment(State(app): SharedState, path: EntryPath, query: Parameters) -> Result<impl IntoResponse, Problem> {
    let (cache, key) = app.entry(path)?;
    let options = QueryOptions::read(query, &["by", "ttl"])?;
    // The value would hide the counter from every read.
    if remote::has_value(&cache, key.as_bytes()).await {
        return Err(Problem::new(
            problem::NOT_A_COUNTER,
            "the key has a value, which cannot be incremented. To reset a counter, DELETE its key instead of storing 0",
        ));
    }
    let value = cache.increment(key, options.by.unwrap_or(1), options.ttl()).await?;
    Ok(Json(json!({ "value": value })))
}

impl From<CacheError> for Problem {
    fn from(error: CacheError) -> Self {
        match error {
            CacheError::ShutDown => Self::new(problem::SHUTTING_DOWN, "the node is shutting down"),
            CacheError::Store(_) => Self::new(problem::STORE_UNAVAILABLE, "Redis is unavailable: try again"),
            CacheError::Undecided => Self::new(
                problem::STORE_UNAVAILABLE,
                "this node cannot tell whether the key's value was invalidated: delete the key, or wait until it expires",
            ),
            _ => Self::new(problem::INTERNAL, "the value could not be stored"),
        }
    }
}
