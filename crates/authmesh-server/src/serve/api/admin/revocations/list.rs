//! Lists all revocations, or those that affect one target.

use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::{RevocationInfo, RevocationQuery};
use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::serve::api::admin::AdminState;
use crate::serve::api::rest::handler_types::{JsonBody, Params};
use crate::serve::api::rest::openapi::revocation_kinds;
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::api::revocation_request::ExplainRequest;

const DEFAULT_LIMIT: usize = 100;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListQuery {
    /// Returns only revocations of this kind. Default: every kind except `tag`.
    #[schemars(extend("enum" = revocation_kinds()))]
    kind: Option<String>,
    /// The value of `next` from the previous page.
    after: Option<String>,
    /// Maximum number of revocations per page, up to 1,000. Default: 100.
    #[schemars(range(min = 1, max = 1000), extend("default" = 100))]
    limit: Option<usize>,
    /// Returns the most recent revocations of tokens, newest first. Cannot be combined with `kind` or `after`.
    #[serde(default)]
    newest: bool,
}

/// One page of revocations.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "MarkPage")]
pub(crate) struct RevocationPage {
    /// A page may have fewer entries than requested, or none, even if more pages follow.
    marks: Vec<RevocationInfo>,
    /// The value of `after` for the next page. Null on the last page.
    next: Option<String>,
}

/// The revocations that affect a target.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct ExplainResponse {
    marks: Vec<RevocationInfo>,
}

pub(crate) async fn list(
    State(app): State<AdminState>,
    Params(query): Params<ListQuery>,
) -> Result<Json<RevocationPage>, Problem> {
    let bad_query = |detail: &str| Problem::new(problem::QUERY, detail);
    if query.limit.is_some_and(|limit| !(1..=1000).contains(&limit)) {
        return Err(bad_query("`limit` must be between 1 and 1,000"));
    }
    if query.newest {
        if query.kind.is_some() || query.after.is_some() {
            return Err(bad_query("`newest=true` cannot be combined with `kind` or `after`"));
        }
        let revocations = app.mesh.newest_revocations(query.limit.unwrap_or(DEFAULT_LIMIT));
        return Ok(Json(RevocationPage {
            marks: revocations,
            next: None,
        }));
    }
    let kind = query.kind.map(|kind| {
        ScopeKind::from_word(&kind)
            .ok_or_else(|| bad_query(&format!("`kind` must be one of {}", revocation_kinds().join(", "))))
    });
    let after = query.after.map(|after| {
        after
            .parse()
            .map_err(|_| bad_query("`after` must be the value of `next` from the previous page"))
    });
    let page = app.mesh.revocations(RevocationQuery {
        kind: kind.transpose()?,
        after: after.transpose()?,
        limit: query.limit.unwrap_or(DEFAULT_LIMIT),
    });
    Ok(Json(RevocationPage {
        marks: page.revocations().to_vec(),
        next: page.next.map(|next| next.to_string()),
    }))
}

pub(crate) async fn explain(
    State(app): State<AdminState>,
    JsonBody(body): JsonBody<ExplainRequest>,
) -> Result<Json<ExplainResponse>, Problem> {
    let parsed = body.parse_target(&app.sign_outs)?;
    let revocations = app.mesh.revocations_for(parsed.target).await?;
    Ok(Json(ExplainResponse { marks: revocations }))
}
