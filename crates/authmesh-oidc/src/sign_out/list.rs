//! Lists a user's sessions at the provider, page by page.
//!
//! The whole list is read before any session is terminated, because terminating a session shifts the later pages.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use authmesh_core::jose::json;
use authmesh_core::ports::UpstreamError;
use serde::Deserialize;
use serde_json::Value;

use super::api::{Api, Call};
use super::request::Request;
use crate::endpoint::UrlPolicy;
use crate::exchange::read_at_most;
use crate::failure::response_error;

/// The largest page that WorkOS allows.
const PAGE_SIZE: usize = 100;
pub(super) const MAX_LIST_REQUESTS: usize = 50;
/// Keycloak sends all sessions in one response, with about 400 bytes for each.
const MAX_PAGE_BYTES: usize = 4 << 20;
/// The values of `status` with which Clerk and WorkOS list sessions that are over. Any other session counts as live.
const FINAL_STATUSES: [&str; 6] = ["abandoned", "ended", "expired", "removed", "replaced", "revoked"];

/// How a preset lists a user's sessions at its provider.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListSettings {
    /// A GET request to this URL returns an array of objects with an `id`, as the whole body or in its field `data`.
    pub(crate) url: String,
    #[serde(default)]
    pub(crate) paging: Pagination,
    /// Keycloak lists offline sessions for one client at a time. The consents at this URL name the clients, and `url`
    /// is requested for each `{client}`.
    pub(crate) consents_url: Option<String>,
    /// Clerk's list is empty for an unknown user too. A GET request to this URL returns 404 for such a user.
    pub(crate) user_url: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Pagination {
    /// One response has all sessions.
    #[default]
    None,
    /// The query has `limit` and `offset`. A page that is not full is the last.
    Offset,
    /// The query has `limit` and `after`, which is `list_metadata.after` of the previous page.
    Cursor,
}

/// The validated form of [`ListSettings`].
#[derive(Debug)]
pub(super) struct SessionList {
    sessions: Request,
    paging: Pagination,
    consents: Option<Request>,
    user: Option<Request>,
}

impl SessionList {
    pub(super) fn parse(settings: &ListSettings, policy: UrlPolicy) -> Result<Self, String> {
        let parse = |url: Option<&str>| url.map(|url| Request::get(url, &["subject"], policy)).transpose();
        Ok(Self {
            sessions: Request::get(&settings.url, &["subject", "client"], policy)?,
            paging: settings.paging,
            consents: parse(settings.consents_url.as_deref())?,
            user: parse(settings.user_url.as_deref())?,
        })
    }
}

/// Whether the provider knows a user for whom it has just listed no sessions.
pub(super) async fn user_exists(api: &Api, lists: &[SessionList], subject: &str) -> Result<bool, UpstreamError> {
    let Some(request) = lists.iter().find_map(|list| list.user.as_ref()) else {
        return Ok(true);
    };
    let call = Call {
        trusts_any_404: true,
        ..build_call(api, request, subject, None)?
    };
    Ok(api.send(&call).await?.is_some())
}

/// Sessions by their ID, each with the time of its last refresh if the provider reports one.
pub(super) type Sessions = BTreeMap<String, Option<SystemTime>>;

/// The live sessions of one user.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) sessions: Sessions,
    pub(super) is_unknown_user: bool,
    /// More pages remained after [`MAX_LIST_REQUESTS`].
    pub(super) is_truncated: bool,
    request_count: usize,
}

impl Listing {
    pub(super) async fn fetch(api: &Api, lists: &[SessionList], subject: &str) -> Result<Self, UpstreamError> {
        let mut listing = Self::default();
        for list in lists {
            let Some(request) = &list.consents else {
                listing.add_pages(api, list, subject, None).await?;
                continue;
            };
            let call = build_call(api, request, subject, None)?;
            let Some(consents) = listing.get(api, &call).await? else {
                continue;
            };
            let grants = entries(&consents, request)?
                .iter()
                .filter_map(|consent| consent["additionalGrants"].as_array());
            let clients: Vec<&str> = grants.flatten().filter_map(|grant| grant["client"].as_str()).collect();
            for client in clients {
                listing.add_pages(api, list, subject, Some(client)).await?;
            }
        }
        Ok(listing)
    }

