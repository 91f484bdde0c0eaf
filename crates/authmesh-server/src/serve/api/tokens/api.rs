//! The endpoints for token records. Services and operators have partly different endpoints.
//!
//! A row of `endpoints!` is `METHOD "path" as operationId, permission, handler`, followed by the handler's errors. The
//! permission is an operator's role, a service's scopes, or both.

use std::sync::LazyLock;
use std::time::Duration;

use authmesh_core::AuthMesh;
use authmesh_tokens::internal::{Consumption, ImportOutcome, SERVICE_SCOPE_PREFIX, import_keys, revoke_keys_again};
use authmesh_tokens::{Error, ImportedKey, Record, Refusal, RevokeOutcome, RotationOutcome, TokenId, Tokens};
use axum::extract::{FromRef, FromRequestParts, Query};
use axum::{Extension, Json, Router};
use http::Uri;
use http::request::Parts;
use serde_json::json;

use super::caller::{self, Caller};
use super::messages::{
    ConsumeRequest, CreateRequest, ImportConflict, ImportRequest, ImportResponse, ListTokensQuery, OwnerCheck,
    OwnerListQuery, OwnerQuery, PeekRequest, RecordPage, RefreshTokenRequest, RestoreRequest, RestoreResponse,
    RotateRequest, SignRequest, SignResponse, TokenResponse, access_settings,
};
use super::restored::parse_revoked_keys;
use crate::config::Role;
use crate::serve::Limits;
use crate::serve::api::rest::endpoint::{Endpoint, EndpointRules, endpoints};
use crate::serve::api::rest::handler_types::{CreatedJson, Input, JsonBody, OpenApiJson, Params, PathParam};
use crate::serve::api::rest::openapi::{self, META, Tag};
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::api::rest::responses::AuditSubject;

// These scope names omit the prefix `tokens:`. A caller needs any one scope of a list.
/// Allows issuing any kind of token, so its holder can act as any user.
const ISSUE_SCOPES: &[&str; 1] = &["issue"];
const LINK_SCOPES: &[&str; 2] = &["link", "issue"];
const REVOKE_SCOPES: &[&str; 1] = &["end"];

/// The router's state. `None` if token records are disabled on this node.
#[derive(Debug, Clone)]
pub(crate) struct TokensState(pub(crate) Option<Tokens>);

/// Extracts the token table, or rejects the request if there is none.
struct TokenTable(Tokens);

impl<S: Sync> FromRequestParts<S> for TokenTable
where
    TokensState: FromRef<S>,
{
    type Rejection = Problem;

    async fn from_request_parts(_: &mut Parts, state: &S) -> Result<Self, Problem> {
        let hint = "token records are disabled on this node: set tokens.database in its configuration";
        let TokensState(tokens) = TokensState::from_ref(state);
        tokens.map(Self).ok_or_else(|| Problem::new(problem::TOKENS_OFF, hint))
    }
}

impl Input for TokenTable {}

/// The response to a change that is recorded in the audit trail.
type AuditedResult<T> = Result<(Extension<AuditSubject>, Json<T>), Problem>;

fn audited<T>(subject: impl ToString, response: T) -> (Extension<AuditSubject>, Json<T>) {
    (Extension(AuditSubject(subject.to_string())), Json(response))
}

const API_INFO: openapi::ApiInfo = openapi::ApiInfo {
    title: "authmesh token records",
    summary: "Issues and revokes API keys, sessions with refresh tokens, one-time links, one-time codes and signed \
        access tokens, for services in any language.",
    description: "Every endpoint requires an API key from the same token table as a bearer token. The key must have \
        the scope that the endpoint's description lists. Create a key with `authmesh tokens create`. Browsers must \
        not call this API.",
    credential: ("key", "The API key of the calling service."),
    problems: &[
        problem::TOKEN_CREDENTIAL,
        problem::TOKEN_SCOPE,
        problem::CANNOT_VERIFY,
        problem::TIMED_OUT,
    ],
    describe_permission: |permission| {
        let scopes: Vec<_> = permission
            .scopes
            .iter()
            .map(|scope| format!("`{SERVICE_SCOPE_PREFIX}{scope}`"))
            .collect();
        (!scopes.is_empty()).then(|| format!("Scope {}.", scopes.join(" or ")))
    },
    renamed: &[],
};

