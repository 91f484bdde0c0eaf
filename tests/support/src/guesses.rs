//! Requests whose credentials are ambiguous, and the responses that the middleware of every framework must send instead
//! of guessing.
//!
//! The application under test responds to `/` with the body `in` if the token is valid. It accepts tokens in the
//! `Authorization` header, the cookie `session`, the WebSocket sub-protocols and the query parameter `access_token`.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::raw;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A request and the expected response.
#[derive(Debug)]
pub struct Case {
    /// Method and target.
    pub line: String,
    /// Headers.
    pub headers: Vec<(String, String)>,
    /// Expected status.
    pub status: u16,
    /// The expected last segment of the problem's `type` (RFC 9457). `None` if the request is accepted.
    pub problem: Option<&'static str>,
}

/// Returns all cases for a valid token.
pub fn cases(token: &str) -> Vec<Case> {
    let mut all = Vec::new();
    let mut add = |line: &str, headers: &[(&str, &str)], status, problem| {
        let headers = headers
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        all.push(Case {
            line: line.to_owned(),
            headers: headers.collect(),
            status,
            problem,
        });
    };
    let bearer = format!("Bearer {token}");
    let cookie = format!("session={token}");
    let protocol = format!("bearer, {token}");
    let in_query = format!("GET /?access_token={token}");
    let authorization = ("authorization", &*bearer);
    let in_cookie = ("cookie", &*cookie);
    let foreign_cookie = ("cookie", "session=another");
    let in_protocol = ("sec-websocket-protocol", &*protocol);
    for (line, headers) in [
        ("GET /", &[authorization, authorization][..]),
        ("GET /", &[authorization, ("authorization", "Basic eDp5")]),
        ("GET /", &[("authorization", "Basic eDp5"), authorization]),
        ("GET /", &[authorization, in_protocol]),
        ("GET /", &[in_protocol, in_protocol]),
        (&*in_query, &[authorization]),
        ("GET /", &[("authorization", "Bearer\ttoken")]),
        ("GET /", &[("authorization", &format!("Bearer {token} {token}"))]),
        ("GET /", &[("authorization", &format!("Bearer {token},{token}"))]),
        ("GET /", &[("authorization", &format!("Bearer \"{token}\""))]),
    ] {
        add(line, headers, 400, Some("invalid-request"));
    }
    for headers in [
        &[][..],
        &[("authorization", "Basic eDp5")],
        &[("authorization", token)],
        &[("authorization", &*format!("Token {token}"))],
        &[("x-authorization", &*bearer)],
        &[("cookie", "session=")],
        &[("cookie", "session=of%20another")],
        &[("authorization", "Bearer")],
        &[("authorization", "Bearer undefined")],
    ] {
        add("GET /", headers, 401, Some("no-credential"));
    }
    for headers in [
        &[("authorization", &*format!("bearer {token}"))][..],
        &[("AUTHORIZATION", &*format!("BEARER   {token}  "))],
        &[in_cookie],
        &[in_protocol],
        // Browsers send cookies automatically, so the same token in both places is fine.
        &[authorization, in_cookie],
        &[in_protocol, in_cookie],
        &[in_cookie, in_cookie],
        // A cookie of another application does not matter either.
        &[authorization, foreign_cookie],
        &[foreign_cookie, in_protocol],
        &[in_cookie, foreign_cookie],
        &[foreign_cookie, in_cookie],
        &[("authorization", "Bearer"), in_cookie],
    ] {
        add("GET /", headers, 200, None);
    }
    add(&in_query, &[], 200, None);
    add(&in_query, &[foreign_cookie], 200, None);
    all
}

/// Sends the requests of all cases to a server, and asserts its responses.
pub async fn check(server: SocketAddr, token: &str) {
    for case in cases(token) {
        let headers = case.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let reply = ask(server, &case.line, &headers.collect::<Vec<_>>()).await;
        assert_eq!(reply.status, case.status, "{case:?} {reply:?}");
        let Some(problem) = case.problem else {
            assert_eq!(reply.body, "in", "{case:?}");
            continue;
        };
        assert_eq!(reply.problem(), problem, "{case:?}");
        let challenge = reply
            .header("www-authenticate")
            .expect("a challenge (RFC 6750 section 3)");
        let has_error = challenge.contains("error=\"invalid_request\", error_description=\"");
        assert_eq!(has_error, case.status == 400, "{challenge}");
        assert_eq!(reply.header("cache-control"), Some("no-store"), "{case:?}");
        assert!(!format!("{reply:?}").contains(token));
    }
}

/// A response.
#[derive(Debug)]
pub struct Reply {
    /// The status.
    pub status: u16,
    headers: Vec<(String, String)>,
    /// The body.
    pub body: String,
}

impl Reply {
    /// Returns the value of a header, which must not occur twice.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut values = self.headers.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name));
        let value = values.next();
        assert!(values.next().is_none(), "{name} occurs twice: {self:?}");
        value.map(|(_, value)| value.as_str())
    }

    /// Returns the name of the problem in the body (RFC 9457).
    pub fn problem(&self) -> String {
        let kind = self.header("content-type");
        assert_eq!(kind, Some("application/problem+json"), "{self:?}");
        let body: serde_json::Value = serde_json::from_str(&self.body).expect("a problem is JSON");
        let name = body["type"].as_str().and_then(|kind| kind.rsplit('/').next());
        name.expect("a problem has a type").to_owned()
    }
}

fn request(line: &str, headers: &[(&str, &str)]) -> String {
    let headers = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n"));
    format!(
        "{line} HTTP/1.1\r\nhost: api.test\r\n{}\r\n",
        headers.collect::<String>()
    )
}

/// Sends a request with exactly these headers, and returns the connection without reading from it.
pub async fn send(server: SocketAddr, line: &str, headers: &[(&str, &str)]) -> TcpStream {
    let mut stream = TcpStream::connect(server).await.expect("the server listens");
    let sent = stream.write_all(request(line, headers).as_bytes()).await;
    sent.expect("the server reads");
    stream
}

/// Sends a request and reads the complete response.
pub async fn ask(server: SocketAddr, line: &str, headers: &[(&str, &str)]) -> Reply {
    let request = request(line, &[headers, &[("connection", "close")]].concat());
    let response = raw::exchange(server, request.as_bytes(), RESPONSE_TIMEOUT).await;
    let response = response.expect("the server responds");
    Reply {
        status: response.status,
        headers: response.headers,
        body: response.body,
    }
}
