//! Protected resource metadata (RFC 9728), which tells MCP clients the issuers and scopes of a route.

use std::collections::BTreeSet;

use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, CACHE_CONTROL,
    CONTENT_TYPE,
};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use serde::Serialize;

use super::original::normalize_host;
use crate::config::Route;

/// The metadata of `https://HOST/PATH` is at `https://HOST/.well-known/oauth-protected-resource/PATH` (section 3.1).
pub(crate) const PATH: &str = "/.well-known/oauth-protected-resource";

#[derive(Debug, Default)]
pub(crate) struct Resources(Vec<Resource>);

#[derive(Debug)]
struct Resource {
    /// The host and path at which the metadata is served. `None` if the host is invalid.
    host: Option<String>,
    path: String,
    metadata: Metadata,
}

/// RFC 9728 section 2.
#[derive(Debug, Serialize)]
struct Metadata {
    resource: String,
    authorization_servers: Vec<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    scopes_supported: BTreeSet<String>,
    bearer_methods_supported: [&'static str; 1],
}

impl Resources {
    /// Adds the route's resource, if it has one. Several routes may share a resource.
    pub(crate) fn add<'a>(&mut self, route: &Route, issuers: impl Iterator<Item = &'a String>) {
        let Some(resource) = &route.resource else { return };
        if !self.0.iter().any(|entry| entry.metadata.resource == *resource) {
            let (_, authority, path) = split_url(resource);
            self.0.push(Resource {
                host: normalize_host(authority),
                path: format!("{PATH}{path}"),
                metadata: Metadata {
                    resource: resource.clone(),
                    authorization_servers: Vec::new(),
                    scopes_supported: BTreeSet::new(),
                    bearer_methods_supported: ["header"],
                },
            });
        }

        let Some(Resource { metadata, .. }) = self.0.iter_mut().find(|entry| entry.metadata.resource == *resource)
        else {
            return;
        };
        for issuer in issuers {
            if !metadata.authorization_servers.contains(issuer) {
                metadata.authorization_servers.push(issuer.clone());
            }
        }
        // `scopes_all` and `scopes_any` are other names for the first two settings.
        for scopes in [&route.scopes, &route.any_scope, &route.scopes_all, &route.scopes_any] {
            metadata.scopes_supported.extend(scopes.iter().cloned());
        }
    }

    /// Returns the metadata for this path and host. Without a host, the path must match exactly one resource.
    pub(crate) fn lookup(&self, path: &str, host: Option<&str>) -> Option<Response<String>> {
        // A trailing slash is ignored only for the resource at the root of a host.
        let path = path.strip_suffix('/').filter(|path| *path == PATH).unwrap_or(path);
        let host = host.map(normalize_host);
        let mut candidates = self.0.iter().filter(|resource| match &host {
            None => resource.path == path,
            // An invalid host matches no resource.
            Some(host) => resource.path == path && host.is_some() && resource.host == *host,
        });
        let resource = candidates.next()?;
        if host.is_none() && candidates.next().is_some() {
            return None;
        }
        let mut response = Response::new(serde_json::to_string(&resource.metadata).ok()?);
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        allow_browsers(response.headers_mut());
        Some(response)
    }
}

/// The response to a CORS preflight. Browser clients need it because they send `MCP-Protocol-Version`.
pub(crate) fn preflight() -> Response<String> {
    let mut response = Response::new(String::new());
    *response.status_mut() = StatusCode::NO_CONTENT;
    allow_browsers(response.headers_mut());
    response
}

fn allow_browsers(headers: &mut HeaderMap) {
    let wildcard = HeaderValue::from_static("*");
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, wildcard.clone());
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, wildcard);
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
}

pub(super) fn metadata_url(resource: &str) -> String {
    let (scheme, authority, path) = split_url(resource);
    format!("{scheme}://{authority}{PATH}{path}")
}

/// Splits a URL without a query into scheme, authority and path. The path `/` becomes empty.
fn split_url(url: &str) -> (&str, &str, &str) {
    let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    (scheme, authority, if path == "/" { "" } else { path })
}