const RECORDS: Tag = Tag {
    name: "tokens",
    description: "Manage the records of API keys, sessions, links and codes.",
};
const EXCHANGE: Tag = Tag {
    name: "sign-in",
    description: "Redeem links, codes and refresh tokens, and sign access tokens.",
};

pub(crate) static DOCUMENT: LazyLock<String> = LazyLock::new(|| openapi::document(&API_INFO, &service_endpoints()));

async fn openapi() -> OpenApiJson {
    OpenApiJson(&DOCUMENT)
}

fn shared_endpoints<S: Clone + Send + Sync + 'static>() -> Vec<Endpoint<S>>
where
    TokensState: FromRef<S>,
{
    endpoints! {
        RECORDS:

        /// Create a token
        ///
        /// Creates an API key, a session, a one-time link or a one-time code. A service needs the scope `tokens:issue`;
        /// for links and codes, `tokens:link` is enough. A service also needs `tokens:end` if `ends` is set to anything
        /// other than `session`.
        POST "/v1/tokens" as create_token, (Role::Admin, LINK_SCOPES), create,
            problems [problem::BAD_VALUE, problem::TOO_MANY_TOKENS, problem::STORE_UNAVAILABLE];

        /// Revoke an owner's tokens
        ///
        /// Revokes all of an owner's tokens of one kind. Without `kind`, deletes all data about the owner. A service
        /// cannot revoke API keys with `tokens:` scopes in this way.
        DELETE "/v1/tokens" as end_tokens, (Role::Admin, REVOKE_SCOPES), revoke_all,
            problems [problem::BAD_VALUE, problem::STORE_UNAVAILABLE];

        /// Get a token's record
        ///
        /// Returns a token's record, without the token's secret value.
        GET "/v1/tokens/{id}" as get_token, (Role::Read, &["read"]), show,
            problems [problem::TOKEN_NOT_FOUND, problem::STORE_UNAVAILABLE];

        /// Revoke a token
        ///
        /// Revokes a token. Revoking a session also revokes its access tokens.
        DELETE "/v1/tokens/{id}" as end_token, (Role::Revoke, REVOKE_SCOPES), revoke,
            problems [problem::TOKEN_NOT_FOUND, problem::STORE_UNAVAILABLE];
    }
}

fn service_endpoints() -> Vec<Endpoint<TokensState>> {
    let record_endpoints = endpoints! {
        RECORDS:

        /// List tokens
        ///
        /// Lists up to 1,000 of an owner's tokens, newest first, without their secret values.
        GET "/v1/tokens" as list_tokens, &["read"], list, problems [problem::STORE_UNAVAILABLE];
    };
    let exchange_endpoints = endpoints! {
        EXCHANGE:

        /// Check a link or a refresh token
        ///
        /// Checks whether a link is valid, without consuming it. Call this endpoint from the page that the link opens.
        /// Without `purpose`, returns the session of a refresh token without exchanging the token. That requires the
        /// scope `tokens:issue`. A reused refresh token revokes its session, as in a refresh.
        POST "/v1/tokens/peek" as peek, LINK_SCOPES, peek,
            problems [problem::BAD_VALUE, problem::TOKEN_REFUSED, problem::STORE_UNAVAILABLE];

        /// Consume a link or a code
        ///
        /// Consumes a link or a code, and revokes all other links and codes with the same owner and purpose. If several
        /// calls are concurrent, only one succeeds.
        POST "/v1/tokens/consume" as consume, LINK_SCOPES, consume,
            problems [problem::BAD_VALUE, problem::TOKEN_REFUSED, problem::STORE_UNAVAILABLE];

        /// Refresh a session
        ///
        /// Exchanges a refresh token for a new one, and signs an access token if the session was given `access`. If you
        /// receive no response, retry with the same token.
        POST "/v1/tokens/refresh" as refresh, ISSUE_SCOPES, refresh,
            problems [problem::BAD_VALUE, problem::TOKEN_REFUSED, problem::STORE_UNAVAILABLE];

        /// Sign an access token
        ///
        /// Signs an access token (JWT) for any subject.
        POST "/v1/sign" as sign, &["sign"], sign, problems [problem::BAD_VALUE, problem::STORE_UNAVAILABLE];
    };
    let meta_endpoints = endpoints! {
        META:

        /// Get this document
        ///
        /// Returns this OpenAPI document.
        GET "/openapi.json" as openapi, &[], openapi;
    };
    let groups = [shared_endpoints(), record_endpoints, exchange_endpoints, meta_endpoints];
    groups.into_iter().flatten().collect()
}

