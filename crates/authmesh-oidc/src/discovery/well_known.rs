//! The two standard URLs of an issuer's discovery document.

use crate::endpoint::{Endpoint, UrlError, UrlPolicy};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WellKnownUrls {
    /// OpenID Connect Discovery 1.0 section 4: the well-known path follows the issuer.
    pub(crate) openid: Endpoint,
    /// RFC 8414 section 3: the well-known path precedes the issuer's path. `None` if the URL is configured.
    pub(crate) oauth: Option<Endpoint>,
}

impl WellKnownUrls {
    pub(crate) fn for_issuer(issuer: &str, policy: UrlPolicy) -> Result<Self, UrlError> {
        Endpoint::parse_issuer(issuer, policy)?;
        // parse_issuer has checked for "://".
        let host_start = issuer.find("://").map_or(0, |i| i + 3);
        let path_start = issuer[host_start..].find('/').map_or(issuer.len(), |i| host_start + i);
        let (origin, path) = issuer.split_at(path_start);
        // Both standards remove a trailing slash before they insert the well-known part.
        let path = path.strip_suffix('/').unwrap_or(path);
        let oauth_url = format!("{origin}/.well-known/oauth-authorization-server{path}");
        Ok(Self {
            openid: Endpoint::parse(&format!("{origin}{path}/.well-known/openid-configuration"), policy)?,
            oauth: Some(Endpoint::parse(&oauth_url, policy)?),
        })
    }

    /// Uses only `url`, for an issuer whose discovery document has a non-standard URL.
    pub(crate) fn from_url(url: &str, policy: UrlPolicy) -> Result<Self, UrlError> {
        Ok(Self {
            openid: Endpoint::parse(url, policy)?,
            oauth: None,
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn well_known_addresses_follow_both_standards() {
        for (issuer, openid, oauth) in [
            (
                "https://a.example",
                "https://a.example/.well-known/openid-configuration",
                "https://a.example/.well-known/oauth-authorization-server",
            ),
            (
                "https://a.example/",
                "https://a.example/.well-known/openid-configuration",
                "https://a.example/.well-known/oauth-authorization-server",
            ),
            (
                "https://a.example:8443/realms/x",
                "https://a.example:8443/realms/x/.well-known/openid-configuration",
                "https://a.example:8443/.well-known/oauth-authorization-server/realms/x",
            ),
            (
                "https://a.example/tenant/",
                "https://a.example/tenant/.well-known/openid-configuration",
                "https://a.example/.well-known/oauth-authorization-server/tenant",
            ),
        ] {
            let found = WellKnownUrls::for_issuer(issuer, UrlPolicy::default()).unwrap();
            assert_eq!(found.openid.url.as_str(), openid);
            assert_eq!(found.oauth.unwrap().url.as_str(), oauth);
        }
    }
}
