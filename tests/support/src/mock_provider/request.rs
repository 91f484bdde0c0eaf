//! A request that the mock has received.

use std::net::IpAddr;
use std::time::Instant;

use tokio::io::{AsyncBufRead, AsyncReadExt as _};

use crate::raw::read_head;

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
    head: String,
}

impl Request {
    /// Returns `None` if the client disconnects first.
    pub(super) async fn read(
        stream: &mut (impl AsyncBufRead + Unpin),
        client_ip: IpAddr,
        is_on_used_connection: bool,
    ) -> Option<Self> {
        let head = read_head(stream).await?;
        let word = |n| head.split(' ').nth(n).map(str::to_owned);
        let mut request = Self {
            at: Instant::now(),
            client_ip,
            method: word(0)?,
            path: word(1)?,
            body: String::new(),
            is_on_used_connection,
            status: 0,
            head,
        };
        let mut body = vec![0; request.header("content-length").unwrap_or("0").parse().ok()?];
        stream.read_exact(&mut body).await.ok()?;
        request.body = String::from_utf8_lossy(&body).into_owned();
        Some(request)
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
        self.head.lines().skip(1).find_map(|line| {
            let (key, value) = line.split_once(':')?;
            key.eq_ignore_ascii_case(name).then(|| value.trim())
        })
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