/// The router of the listener for services, which checks their API keys.
pub(crate) fn for_services(mesh: AuthMesh, tokens: Tokens, limits: Limits) -> Router {
    let endpoints = service_endpoints();
    let rules = EndpointRules::from_table(&endpoints);
    let routes = Endpoint::all_routes(endpoints).with_state(TokensState(Some(tokens.clone())));
    caller::require_api_key(routes, rules, mesh, tokens, limits)
}

/// The endpoints of the admin API, which checks the credential and the role.
pub(crate) fn for_operators<S: Clone + Send + Sync + 'static>() -> Vec<Endpoint<S>>
where
    TokensState: FromRef<S>,
{
    let extra_endpoints = endpoints! {
        RECORDS:

        /// List tokens
        ///
        /// With `owner`, lists up to 1,000 of that owner's tokens, newest first. With `unused_seconds`, lists the
        /// unused tokens of all owners. Secret values are never included.
        GET "/v1/tokens" as list_tokens, Role::Read, list_or_unused, problems [problem::STORE_UNAVAILABLE];

        /// Import API keys
        ///
        /// Imports API keys from another system by their SHA-256 hashes. Keys that are already present are not changed.
        /// The response lists those that differ from their records. If some keys are invalid, the others are imported,
        /// and the response is 400 with the index (`at`) and the `reason` of each invalid key in `rejected`.
        POST "/v1/tokens/import" as import_api_keys, Role::Admin, import,
            problems [problem::BAD_VALUE, problem::STORE_UNAVAILABLE];

        /// Rotate the signing key
        ///
        /// Rotates the signing key. The new key starts to sign after 6 minutes, when services that cache the JWKS have
        /// had time to fetch it.
        POST "/v1/tokens/rotate" as rotate_signing_key, Role::Admin, rotate,
            problems [problem::KEY_NOT_FOUND, problem::STORE_UNAVAILABLE];

        /// Secure a restored table
        ///
        /// Secures a token table after it was restored from a backup. Replaces all signing keys, and revokes all
        /// sessions, links and codes.
        POST "/v1/tokens/restored" as restored_tokens, Role::Admin, restore,
            problems [problem::BAD_VALUE, problem::STORE_UNAVAILABLE];
    };
    shared_endpoints().into_iter().chain(extra_endpoints).collect()
}

