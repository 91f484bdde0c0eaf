//! `POST /v1/revocations/bulk`: revokes as much of a list as the node can commit within a few seconds.

use authmesh_core::internal::sign_out::{BulkResult, SessionsProgress};
use axum::extract::State;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::serve::api::admin::AdminState;
use crate::serve::api::admin::auth::access::AdminCaller;
use crate::serve::api::rest::handler_types::{JsonBody, Params};
use crate::serve::api::rest::lists::CappedList;
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::api::revocation_request::{MAX_BATCH, RevokeRequest};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct BulkQuery {
    /// Maximum number of revocations per second. Default: half of the rate at which the revocation log can commit.
    #[schemars(range(min = 1))]
    rate: Option<u32>,
    /// Send the list once without this, and then with it to terminate the sessions at the provider. The response has
    /// the fields `done` (entries processed), `unknown` (users that the provider did not find), `failed` (entries
    /// for which the provider failed, as their receipts say), `reason` and `receipts`. Send the remaining entries in
    /// another request.
    #[serde(default)]
    provider: bool,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(with = "BulkResult")]
pub(crate) enum BulkResponse {
    Revocations(BulkResult),
    Sessions(SessionsProgress),
}

/// With `provider`, revokes nothing: it terminates the provider sessions of a list that an earlier request has revoked.
pub(crate) async fn revoke(
    State(app): State<AdminState>,
    Params(BulkQuery { rate, provider }): Params<BulkQuery>,
    Extension(caller): Extension<AdminCaller>,
    JsonBody(CappedList(list)): JsonBody<CappedList<RevokeRequest, MAX_BATCH>>,
) -> Result<Json<BulkResponse>, Problem> {
    if rate == Some(0) {
        return Err(Problem::new(problem::QUERY, "`rate` must be at least 1"));
    }
    if list.len() > MAX_BATCH {
        let detail =
            format!("a request may contain at most {MAX_BATCH} revocations: split the list into several requests");
        return Err(Problem::new(problem::INVALID_REVOCATION, detail));
    }
    let mut requests = Vec::with_capacity(list.len());
    for (index, request) in list.into_iter().enumerate() {
        if request.sets_wait() {
            let detail = "`wait_for` and `deadline_seconds` do not apply to bulk revocations: remove them";
            return Err(Problem::new(problem::INVALID_REVOCATION, detail).at(index));
        }
        let counts_cached_tokens = false;
        let author = caller.author(request.stated_author());
        let sign_outs = request
            .into_sign_outs(&app.sign_outs, &author, Some(index), counts_cached_tokens)
            .await
            .map_err(|problem| problem.at(index))?;
        // An entry with `all_issuers` becomes one sign-out for each issuer. The client resends what does not fit.
        if requests.len() + sign_outs.len() > MAX_BATCH {
            break;
        }
        requests.extend(sign_outs);
    }
    Ok(Json(if provider {
        BulkResponse::Sessions(app.sign_outs.steps.terminate_listed_sessions(requests).await)
    } else {
        BulkResponse::Revocations(app.sign_outs.steps.sign_out_bulk(requests, rate).await?)
    }))
}
