//! Decides whether a client's request is allowed, and which identity headers it gets.

use authmesh_core::possession::{RequestProof, RequestUri};
use authmesh_tower::guard::Guard;
use authmesh_tower::head::RequestHead;
use authmesh_tower::proxied::{self, ClientRequest, ProxyAdmission};
use authmesh_tower::rejection::Rejection;
use axum::response::Response;
use http::HeaderMap;
use tracing::{Instrument as _, Span};

use super::ForwardState;
use super::ext_authz::PeerCertificate;
use super::settings::ForwardSettings;
use crate::serve::observe::rejection_log;
use crate::serve::observe::telemetry::requests;
use crate::serve::routing::original::OriginalRequest;
use crate::serve::routing::routes::{RouteRule, Routes, Sender};

/// Envoy-based gateways that do not send the certificate attribute forward the client's certificate in this header.
const FORWARDED_CERTIFICATE: &str = "x-forwarded-client-cert";

/// The headers that the proxy sets if it lets a request pass.
#[derive(Debug, Default)]
pub(super) struct AllowHeaders {
    /// Identity headers for the service. Those without a value are empty.
    pub(super) identity: HeaderMap,
    /// Headers for the response to the client, such as a DPoP nonce.
    pub(super) client: HeaderMap,
}

impl AllowHeaders {
    pub(super) fn into_response(self) -> Response {
        let mut response = Response::default();
        *response.headers_mut() = self.identity;
        if !self.client.is_empty() {
            response.headers_mut().extend(self.client);
        }
        response
    }
}

impl ForwardState {
    /// Authorizes the request that the headers describe, and logs a rejection. `parse_result` is an error if the
    /// headers do not describe a request. `route` names the endpoint in traces.
    pub(super) async fn authorize(
        &self,
        parse_result: Result<(), Rejection>,
        head: &RequestHead<'_>,
        route: &'static str,
    ) -> (Result<AllowHeaders, Rejection>, Span) {
        let mut span = Span::none();
        let routes = self.settings.routes.load();
        let decision = match parse_result.and_then(|()| AuthRequest::parse(&self.settings, &routes, head)) {
            Ok(request) => match request.try_decide() {
                Some(decision) => decision,
                None => {
                    // Only requests that need more than a cache hit get a span.
                    span = requests::span(head.method, route, head.headers);
                    let future = Box::pin(request.decide()).instrument(span.clone());
                    tokio::time::timeout(self.limits.request_timeout, future)
                        .await
                        .unwrap_or_else(|_| Err(Rejection::timed_out()))
                }
            },
            Err(rejection) => Err(rejection),
        };
        if let Err(rejection) = &decision {
            rejection_log::log(&self.mesh, &self.settings.source, head, rejection);
        }
        (decision, span)
    }
}

/// A client's request that a proxy wants authorized, and the rules that apply to it.
struct AuthRequest<'a> {
    settings: &'a ForwardSettings,
    head: &'a RequestHead<'a>,
    /// The client's request, as the headers of the proxy's request (`head`) describe it.
    original: OriginalRequest<'a>,
    /// Empty if the route is public.
    rules: Vec<&'a RouteRule>,
    /// Remembers the request's DPoP proof, so that several guards can check it without a replay error.
    proof: RequestProof,
}

impl<'a> AuthRequest<'a> {
    fn parse(settings: &'a ForwardSettings, routes: &'a Routes, head: &'a RequestHead<'a>) -> Result<Self, Rejection> {
        let original = OriginalRequest::parse(head.headers).map_err(|error| Rejection::bad_request(error.0))?;
        let rules = routes.rules_for(&original, head.headers, Sender::Proxy);
        Ok(Self {
            rules: rules.map_err(Rejection::bad_request)?,
            settings,
            head,
            original,
            proof: RequestProof::new(),
        })
    }

    /// Decides from L1 alone. If this returns `None`, call [`AuthRequest::decide`].
    fn try_decide(&self) -> Option<Result<AllowHeaders, Rejection>> {
        if self.rules.is_empty() {
            return Some(Ok(AllowHeaders {
                identity: self.settings.empty_identity_headers(),
                client: HeaderMap::new(),
            }));
        }
        proxied::try_admit(self.guards(), self.head, self, &self.proof).map(|admitted| self.to_headers(admitted))
    }

    async fn decide(&self) -> Result<AllowHeaders, Rejection> {
        let admitted = proxied::admit(self.guards(), self.head, self, &self.proof).await;
        self.to_headers(admitted)
    }

    fn guards(&self) -> impl Iterator<Item = &Guard> {
        self.rules.iter().map(|rule| &rule.guard)
    }

    fn to_headers(&self, admission: Result<ProxyAdmission, Rejection>) -> Result<AllowHeaders, Rejection> {
        let headers = admission.and_then(|admission| {
            let mut headers = AllowHeaders::default();
            let verdict = &admission.verification().verdict;
            self.settings.identity.write(verdict, &mut headers.identity);
            self.settings.claims.write(verdict, &mut headers.identity)?;
            admission.into_response_changes().write(&mut headers.client);
            Ok(headers)
        });
        headers.map_err(|rejection| {
            // The URL of the protected resource metadata (RFC 9728), which a challenge points to.
            let metadata = self.rules.iter().find_map(|rule| rule.resource_metadata.as_deref());
            match metadata {
                Some(url) => rejection.with_resource_metadata(url),
                None => rejection,
            }
        })
    }
}

impl ClientRequest for AuthRequest<'_> {
    fn target(&self) -> Option<(&str, RequestUri<'_>)> {
        // The method and URI that the request's DPoP proof must name.
        self.original.proof_target(&self.settings.public_origins)
    }

    fn certificate(&self) -> Option<&[u8]> {
        let PeerCertificate(certificate) = self.head.extensions.get()?;
        // If Envoy's message has no certificate, `None` makes the guard read the configured header. That is safe only
        // for `FORWARDED_CERTIFICATE`, which Envoy replaces or removes. A client could forge any other header.
        let header = self.settings.cert_header.as_ref();
        let is_header_safe = header.is_some_and(|name| name == FORWARDED_CERTIFICATE);
        (!certificate.is_empty() || !is_header_safe).then_some(&**certificate)
    }
}