async fn create(
    TokenTable(tokens): TokenTable,
    Extension(caller): Extension<Caller>,
    JsonBody(body): JsonBody<CreateRequest>,
) -> Result<(Extension<AuditSubject>, CreatedJson<TokenResponse>), Problem> {
    if !body.is_single_use() {
        caller.require_scope(ISSUE_SCOPES)?;
    }
    // The request's `ends` names a kind of token that is revoked when the new link or code is consumed.
    if body.revokes_more_than_sessions() {
        caller.require_scope(REVOKE_SCOPES)?;
    }
    let is_service = matches!(caller, Caller::Service { .. });
    if is_service && body.scopes.iter().any(|scope| scope.starts_with(SERVICE_SCOPE_PREFIX)) {
        let detail = format!(
            "only operators can grant scopes that begin with `{SERVICE_SCOPE_PREFIX}`. Create this key with \
             `authmesh tokens create`"
        );
        return Err(Problem::new(problem::TOKEN_SCOPE, detail));
    }
    let issued = tokens.create(body.to_new_token(caller.client())?).await?;
    let response = TokenResponse::new(&tokens, &issued).await?;
    Ok((Extension(AuditSubject(issued.id.to_string())), CreatedJson(response)))
}

async fn refresh(
    TokenTable(tokens): TokenTable,
    Extension(caller): Extension<Caller>,
    JsonBody(RefreshTokenRequest { token, access }): JsonBody<RefreshTokenRequest>,
) -> Result<Json<TokenResponse>, Problem> {
    let changes = access_settings(access.as_ref(), caller.client())?;
    let issued = tokens.refresh_with(&token, changes).await?;
    TokenResponse::new(&tokens, &issued).await.map(Json)
}

async fn peek(
    TokenTable(tokens): TokenTable,
    Extension(caller): Extension<Caller>,
    JsonBody(body): JsonBody<PeekRequest>,
) -> Result<Json<Record>, Problem> {
    let (Some(token), None, None) = (body.token, body.owner, body.code) else {
        let detail =
            "send `purpose` and `token` for a link, or only `token` for a session: this endpoint checks no codes";
        return Err(Problem::new(problem::BAD_VALUE, detail));
    };
    let record = match body.purpose {
        Some(purpose) => tokens.peek(&purpose, &token).await?,
        None => {
            caller.require_scope(ISSUE_SCOPES)?;
            tokens.peek_session(&token).await?
        }
    };
    Ok(Json(record))
}

async fn consume(
    TokenTable(tokens): TokenTable,
    JsonBody(body): JsonBody<ConsumeRequest>,
) -> AuditedResult<Consumption> {
    let consumed = match (body.token, body.owner, body.code) {
        (Some(token), None, None) => tokens.consume_and_confirm(&body.purpose, &token).await?,
        (None, Some(owner), Some(code)) => tokens.consume_code_and_confirm(&body.purpose, &owner, &code).await?,
        _ => {
            let detail = "send `purpose` and `token` for a link, or `purpose`, `owner` and `code` for a code";
            return Err(Problem::new(problem::BAD_VALUE, detail));
        }
    };
    Ok(audited(consumed.record.id, consumed))
}

async fn sign(
    TokenTable(tokens): TokenTable,
    Extension(caller): Extension<Caller>,
    JsonBody(body): JsonBody<SignRequest>,
) -> Result<Json<SignResponse>, Problem> {
    body.sign(&tokens, caller.client()).await.map(Json)
}

fn not_found() -> Problem {
    Problem::new(
        problem::TOKEN_NOT_FOUND,
        "no token has this ID, or it has another owner",
    )
}

/// `owner` decides about access, so [`choose_owner`] does not apply: the user `a b` must not pass as `a+b`.
async fn find_record(tokens: &Tokens, id: TokenId, owner: Option<String>) -> Result<Record, Problem> {
    let record = match tokens.get(id).await {
        Ok(record) => record,
        Err(error) if owner.is_some() && tokens.cached_owner(id).await == owner => {
            return Err(Problem::from(error).with("owner_matches", true));
        }
        Err(error) => return Err(error.into()),
    };
    record
        .filter(|record| owner.is_none_or(|owner| owner == record.owner))
        .ok_or_else(not_found)
}

async fn show(
    TokenTable(tokens): TokenTable,
    PathParam(id): PathParam<TokenId>,
    Params(OwnerCheck { owner }): Params<OwnerCheck>,
) -> Result<Json<Record>, Problem> {
    find_record(&tokens, id, owner).await.map(Json)
}

