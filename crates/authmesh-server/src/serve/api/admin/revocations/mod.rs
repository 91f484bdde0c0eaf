//! `POST /v1/revocations`: one revocation, or a batch that succeeds or fails as a whole.

pub(super) mod bulk;
pub(super) mod list;

use authmesh_core::internal::sign_out::{SignOutReceipt, Wait};
use axum::extract::State;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::AdminState;
use super::auth::access::AdminCaller;
use crate::serve::api::rest::handler_types::{JsonBody, OneOrMany, Params};
use crate::serve::api::rest::lists::CappedList;
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::api::revocation_request::{MAX_BATCH, RevokeRequest};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RevokeQuery {
    /// Counts the tokens that the revocation evicts from this node's L1 cache, and returns the number as `verdicts`.
    /// Ignored for a batch.
    // A string, because a malformed value must not stop a revocation.
    #[schemars(with = "Option<bool>")]
    count: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub(crate) enum RevokeResponse {
    One(Box<SignOutReceipt>),
    Many {
        /// One receipt for each revocation in the batch, in the order of the request. A revocation with
        /// `all_issuers` has one for each issuer.
        receipts: Vec<SignOutReceipt>,
    },
}

pub(crate) async fn revoke(
    State(app): State<AdminState>,
    Params(query): Params<RevokeQuery>,
    Extension(caller): Extension<AdminCaller>,
    JsonBody(body): JsonBody<OneOrMany<RevokeRequest, MAX_BATCH>>,
) -> Result<Json<RevokeResponse>, Problem> {
    match body {
        OneOrMany::One(body) => {
            let counts_evicted = query.count.as_deref() == Some("true");
            let wait = body.wait()?;
            let has_all_issuers = body.has_all_issuers();
            let waits_for_next_second = body.waits_for_next_second();
            let batch_index = None;
            let author = caller.author(body.stated_author());
            let requests = body
                .into_sign_outs(&app.sign_outs, &author, batch_index, counts_evicted)
                .await?;

            let mut receipts = app
                .sign_outs
                .steps
                .sign_out(requests, wait)
                .await
                .map_err(|batch| batch.error)?;
            if waits_for_next_second {
                app.sign_outs.steps.await_next_sign_in(&mut receipts).await;
            }
            if has_all_issuers {
                return Ok(Json(RevokeResponse::Many { receipts }));
            }

            let receipt = receipts
                .pop()
                .ok_or_else(|| Problem::new(problem::INTERNAL, "the revocation returned no receipt"))?;
            Ok(Json(RevokeResponse::One(Box::new(receipt))))
        }
        OneOrMany::Many(CappedList(list)) => {
            if list.len() > MAX_BATCH {
                return Err(batch_too_large());
            }

            let mut requests = Vec::with_capacity(list.len());
            let mut wait = Wait::default();
            for (index, body) in list.into_iter().enumerate() {
                wait = wait.stricter(body.wait().map_err(|problem| problem.at(index))?);
                let counts_evicted = false;
                let author = caller.author(body.stated_author());
                let sign_outs = body
                    .into_sign_outs(&app.sign_outs, &author, Some(index), counts_evicted)
                    .await;
                requests.extend(sign_outs.map_err(|problem| problem.at(index))?);
                if requests.len() > MAX_BATCH {
                    return Err(batch_too_large());
                }
            }

            let receipts = app.sign_outs.steps.sign_out(requests, wait).await?;
            Ok(Json(RevokeResponse::Many { receipts }))
        }
    }
}

fn batch_too_large() -> Problem {
    let detail = format!(
        "a batch may contain at most {MAX_BATCH} revocations, and `all_issuers` counts once for each issuer: split it \
         into several requests"
    );
    Problem::new(problem::INVALID_REVOCATION, detail)
}
