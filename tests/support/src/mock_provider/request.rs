//! A request that the mock has received.

use std::net::IpAddr;
use std::time::Instant;

use tokio::io::AsyncBufRead;

use crate::raw::read_request;

/// An endpoint of the mock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// The JWKS.
    Jwks,
    /// The discovery document.
    Discovery,
    /// The introspection endpoint.
    Introspection,
    /// The userinfo endpoint.
    UserInfo,
    /// Anything else: 404.
    Other,
}

/// A received request.
#[derive(Clone, Debug)]
pub struct Request {
    /// When the request's head was received.
    pub at: Instant,
    /// Address of the client.
    pub client_ip: IpAddr,
    /// The HTTP method.
    pub method: String,
    /// The path with its query.
    pub path: String,
    /// The body.
    pub body: String,
    /// Whether an earlier request used the same connection.
    pub is_on_used_connection: bool,
    /// Status of the response, or 0 until the mock responds.
    pub status: u16,
    /// All headers in order, with lower-case names.
    pub headers: Vec<(String, String)>,
}

impl Request {
    /// Returns `None` if the client disconnects first.
    pub(super) async fn read(
        stream: &mut (impl AsyncBufRead + Unpin),
        client_ip: IpAddr,
        is_on_used_connection: bool,
    ) -> Option<Self> {
        let (request, body) = read_request(stream).await?;
        Some(Self {
            at: Instant::now(),
            client_ip,
            method: request.method,
            path: request.target,
            body: String::from_utf8_lossy(&body).into_owned(),
            is_on_used_connection,
            status: 0,
            headers: request.headers,
        })
    }

    /// The requested endpoint.
    pub fn endpoint(&self) -> Endpoint {
        match self.path.split('?').next().unwrap_or_default() {
            "/jwks" => Endpoint::Jwks,
            "/introspect" => Endpoint::Introspection,
            "/.well-known/openid-configuration" => Endpoint::Discovery,
            "/userinfo" => Endpoint::UserInfo,
            _ => Endpoint::Other,
        }
    }

    /// Whether the request has `Cache-Control: no-cache`.
    pub fn has_no_cache(&self) -> bool {
        let directives = self.header("cache-control").unwrap_or_default();
        directives.to_ascii_lowercase().contains("no-cache")
    }

    /// The value of a header, if present.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    /// The value of a form field, if present.
    pub fn field(&self, name: &str) -> Option<String> {
        let pairs = form_urlencoded::parse(self.body.as_bytes());
        let mut found = pairs.filter_map(|(key, value)| (key == name).then(|| value.into_owned()));
        let value = found.next()?;
        assert_eq!(found.next(), None, "{name} is repeated");
        Some(value)
    }
}
