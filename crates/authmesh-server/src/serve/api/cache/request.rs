//! Reads the query and the conditions of a request to the cache API.

use std::time::Duration;

use authmesh_core::jose::base64url;
use authmesh_core::setup::units::parse_precise_duration;
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use http::HeaderMap;
use http::header::{IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};

use crate::serve::api::rest::problem::{self, Problem};

pub(super) const FILL_HEADER: &str = "x-authmesh-fill";
pub(super) const MAX_TTL: Duration = Duration::from_secs(86_400);
const DEFAULT_TTL: Duration = Duration::from_secs(300);
const MAX_TAGS: usize = 16;

pub(super) type Parameters = Result<Query<Vec<(String, String)>>, QueryRejection>;

#[derive(Debug, Default)]
pub(super) struct QueryOptions {
    ttl: Option<Duration>,
    pub(super) tags: Vec<String>,
    /// The amount to add to a counter.
    pub(super) by: Option<i64>,
    /// Makes a fill fail if a proxy drops its header.
    requires_fill: bool,
}

impl QueryOptions {
    /// Accepts only the parameters in `allowed_names`. Only `tag` may be repeated.
    pub(super) fn read(query: Parameters, allowed_names: &[&str]) -> Result<Self, Problem> {
        let reject = |detail: String| Problem::new(problem::QUERY, detail);
        let Query(pairs) = query.map_err(|_| reject("the query is malformed".to_owned()))?;
        let mut options = Self::default();
        for (name, value) in pairs {
            let is_within_limit = match name.as_str() {
                name if !allowed_names.contains(&name) => {
                    return Err(reject(format!(
                        "the query may contain only {}",
                        allowed_names.join(", ")
                    )));
                }
                "tag" if value.is_empty() => return Err(reject("`tag` is empty".to_owned())),
                "tag" => {
                    options.tags.push(value);
                    options.tags.len() <= MAX_TAGS
                }
                "by" => {
                    let by = value
                        .parse()
                        .map_err(|_| reject("`by` must be an integer".to_owned()))?;
                    options.by.replace(by).is_none()
                }
                "fill" if value != "1" => return Err(reject("`fill` must be 1".to_owned())),
                "fill" => !std::mem::replace(&mut options.requires_fill, true),
                _ => {
                    let ttl = parse_precise_duration(&value).map_err(|reason| reject(format!("`ttl` {reason}")))?;
                    if ttl.is_zero() || ttl > MAX_TTL {
                        return Err(reject("`ttl` must be greater than 0 and at most 24h".to_owned()));
                    }
                    options.ttl.replace(ttl).is_none()
                }
            };
            if !is_within_limit {
                return Err(reject(format!("the query contains `{name}` too many times")));
            }
        }
        Ok(options)
    }

    pub(super) fn ttl(&self) -> Duration {
        self.ttl.unwrap_or(DEFAULT_TTL)
    }
}

/// When a `PUT` stores its value.
pub(super) enum Condition {
    Always,
    IfAbsent,
    /// If nothing has happened to the key since the miss that returned this ticket.
    Fill(Vec<u8>),
}

impl Condition {
    pub(super) fn of_put(headers: &HeaderMap, options: &QueryOptions) -> Result<Self, Problem> {
        let reject = |detail: &str| Err(Problem::new(problem::BAD_VALUE, detail.to_owned()));
        if headers.get_all(IF_NONE_MATCH).iter().any(|value| value != "*") {
            return reject("If-None-Match supports only the value *");
        }
        match headers.get(FILL_HEADER) {
            Some(ticket) => base64url::decode(ticket.as_bytes())
                .map(Self::Fill)
                .ok_or_else(invalid_ticket),
            None if options.requires_fill => reject("`fill` needs the header X-Authmesh-Fill of the 404"),
            None if headers.contains_key(IF_NONE_MATCH) => Ok(Self::IfAbsent),
            None => Ok(Self::Always),
        }
    }
}

pub(super) fn invalid_ticket() -> Problem {
    Problem::new(
        problem::BAD_VALUE,
        "X-Authmesh-Fill must be the unchanged header of a 404 for the same key",
    )
}

/// A request must not take effect without its condition. A `GET` that ignores one only returns more than is needed.
pub(super) fn reject_unsupported_conditions(method: &http::Method, headers: &HeaderMap) -> Result<(), Problem> {
    let only_for_put = !matches!(*method, http::Method::PUT | http::Method::GET | http::Method::HEAD);
    let mut unsupported = [IF_MATCH, IF_UNMODIFIED_SINCE]
        .into_iter()
        .chain(only_for_put.then_some(IF_NONE_MATCH));
    match unsupported.find(|name| headers.contains_key(name)) {
        Some(name) => Err(Problem::new(
            problem::BAD_VALUE,
            format!("the condition `{name}` is not supported for this request"),
        )),
        None => Ok(()),
    }
}
