//! The original request, as the proxy describes it.
//!
//! Proxies send `X-Forwarded-Method`, `-Uri` and `-Host` (Traefik, Caddy, HAProxy) or `X-Original-Method`,
//! `X-Original-URI` and `X-Original-URL` (nginx). If the two sets contradict each other, one of them came from the
//! client, and the request is rejected.

use std::borrow::Cow;
use std::net::Ipv6Addr;
use std::sync::OnceLock;

use authmesh_core::possession::RequestUri;
use http::header::HOST;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, percent_encode};

use crate::config::is_host_label;

/// The parts of the original request that the proxy sends. Hosts are parsed lazily, because few requests need them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OriginalRequest<'a> {
    headers: &'a HeaderMap,
    method: Option<Cow<'a, str>>,
    /// The value of `X-Forwarded-Uri` or `X-Original-URI`: the path with the query.
    uri: Option<Cow<'a, str>>,
    /// The value of `X-Original-URL`.
    url: Option<Cow<'a, str>>,
    scheme: Option<Cow<'a, str>>,
    hosts: OnceLock<Hosts>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Hosts {
    /// Each host with its optional port, from `X-Original-URL` and then from `X-Forwarded-Host`.
    authorities: Vec<String>,
    /// Normalized by [`normalize_host`]. `None` for a value that is not a host.
    normalized: Vec<Option<String>>,
}

/// A route for `GET` also matches this method.
pub(crate) const HEAD: &str = "HEAD";

/// Whether a request fulfils a condition of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Match {
    No,
    /// The proxy's headers are missing or ambiguous.
    Maybe,
    Yes,
}

/// Why the headers are not usable. The message may appear in responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AmbiguousRequest(pub(crate) &'static str);

impl<'a> OriginalRequest<'a> {
    pub(crate) fn parse(headers: &'a HeaderMap) -> Result<Self, AmbiguousRequest> {
        let mut method = None;
        let mut uri = None;
        let mut url = None;
        let mut scheme = None;
        let mut schemes_differ = false;
        for (name, value) in headers {
            let field = match name.as_str() {
                "x-forwarded-method" | "x-original-method" => &mut method,
                "x-forwarded-uri" | "x-original-uri" => &mut uri,
                "x-original-url" => &mut url,
                "x-forwarded-proto" => &mut scheme,
                _ => continue,
            };
            let value = header_text(value);
            match field {
                _ if value.is_empty() => {}
                None => *field = Some(value),
                Some(earlier) if *earlier == value => {}
                // Reported after the loop, so that an invalid URL takes precedence.
                Some(_) if name == "x-forwarded-proto" => schemes_differ = true,
                Some(_) => return Err(CONTRADICTION),
            }
        }
        let url_path = url.as_deref().map(split_url).transpose()?.map(|(_, path)| path);
        let contradicts_uri = |path| uri.as_deref().is_some_and(|uri| uri != path);
        if schemes_differ || url_path.is_some_and(contradicts_uri) {
            return Err(CONTRADICTION);
        }
        Ok(Self {
            headers,
            method,
            uri,
            url,
            scheme,
            hosts: OnceLock::new(),
        })
    }

    /// The path as the client sent it, with the query.
    fn target(&self) -> Option<&str> {
        self.uri
            .as_deref()
            .or_else(|| Some(split_url(self.url.as_deref()?).ok()?.1))
    }

    /// The path as the client sent it, without the query. It keeps any `#`, because only some servers end the path
    /// there. Routes are matched against the path both with and without that fragment.
    pub(crate) fn path(&self) -> Option<&str> {
        self.target()?.split('?').next()
    }

    fn hosts(&self) -> &Hosts {
        self.hosts.get_or_init(|| {
            let url_host = self.url_origin().map(|(_, authority)| authority.to_owned());
            // Chained proxies append to the header.
            let forwarded = self
                .headers
                .get_all(FORWARDED_HOST)
                .iter()
                .map(header_text)
                .flat_map(|hosts| hosts.split(',').map(|host| host.trim().to_owned()).collect::<Vec<_>>());
            let values = url_host.into_iter().chain(forwarded);
            let authorities: Vec<_> = values.filter(|authority| !authority.is_empty()).collect();
            Hosts {
                normalized: authorities.iter().map(|authority| normalize_host(authority)).collect(),
                authorities,
            }
        })
    }

