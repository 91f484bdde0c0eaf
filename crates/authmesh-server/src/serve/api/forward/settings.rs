//! The settings of the forward-auth listener.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use authmesh_core::AuthMesh;
use authmesh_tower::bearer::TokenSource;
use authmesh_tower::guard::Guard;
use authmesh_tower::identity::{ClaimHeaders, IdentityHeaders};
use http::{HeaderMap, HeaderName};
use tokio::sync::watch;

use crate::config::{Client, Config, Route, WhenBlind, claim_header};
use crate::serve::ServeError;
use crate::serve::api::oauth::Clients;
use crate::serve::routing::routes::Routes;

#[derive(Debug)]
pub(crate) struct ForwardSettings {
    /// Where a request carries its token.
    pub(super) source: TokenSource,
    /// The names of the response headers that tell the proxy who the caller is. `claims` adds headers for other claims.
    pub(super) identity: IdentityHeaders,
    pub(super) claims: ClaimHeaders,
    /// The origins (scheme, host and port) that DPoP proofs must name. If empty, the proxy's headers are trusted.
    pub(super) public_origins: Vec<String>,
    /// The header in which the proxy forwards the client's TLS certificate.
    pub(super) cert_header: Option<HeaderName>,
    pub(crate) routes: ArcSwap<Routes>,
    /// The services that may call `/introspect`, `/revoke` and `/follow`.
    pub(super) clients: watch::Sender<Arc<Clients>>,
}

impl ForwardSettings {
    /// Fails if the policy of a route is contradictory.
    pub(crate) fn from_config(config: &Config, mesh: &AuthMesh) -> Result<Self, ServeError> {
        let headers = &config.server.headers;
        let header_name = |name: &Option<String>| name.as_ref().and_then(|name| name.parse().ok());
        let mut source = match &config.server.cookie {
            Some(cookie) if config.server.header_first => TokenSource::header().or_cookie(cookie).header_first(),
            Some(cookie) => TokenSource::header().or_cookie(cookie),
            None => TokenSource::header(),
        };
        if let Some(header) = header_name(&config.server.token_header) {
            source = source.or_header(header);
        }
        if config.server.websocket_subprotocol {
            source = source.or_websocket();
        }

        let cert_header: Option<HeaderName> = header_name(&config.possession.client_cert_header);
        // `explain` adds diagnostic headers to the responses.
        let new_guard = |verifier| {
            let guard = Guard::new(verifier)
                .token_source(source.clone())
                .explain(config.server.explain);
            match &cert_header {
                Some(name) => guard.client_cert_header(name.clone()),
                None => guard,
            }
        };

        Ok(Self {
            identity: IdentityHeaders {
                subject: header_name(&headers.subject),
                issuer: header_name(&headers.issuer),
                client: header_name(&headers.client),
                scopes: header_name(&headers.scopes),
                session: header_name(&headers.session),
                email: header_name(&headers.email),
                expires: header_name(&headers.expires),
            },
            claims: claim_headers(&config.server.claim_headers)?,
            public_origins: config.possession.origins.clone(),
            routes: ArcSwap::from_pointee(Routes::new(
                mesh,
                &config.issuers,
                &config.routes,
                Route::fallback(config.cluster.when_blind),
                config.server.ignore_path_case,
                new_guard,
            )?),
            source,
            cert_header,
            clients: watch::Sender::new(Arc::new(Clients::new(mesh, &config.server.clients)?.with_followers(
                mesh,
                &config.server.followers,
                &config.server.followers_may_sign_out,
                config.cache.max_verdict_age.is_some(),
            )?)),
        })
    }

    /// Replaces the routes, clients and followers, or nothing if that fails. Requests in flight keep the old ones.
    pub(crate) fn reload(&self, config: &Config, mesh: &AuthMesh) -> Result<(), ServeError> {
        let Self { routes, clients, .. } = Self::from_config(config, mesh)?;
        self.routes.store(routes.into_inner());
        self.clients.send_replace(Arc::clone(&clients.borrow()));
        Ok(())
    }

    /// All identity and claim headers, with empty values.
    pub(super) fn empty_identity_headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        self.identity.write_empty(&mut headers);
        self.claims.write_empty(&mut headers);
        headers
    }

    /// The settings of development mode: diagnostic headers, headers with roles and tenant, and `/admin` for callers
    /// with the role `admin`. Requests that do not name a path are for `/`. Every client is also a follower that
    /// may sign users out. Fails if no issuer has the audience of a client.
    pub(crate) fn for_dev(mesh: &AuthMesh, clients: &[Client]) -> Result<Self, ServeError> {
        let names: Vec<String> = clients.iter().map(|client| client.name.clone()).collect();
        let fallback = Route::fallback(WhenBlind::Serve(Duration::MAX));
        let admin = Route {
            path: "/admin".to_owned(),
            roles_any: vec!["admin".to_owned()],
            ..fallback.clone()
        };
        Ok(Self {
            source: TokenSource::header(),
            identity: IdentityHeaders::default(),
            claims: claim_headers(&["roles".to_owned(), "tenant".to_owned()])?,
            public_origins: Vec::new(),
            cert_header: None,
            routes: ArcSwap::from_pointee(
                Routes::new(mesh, &[], &[admin], fallback, None, |verifier| {
                    Guard::new(verifier).explain(true)
                })?
                .with_default_path("/"),
            ),
            clients: watch::Sender::new(Arc::new(
                Clients::new(mesh, clients)?.with_followers(mesh, clients, &names, false)?,
            )),
        })
    }
}

fn claim_headers(settings: &[String]) -> Result<ClaimHeaders, ServeError> {
    settings.iter().try_fold(ClaimHeaders::new(), |headers, text| {
        let (claim, header) = claim_header(text);
        Ok(headers.claim(claim, header.parse().map_err(ServeError::new)?))
    })
}