async fn revoke(
    TokenTable(tokens): TokenTable,
    PathParam(id): PathParam<TokenId>,
    Params(OwnerCheck { owner }): Params<OwnerCheck>,
) -> AuditedResult<RevokeOutcome> {
    // The cache comes first, so that the token can be revoked while the database is down.
    if owner.is_some() && tokens.cached_owner(id).await != owner {
        find_record(&tokens, id, owner).await?;
    }
    match tokens.revoke(id).await {
        Ok(revoked) => Ok(audited(id, revoked)),
        Err(Error::Refused(Refusal::Unknown)) => Err(not_found()),
        Err(error) => Err(error.into()),
    }
}

/// In a query, `+` means a space, but many clients do not encode it in an address such as `ann+work@example.com`. It is
/// read literally if only that owner has records.
async fn choose_owner(tokens: &Tokens, decoded: String, uri: &Uri) -> String {
    let has_records = async |owner: &str| tokens.list(owner).await.map(|records| !records.is_empty()).ok();
    match owner_with_plus(uri).filter(|literal| *literal != decoded) {
        Some(literal) if has_records(&decoded).await == Some(false) && has_records(&literal).await == Some(true) => {
            literal
        }
        _ => decoded,
    }
}

fn owner_with_plus(uri: &Uri) -> Option<String> {
    let encoded = uri.query().filter(|query| query.contains('+'))?.replace('+', "%2B");
    let uri = format!("/?{encoded}").parse().ok()?;
    let Query(OwnerListQuery { owner, .. }) = Query::try_from_uri(&uri).ok()?;
    Some(owner)
}

async fn list(
    TokenTable(tokens): TokenTable,
    uri: Uri,
    Params(OwnerListQuery { owner, kind, live }): Params<OwnerListQuery>,
) -> Result<Json<RecordPage>, Problem> {
    let owner = choose_owner(&tokens, owner, &uri).await;
    let tokens = match kind.as_deref() {
        kind if live == Some(true) => tokens.list_live(&owner, kind).await?,
        Some(kind) => tokens.list_kind(&owner, kind).await?,
        None => tokens.list(&owner).await?,
    };
    Ok(Json(RecordPage { tokens, next: None }))
}

async fn list_or_unused(
    TokenTable(tokens): TokenTable,
    uri: Uri,
    Params(query): Params<ListTokensQuery>,
) -> Result<Json<RecordPage>, Problem> {
    match query {
        ListTokensQuery {
            owner: Some(owner),
            kind,
            live,
            unused_seconds: None,
            after: None,
        } => list(TokenTable(tokens), uri, Params(OwnerListQuery { owner, kind, live })).await,
        ListTokensQuery {
            owner: None,
            kind: None,
            live: None,
            unused_seconds: Some(seconds),
            after,
        } => {
            let after = after.map(|after| after.parse()).transpose().map_err(|_| {
                Problem::new(
                    problem::QUERY,
                    "`after` must be the value of `next` from the previous page",
                )
            })?;
            let unused = tokens.unused(Duration::from_secs(seconds), after).await?;
            Ok(Json(RecordPage {
                tokens: unused.tokens,
                next: Some(unused.next),
            }))
        }
        _ => {
            let detail = "the query must contain either `owner` (optionally with `kind` and `live`) or \
                `unused_seconds` (optionally with `after`)";
            Err(Problem::new(problem::QUERY, detail))
        }
    }
}