    fn url_origin(&self) -> Option<(&str, &str)> {
        split_url(self.url.as_deref()?).ok()?.0
    }

    /// Scheme and authority, if the proxy sends them without contradiction.
    fn origin(&self) -> Option<(&str, &str)> {
        let scheme = match (self.scheme.as_deref(), self.url_origin().map(|(scheme, _)| scheme)) {
            // The two can differ if an earlier proxy terminates TLS.
            (Some(a), Some(b)) if !a.eq_ignore_ascii_case(b) => None,
            (a, b) => a.or(b),
        };
        let Hosts {
            authorities,
            normalized,
        } = self.hosts();
        if normalized.windows(2).any(|pair| pair[0] != pair[1]) {
            return None;
        }
        // All headers name the same host. Prefer one that includes the port.
        let with_port = authorities.iter().find(|authority| has_port(authority));
        scheme.zip(with_port.or(authorities.first()).map(String::as_str))
    }

    pub(super) fn has_method_and_host(&self) -> bool {
        self.method.is_some() && self.hosts().normalized.len() == 1
    }

    /// Whether the request is for this host, which must be normalized by [`normalize_host`].
    pub(super) fn matches_host(&self, host: &str) -> Match {
        let mut outcomes = self.hosts().normalized.iter().map(|request_host| match request_host {
            Some(request_host) if request_host == host => Match::Yes,
            Some(_) => Match::No,
            None => Match::Maybe,
        });
        let Some(first) = outcomes.next() else {
            return Match::Maybe;
        };
        if outcomes.all(|outcome| outcome == first) {
            first
        } else {
            Match::Maybe
        }
    }

    pub(crate) fn method(&self) -> Option<&str> {
        self.method.as_deref()
    }

    /// Returns the method and URI that a DPoP proof must match, or `None` if the proxy does not send all parts. The
    /// proxy's scheme and host are wrong if an earlier proxy terminates TLS, so any configured `origins` replace them.
    pub(crate) fn proof_target<'b>(&'b self, origins: &'b [String]) -> Option<(&'b str, RequestUri<'b>)> {
        let method = self.method()?;
        let target = self.target()?;
        let proxy_origin = self.origin();
        let (scheme, authority) = match self.public_origin(proxy_origin, origins) {
            Some(origin) => split_url(origin).ok()?.0?,
            None => proxy_origin?,
        };
        Some((method, RequestUri::from_parts(scheme, authority, target)))
    }

    /// Picks a configured origin: an exact match, else one with the same host, else the first.
    fn public_origin<'b>(&self, proxy_origin: Option<(&str, &str)>, origins: &'b [String]) -> Option<&'b str> {
        let url = proxy_origin.map(|(scheme, authority)| format!("{scheme}://{authority}"));
        let is_same = |origin: &&String| {
            url.as_ref()
                .is_some_and(|url| RequestUri::absolute(origin).is_same(RequestUri::absolute(url)))
        };
        let has_host = |origin: &&String| {
            let host = split_url(origin).ok().and_then(|(origin, _)| normalize_host(origin?.1));
            host.is_some_and(|host| self.matches_host(&host) == Match::Yes)
        };
        let best_match = origins.iter().find(is_same).or_else(|| origins.iter().find(has_host));
        best_match.or(origins.first()).map(String::as_str)
    }
}