    async fn add_pages(
        &mut self,
        api: &Api,
        list: &SessionList,
        subject: &str,
        client: Option<&str>,
    ) -> Result<(), UpstreamError> {
        let request = &list.sessions;
        let mut next_page_parameter: Option<(&str, String)> = None;
        let mut offset = 0;
        loop {
            let mut call = build_call(api, request, subject, client)?;
            if list.paging != Pagination::None {
                let mut query = call.url.query_pairs_mut();
                query.append_pair("limit", &PAGE_SIZE.to_string());
                query.extend_pairs(next_page_parameter.take());
            }
            let Some(page) = self.get(api, &call).await? else {
                return Ok(());
            };

            let sessions = entries(&page, request)?;
            for session in sessions {
                let id = session["id"]
                    .as_str()
                    .ok_or_else(|| invalid_response(request, "lists a session without an ID"))?;
                if !FINAL_STATUSES.iter().any(|status| session["status"] == *status) {
                    // An online and an offline session can have the same ID.
                    let refreshed_at = self.sessions.entry(id.to_owned()).or_default();
                    *refreshed_at = last_refresh(session).max(*refreshed_at);
                }
            }

            offset += sessions.len();
            next_page_parameter = match (list.paging, page["list_metadata"]["after"].as_str()) {
                (Pagination::Offset, _) if sessions.len() >= PAGE_SIZE => Some(("offset", offset.to_string())),
                (Pagination::Cursor, Some(cursor)) if !cursor.is_empty() => Some(("after", cursor.to_owned())),
                _ => return Ok(()),
            };
        }
    }

    /// Fetches a JSON document. Returns `None` after setting `is_truncated` or `is_unknown_user`.
    async fn get(&mut self, api: &Api, call: &Call<'_>) -> Result<Option<Value>, UpstreamError> {
        if self.request_count == MAX_LIST_REQUESTS {
            self.is_truncated = true;
            return Ok(None);
        }

        self.request_count += 1;
        let Some(mut response) = api.send(call).await? else {
            self.is_unknown_user = true;
            return Ok(None);
        };

        let invalid = |problem: &str| invalid_response(call.template, problem);
        let body = read_at_most(&mut response, MAX_PAGE_BYTES)
            .await
            .map_err(|_| invalid("is incomplete"))?
            .ok_or_else(|| invalid(&format!("is larger than {} MiB", MAX_PAGE_BYTES >> 20)))?;
        let document = json::parse(&json::to_utf8(&body)).map_err(|_| invalid("is not JSON"))?;
        Ok(Some(document))
    }
}

/// Reads Keycloak's times, which are in milliseconds.
fn last_refresh(session: &Value) -> Option<SystemTime> {
    let used_at = session["lastAccess"]
        .as_u64()
        .filter(|time| session["start"] != *time)?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(used_at))
}

fn build_call<'a>(
    api: &Api,
    template: &'a Request,
    subject: &'a str,
    client: Option<&str>,
) -> Result<Call<'a>, UpstreamError> {
    let mut ids = vec![("subject", subject)];
    ids.extend(client.map(|client| ("client", client)));
    Ok(Call {
        template,
        url: template.url(&ids, api.http.inner.settings.url_policy)?,
        id: subject,
        body: None,
        trusts_any_404: false,
    })
}

fn entries<'a>(page: &'a Value, request: &Request) -> Result<&'a Vec<Value>, UpstreamError> {
    page.as_array()
        .or_else(|| page["data"].as_array())
        .ok_or_else(|| invalid_response(request, "is not a list"))
}

fn invalid_response(request: &Request, problem: &str) -> UpstreamError {
    response_error(format!("the response to {request} {problem}"))
}