async fn revoke_all(
    TokenTable(tokens): TokenTable,
    Extension(caller): Extension<Caller>,
    uri: Uri,
    Params(OwnerQuery { owner, kind }): Params<OwnerQuery>,
) -> AuditedResult<RevokeOutcome> {
    let owner = choose_owner(&tokens, owner, &uri).await;
    let revoked = match (caller, kind.as_deref()) {
        (Caller::Service { .. }, kind) => tokens.end_for_service(&owner, kind).await?,
        (Caller::Operator, Some(kind)) => tokens.revoke_all(&owner, kind).await?,
        (Caller::Operator, None) => tokens.delete_owner(&owner).await?,
    };
    // After a restore, the last two forms revoke every API key of the owner.
    let subject = match &kind {
        _ if revoked.spared.is_some() => format!("tokens of {owner}, except the keys of services"),
        Some(kind) => format!("every {kind} of {owner}"),
        None => format!("everything of {owner}"),
    };
    Ok(audited(subject, revoked))
}

async fn import(
    TokenTable(tokens): TokenTable,
    JsonBody(ImportRequest(keys)): JsonBody<ImportRequest>,
) -> AuditedResult<ImportResponse> {
    let mut response = ImportResponse::default();
    let mut rejected = Vec::new();
    let mut first_problem = None;

    let keys = keys.into_iter().map(ImportedKey::from_json).collect();
    for (at, result) in import_keys(&tokens, keys).await.into_iter().enumerate() {
        match result {
            Ok(ImportOutcome::New { is_expired }) => {
                response.imported += 1;
                if is_expired {
                    *response.expired.get_or_insert(0) += 1;
                }
            }
            Ok(ImportOutcome::Present) => {}
            Ok(ImportOutcome::Conflict { id, fields }) => {
                let conflicts = response.conflicts.get_or_insert_default();
                conflicts.push(ImportConflict { at, id, fields });
            }
            Err(Error::Invalid(reason)) => {
                rejected.push(json!({ "at": at, "reason": reason }));
                first_problem.get_or_insert_with(|| Problem::from(Error::Invalid(reason)).with("at", at));
            }
            Err(error) => return Err(Problem::from(error).with("at", at).with("imported", response.imported)),
        }
    }

    if let Some(problem) = first_problem {
        return Err(problem
            .with("rejected", rejected)
            .with("imported", response.imported)
            .with("expired", response.expired.unwrap_or(0))
            .with("conflicts", json!(response.conflicts.unwrap_or_default())));
    }
    Ok(audited(format!("{} imported API keys", response.imported), response))
}

async fn rotate(
    TokenTable(tokens): TokenTable,
    JsonBody(RotateRequest { compromised }): JsonBody<RotateRequest>,
) -> AuditedResult<RotationOutcome> {
    let rotated = tokens
        .rotate_key(compromised.as_deref())
        .await?
        .ok_or_else(|| Problem::new(problem::KEY_NOT_FOUND, "no signing key has this `kid`"))?;
    Ok(audited(format!("signing key {}", rotated.replaced), rotated))
}

/// Revokes the tokens that restoring a backup has made valid again: one page of sessions, links and codes, or the API
/// keys that the given lines of the audit trail list as revoked.
async fn restore(
    TokenTable(tokens): TokenTable,
    JsonBody(body): JsonBody<RestoreRequest>,
) -> AuditedResult<RestoreResponse> {
    match body {
        RestoreRequest { after, trail: None } => {
            let progress = tokens.secure_after_restore(after).await?;
            let response = RestoreResponse {
                links: Some(progress.links),
                next: Some(progress.next),
                api_keys: None,
            };
            Ok(audited("a table restored from a backup", response))
        }
        RestoreRequest {
            after: None,
            trail: Some(lines),
        } => {
            let revocations = Vec::from_iter(lines.iter().filter_map(parse_revoked_keys));
            let api_keys = revoke_keys_again(&tokens, &revocations).await?;
            let subject = format!("{api_keys} API keys that a backup had revived");
            let response = RestoreResponse {
                api_keys: Some(api_keys),
                ..RestoreResponse::default()
            };
            Ok(audited(subject, response))
        }
        _ => Err(Problem::new(problem::BAD_VALUE, "send `after` or `trail`, not both")),
    }
}
