//! Extends the node's `Builder` with methods that add OpenID Connect issuers.

use std::sync::Arc;

use authmesh_core::{BuildError, Builder, Rules};

use crate::presets::Provider;
use crate::{HttpClient, HttpKeySource};

/// Adds OpenID Connect issuers to a [`Builder`].
///
/// ```no_run
/// # use authmesh_core as authmesh;
/// use authmesh::{AuthMesh, Rules};
/// use authmesh_oidc::WithOidc as _;
///
/// # async fn doc() -> Result<(), authmesh::BuildError> {
/// let mesh = AuthMesh::builder()
///     .oidc("https://login.example.com", Rules::for_audiences(["orders-api"]))
///     .start()
///     .await?;
/// # let _ = mesh; Ok(()) }
/// ```
pub trait WithOidc: Sized {
    /// Adds an issuer, finds its keys by discovery (OpenID Connect Discovery 1.0), and keeps them up to date. `issuer`
    /// must equal `iss` byte for byte. The issuer gets its own HTTP client with default settings; to share one between
    /// many issuers, use [`WithOidc::oidc_through`]. [`Builder::start`] reports invalid settings.
    ///
    /// Discovery needs an `https` URL. If `iss` is an `http` URL or a URN, pass [`HttpKeySource::jwks_url`] to
    /// [`Builder::issuer`] instead.
    fn oidc(self, issuer: impl Into<String>, rules: Rules) -> Self;

    /// Like [`oidc`](Self::oidc), but with your own HTTP client.
    fn oidc_through(self, http: &HttpClient, issuer: impl Into<String>, rules: Rules) -> Self;

    /// Adds a known provider ([`presets`](crate::presets)).
    fn provider(self, http: &HttpClient, provider: Provider) -> Self;
}

impl WithOidc for Builder {
    fn oidc(self, issuer: impl Into<String>, rules: Rules) -> Self {
        let issuer = issuer.into();
        self.at_start(move |builder| {
            let http = HttpClient::new().map_err(|error| BuildError::new("oidc", error.to_string()))?;
            add_issuer(builder, HttpKeySource::discover(&issuer, &http), issuer, rules)
        })
    }

    fn oidc_through(self, http: &HttpClient, issuer: impl Into<String>, rules: Rules) -> Self {
        let http = http.clone();
        let issuer = issuer.into();
        self.at_start(move |builder| add_issuer(builder, HttpKeySource::discover(&issuer, &http), issuer, rules))
    }

    fn provider(self, http: &HttpClient, provider: Provider) -> Self {
        let http = http.clone();
        self.at_start(move |builder| {
            let key_source = provider.key_source(&http);
            add_issuer(builder, key_source, provider.issuer, provider.rules)
        })
    }
}

fn add_issuer(
    builder: Builder,
    key_source: Result<HttpKeySource, authmesh_core::ports::UpstreamError>,
    issuer: String,
    rules: Rules,
) -> Result<Builder, BuildError> {
    let alternative = if issuer.starts_with("https://") {
        ""
    } else {
        ". If iss has exactly this value, pass oidc::HttpKeySource::jwks_url to Builder::issuer instead"
    };
    let key_source = key_source.map_err(|error| BuildError::new("oidc", format!("{issuer}: {error}{alternative}")))?;
    Ok(builder.issuer(issuer, Arc::new(key_source), rules))
}

#[cfg(test)]
mod tests {
    use authmesh_core::AuthMesh;

    use super::*;
    use crate::presets;

    fn rules() -> Rules {
        Rules::for_audiences(["api"])
    }

    #[tokio::test]
    async fn an_invalid_issuer_fails_the_start_and_is_named() {
        let refused = AuthMesh::builder()
            .oidc("http://login.test", rules())
            .start()
            .await
            .unwrap_err();
        assert_eq!(refused.setting, "oidc");
        assert!(refused.problem.starts_with("http://login.test: "), "{refused}");
        // The fix is a setting of the client, which `oidc` does not take.
        assert!(refused.problem.contains("oidc_through"), "{refused}");
        assert!(refused.problem.contains("HttpKeySource::jwks_url"), "{refused}");
    }

    #[tokio::test]
    async fn each_method_adds_its_issuer() {
        let http = HttpClient::new().unwrap();
        let okta = presets::okta("acme.okta.test", "default")
            .unwrap()
            .audience("api")
            .build()
            .unwrap();
        let builder = AuthMesh::builder()
            .oidc("https://one.test", rules())
            .oidc_through(&http, "https://two.test", rules())
            .provider(&http, okta);
        let mesh = builder.start().await.unwrap();
        let issuers: Vec<_> = mesh.issuers().collect();
        assert_eq!(
            issuers,
            [
                "https://acme.okta.test/oauth2/default",
                "https://one.test",
                "https://two.test"
            ]
        );
        mesh.shutdown().await;
    }
}