/// Whether a method is one of these. `HEAD` is `GET` without the body (RFC 9110 section 9.3.2). A method in another
/// case, such as `get`, gives [`Match::Maybe`], because some frameworks ignore the case.
pub(super) fn match_method(method: Option<&str>, methods: &[String]) -> Match {
    let Some(method) = method else {
        return Match::Maybe;
    };
    let is_listed = |name: &str| methods.iter().any(|entry| entry == name);
    if is_listed(method) || (method == HEAD && is_listed("GET")) {
        Match::Yes
    } else if methods.iter().any(|name| name.eq_ignore_ascii_case(method))
        || (method.eq_ignore_ascii_case(HEAD) && is_listed("GET"))
    {
        Match::Maybe
    } else {
        Match::No
    }
}

/// Adds `X-Forwarded-*` headers to the auth request of a gateway that sends none. Such a gateway keeps the client's
/// method and host, and appends the client's path to `prefix`.
///
/// Fails if there is no host, or if existing headers contradict the added ones. The HTTP library cuts a path at `#`
/// before this function sees it, so gateways must reject such paths themselves, as Envoy does.
pub(crate) fn add_forwarded_headers(parts: &mut Parts, prefix: &str) -> Result<(), AmbiguousRequest> {
    let host = match parts.uri.authority() {
        Some(authority) => HeaderValue::from_bytes(authority.as_str().as_bytes()).ok(),
        None => parts.headers.get(HOST).filter(|host| !host.is_empty()).cloned(),
    };
    let target = parts
        .uri
        .path_and_query()
        .map(|target| target.as_str())
        .and_then(|target| HeaderValue::from_bytes(target.strip_prefix(prefix)?.as_bytes()).ok());
    let method = HeaderValue::from_bytes(parts.method.as_str().as_bytes()).ok();
    for (name, value) in [
        ("x-forwarded-host", host),
        ("x-forwarded-uri", target),
        ("x-forwarded-method", method),
    ] {
        let value = value.ok_or(AmbiguousRequest("the request has no valid host, path or method"))?;
        parts.headers.append(name, value);
    }
    let original = OriginalRequest::parse(&parts.headers)?;
    let hosts = &original.hosts().normalized;
    if hosts.windows(2).any(|pair| pair[0] != pair[1]) {
        Err(CONTRADICTION)
    } else {
        Ok(())
    }
}

const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

const CONTRADICTION: AmbiguousRequest = AmbiguousRequest(
    "the headers that describe the original request contradict each other: configure the proxy to overwrite all of \
     them",
);

/// Returns a header's value with non-ASCII bytes percent-encoded. curl and old browsers do not encode paths, and
/// proxies forward them unchanged.
fn header_text(value: &HeaderValue) -> Cow<'_, str> {
    if let Ok(text) = value.to_str() {
        return text.trim().into();
    }
    percent_encode(value.as_bytes().trim_ascii(), &AsciiSet::EMPTY).into()
}

/// The scheme and authority, if any, and the path with the query.
type Url<'a> = (Option<(&'a str, &'a str)>, &'a str);

/// Splits a URL, which may be only a path: IIS sends `X-Original-URL` that way.
fn split_url(url: &str) -> Result<Url<'_>, AmbiguousRequest> {
    if url.starts_with('/') {
        return Ok((None, url));
    }
    let (scheme, rest) = url
        .split_once("://")
        .filter(|(scheme, _)| ["http", "https"].iter().any(|name| scheme.eq_ignore_ascii_case(name)))
        .ok_or(AmbiguousRequest("X-Original-URL is not an http or https URL"))?;
    // nginx copies the client's `Host` header into the URL unchecked, so a `?` or `#` must not end the authority.
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    Ok((Some((scheme, authority)), if path.is_empty() { "/" } else { path }))
}

/// Normalizes the host of an authority for comparisons: lower case, without port and final dot. Returns `None` if it is
/// invalid or servers could interpret it differently.
pub(super) fn normalize_host(authority: &str) -> Option<String> {
    if let Some((literal, port)) = authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        let address: Ipv6Addr = literal.parse().ok()?;
        return is_optional_port(port).then(|| format!("[{address}]"));
    }
    let (name, port) = authority.split_at(authority.find(':').unwrap_or(authority.len()));
    let name = name.strip_suffix('.').unwrap_or(name);
    (is_optional_port(port) && name.split('.').all(is_host_label)).then(|| name.to_ascii_lowercase())
}

/// Whether the text is empty, or a colon and digits.
fn is_optional_port(text: &str) -> bool {
    text.is_empty()
        || text
            .strip_prefix(':')
            .is_some_and(|port| port.bytes().all(|byte| byte.is_ascii_digit()))
}

fn has_port(authority: &str) -> bool {
    authority.rsplit(']').next().is_some_and(|end| end.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn original(list: &[(&'static str, &str)]) -> Result<OriginalRequest<'static>, AmbiguousRequest> {
        let mut headers = HeaderMap::new();
        for (name, value) in list {
            headers.append(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        OriginalRequest::parse(Box::leak(Box::new(headers)))
    }

    #[test]
    fn contradicting_headers_are_rejected() {
        let both = |a, b| original(&[("x-forwarded-uri", a), ("x-original-uri", b)]);
        assert_eq!(both("/a", "/b"), Err(CONTRADICTION));
        for (a, b) in [("/a", "/a"), ("/a", ""), ("", "/a"), (" /a", "/a ")] {
            assert_eq!(both(a, b).unwrap().path().unwrap(), "/a");
        }
        let methods = [("x-forwarded-method", "GET"), ("x-original-method", "PUT")];
        assert_eq!(original(&methods), Err(CONTRADICTION));
        let url = original(&[("x-forwarded-uri", "/a"), ("x-original-url", "https://shop.example/b")]);
        assert_eq!(url, Err(CONTRADICTION));
    }

    #[test]
    fn paths_keep_their_spelling_but_lose_the_query() {
        for (header, value, path) in [
            ("x-forwarded-uri", "/a%2Fb;c?d=/e", "/a%2Fb;c"),
            ("x-original-url", "HTTPS://Shop.example:8443/x?y", "/x"),
            ("x-original-url", "http://shop.example", "/"),
            ("x-original-url", "/x?y", "/x"),
            // A forged `Host` header must not hide the path.
            ("x-original-url", "https://shop.example#/admin", "/admin"),
            ("x-original-url", "https://shop.example?/admin", "/admin"),
            ("x-forwarded-uri", "/suche/Köln", "/suche/K%C3%B6ln"),
        ] {
            assert_eq!(original(&[(header, value)]).unwrap().path().unwrap(), path, "{value}");
        }
        original(&[("x-original-url", "ftp://shop.example/")]).unwrap_err();
    }

    #[test]
    fn hosts_are_normalized() {
        for (authority, normalized) in [
            ("Shop.Example:443", Some("shop.example")),
            ("shop.example.", Some("shop.example")),
            ("shop.example.:80", Some("shop.example")),
            ("shop_1.example:", Some("shop_1.example")),
            ("127.0.0.1:8080", Some("127.0.0.1")),
            ("[::1]:8080", Some("[::1]")),
            ("[0:0::0001]", Some("[::1]")),
            ("", None),
            (".", None),
            ("shop.example..", None),
            ("shop..example", None),
            ("user@shop.example", None),
            ("shop.example:x", None),
            ("shop.example#", None),
            ("k%C3%B6ln.example", None),
            ("::1", None),
            ("[::1]x", None),
        ] {
            assert_eq!(normalize_host(authority).as_deref(), normalized, "{authority}");
        }
    }

    #[test]
    fn hosts_match_only_if_all_headers_agree() {
        let url = "https://shop.example:8443/x";
        for (list, fit) in [
            (&[][..], Match::Maybe),
            (&[("x-forwarded-host", "")], Match::Maybe),
            (&[("x-forwarded-host", "Shop.example.:8443")], Match::Yes),
            (&[("x-forwarded-host", "shop.example, shop.example:80")], Match::Yes),
            (&[("x-forwarded-host", "other.example")], Match::No),
            (&[("x-forwarded-host", "other.example, shop.example")], Match::Maybe),
            (&[("x-forwarded-host", "shop.example,other.example")], Match::Maybe),
            (&[("x-forwarded-host", "a b")], Match::Maybe),
            (&[("x-original-url", url)], Match::Yes),
            (
                &[("x-original-url", url), ("x-forwarded-host", "other.example")],
                Match::Maybe,
            ),
            (
                &[
                    ("x-forwarded-host", "other.example"),
                    ("x-forwarded-host", "shop.example"),
                ],
                Match::Maybe,
            ),
        ] {
            assert_eq!(original(list).unwrap().matches_host("shop.example"), fit, "{list:?}");
        }
    }

    #[test]
    fn missing_methods_may_match() {
        let methods = ["GET".to_owned(), "PUT".to_owned()];
        for (method, fit) in [
            ("GET", Match::Yes),
            ("get", Match::Maybe),
            ("HEAD", Match::Yes),
            ("head", Match::Maybe),
            ("POST", Match::No),
            ("", Match::Maybe),
        ] {
            let original = original(&[("x-forwarded-method", method)]).unwrap();
            assert_eq!(match_method(original.method(), &methods), fit, "{method}");
        }
    }

    #[test]
    fn proof_targets_need_all_headers() {
        let traefik = [
            ("x-forwarded-method", "GET"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-host", "Api.example.com:443"),
            ("x-forwarded-uri", "/a%2Eb?c"),
        ];
        let nginx = [
            ("x-original-method", "GET"),
            ("x-original-url", "https://api.example.com/a.b?c"),
        ];
        let wanted = RequestUri::absolute("https://api.example.com/a.b");
        let own = [
            "https://other.example.com".to_owned(),
            "https://API.example.com".to_owned(),
        ];
        for list in [&traefik[..], &nginx[..]] {
            let complete = original(list).unwrap();
            for origins in [&[][..], &own] {
                let (method, uri) = complete.proof_target(origins).unwrap();
                assert_eq!(method, "GET");
                assert!(uri.is_same(wanted));
            }
            let (_, uri) = complete.proof_target(&own[..1]).unwrap();
            assert!(!uri.is_same(wanted), "another origin");
            for missing in 0..list.len() {
                let mut less = list.to_vec();
                less.remove(missing);
                assert!(original(&less).unwrap().proof_target(&[]).is_none());
            }
        }
        for more in [("x-forwarded-proto", "http"), ("x-forwarded-host", "other.example.com")] {
            assert!(
                original(&[nginx[0], nginx[1], more])
                    .unwrap()
                    .proof_target(&[])
                    .is_none(),
                "{more:?}"
            );
        }
        // An earlier proxy terminates TLS, or replaces the host.
        let host = ("x-forwarded-host", "api.example.com");
        let proto = ("x-forwarded-proto", "http");
        for list in [
            &[traefik[0], proto, host, traefik[3]][..],
            &[traefik[0], host, traefik[3]],
            &[
                traefik[0],
                proto,
                ("x-forwarded-host", "api.example.com:8080"),
                traefik[3],
            ],
            &[nginx[0], nginx[1], proto],
            &[nginx[0], ("x-original-url", "http://api.example.com:8080/a.b")],
        ] {
            let request = original(list).unwrap();
            let (_, uri) = request.proof_target(&own).unwrap();
            assert!(uri.is_same(wanted), "{list:?}");
        }
        let inside = [traefik[0], proto, ("x-forwarded-host", "backend:8080"), traefik[3]];
        let inside = original(&inside).unwrap();
        let (_, uri) = inside.proof_target(&own[1..]).unwrap();
        assert!(uri.is_same(wanted));
        let with_port = [
            nginx[0],
            ("x-original-url", "https://api.example.com:8443/a.b"),
            ("x-forwarded-host", "api.example.com"),
        ];
        let with_port = original(&with_port).unwrap();
        let (_, uri) = with_port.proof_target(&[]).unwrap();
        assert!(uri.is_same(RequestUri::absolute("https://api.example.com:8443/a.b")));
    }
}
