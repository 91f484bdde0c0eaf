//! The `authmesh doctor` checks of each issuer: its JWKS, its clock, its introspection or userinfo endpoint, and its
//! API for sign-outs.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use authmesh_core::jose::{KeySet, KeySetLimits};
use authmesh_core::ports::{FetchedBody, KeyFetch, KeySource as _, TokenState, UpstreamFault};
use authmesh_oidc::internal::FailureCause;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tokio::task::JoinSet;

use super::report::Findings;
use crate::cli::common::text::count;
use crate::config::{Config, Issuer, IssuerOwn, IssuerSignOut, IssuerUpstream, Validate};
use crate::serve::IssuerClients;

const TOPIC: &str = "issuers";
const OKTA_DOMAINS: [&str; 3] = [".okta.com", ".oktapreview.com", ".okta-emea.com"];
const MAX_CONCURRENT_CHECKS: usize = 16;
/// A `Date` header has a resolution of one second.
const DATE_UNCERTAINTY_MILLIS: u64 = 1_000;

/// Fetches each issuer's JWKS, or calls its introspection or userinfo endpoint, as a node would.
pub(super) async fn check(config: &Config, report: &mut Findings) {
    for chunk in config.issuers.chunks(MAX_CONCURRENT_CHECKS) {
        let mut checks = JoinSet::new();
        for (index, issuer) in chunk.iter().enumerate() {
            let issuer = issuer.clone();
            let allow_http = config.danger.allow_http;
            checks.spawn(async move {
                let mut report = Findings::new(TOPIC);
                if let Some(upstream) = &issuer.upstream {
                    check_upstream(&issuer, upstream, allow_http, &mut report).await;
                    check_keycloak_client(&issuer, upstream, &mut report);
                }
                // Loading the configuration has read such keys.
                if issuer.own.as_ref().is_some_and(IssuerOwn::has_local_keys) {
                    report.ok(format!("issuer {}: its local keys are usable", issuer.url));
                } else if issuer.validate == Validate::Signature || !issuer.logout.client_ids.is_empty() {
                    check_keys(&issuer, allow_http, &mut report).await;
                }
                check_okta_server(&issuer, &mut report);
                if let Some(settings) = &issuer.sign_out {
                    check_sign_out(&issuer, settings, allow_http, &mut report).await;
                }
                (index, report)
            });
        }

        let mut reports = checks.join_all().await;
        reports.sort_by_key(|(index, _)| *index);
        for (_, findings) in reports {
            report.append(findings);
        }
    }
}

/// Sends a random token. A provider that accepts our credentials reports the token as inactive.
async fn check_upstream(issuer: &Issuer, upstream: &IssuerUpstream, allow_http: bool, report: &mut Findings) {
    let url = &issuer.url;
    let clients = IssuerClients::new(issuer, allow_http);
    let (source, http) = match clients.and_then(|clients| Ok((clients.token_source(upstream)?, clients.http))) {
        Ok(source) => source,
        Err(error) => {
            report.fail(error.to_string(), "");
            return;
        }
    };

    let mut random = [0; 32];
    if getrandom::fill(&mut random).is_err() {
        report.unknown(format!("issuer {url}: the system provides no random numbers"), "");
        return;
    }
    let token = URL_SAFE_NO_PAD.encode(random);

    // For an issuer with signed tokens, the method is that of its rechecks.
    let method = match issuer.validate.or_recheck(issuer.recheck) {
        Validate::Userinfo => "userinfo",
        _ => "introspection",
    };
    let effect = match issuer.validate {
        Validate::Signature => "signatures decide, so disabled users keep access, and sensitive routes return 503",
        _ => "requests with uncached tokens get 503",
    };

    let response = tokio::time::timeout(upstream.rules.hard_timeout, source.ask(&token)).await;
    match response {
        Ok(Ok(TokenState::Inactive)) => report.ok(format!("issuer {url}: {method} works")),
        Ok(Ok(TokenState::Active(_))) => report.fail(
            format!("issuer {url}: {method} reports a random string as an active token"),
            "Every token would be accepted. Check upstream.endpoint.",
        ),
        Ok(Err(error)) if error.fault == UpstreamFault::Configuration => report.fail(
            format!("issuer {url}: {error}"),
            format!("Check upstream.client_id and its secret or key. Until this is fixed, {effect}."),
        ),
        Ok(Err(error)) => report.fail(
            format!("issuer {url}: {error}"),
            format!(
                "{}Until the provider responds, {effect}.",
                advise_on_certificate(issuer, http.last_failure_cause())
            ),
        ),
        Err(_) => report.fail(
            format!("issuer {url}: {method} did not respond within upstream.hard_timeout"),
            format!("Until the provider responds, {effect}."),
        ),
    }
}

/// Detects Okta's built-in ("org") authorization server. Its JWKS verifies ID tokens, but no access tokens.
fn check_okta_server(issuer: &Issuer, report: &mut Findings) {
    let url = issuer.url.trim_end_matches('/');
    if issuer.validate != Validate::Signature || !OKTA_DOMAINS.iter().any(|domain| url.ends_with(domain)) {
        return;
    }
    let message =
        format!("issuer {url}: Okta's org authorization server does not publish the key for its access tokens");
    let advice = "These tokens get 401. Use a custom authorization server (an issuer with /oauth2/), or introspection.";
    // If the audience is the issuer's URL, the user expects the org server's access tokens, which cannot work.
    if issuer.audience.contains(&issuer.url) {
        report.fail(message, advice)
    } else {
        report.warn(message, advice)
    }
}

/// Warns if the introspecting client is not an audience, which Keycloak requires. This is not a failure, because tokens
/// can have more audiences than the configured ones.
fn check_keycloak_client(issuer: &Issuer, upstream: &IssuerUpstream, report: &mut Findings) {
    let is_keycloak = issuer.preset.as_ref().is_some_and(|preset| preset.name == "keycloak");
    let client = upstream.client_id.as_ref();
    if is_keycloak && client.is_some_and(|client| !issuer.audience.contains(client)) {
        report.warn(
            format!(
                "issuer {}: upstream.client_id is not one of the issuer's audiences",
                issuer.url
            ),
            "Keycloak reports a token as inactive unless the introspecting client is in its aud. Use the client of \
             your API, or add an audience mapper for this client.",
        );
    }
}

async fn check_sign_out(issuer: &Issuer, settings: &IssuerSignOut, allow_http: bool, report: &mut Findings) {
    let url = &issuer.url;
    let client = match IssuerClients::new(issuer, allow_http).and_then(|clients| clients.sign_out(settings)) {
        Ok(sign_out) => sign_out,
        Err(error) => {
            report.fail(error.to_string(), "");
            return;
        }
    };
    match client.test().await {
        Ok(()) => report.ok(format!(
            "issuer {url}: sign_out works: it ends users' sessions at the provider"
        )),
        Err(error) => report.fail(
            format!("issuer {url}: sign_out: {error}"),
            "Revoked users can get new tokens with their refresh tokens.",
        ),
    }
}

struct JwksResponse {
    keys: KeySet,
    /// How far the issuer's clock is ahead, and the uncertainty, in milliseconds. `None` if that is unknown.
    clock: Option<(i64, u64)>,
    /// The issuer in the discovery document, if it differs from the configured one.
    other_issuer_name: Option<String>,
}

async fn fetch_jwks(clients: &IssuerClients) -> Result<JwksResponse, String> {
    let issuer = &clients.issuer;
    let source = clients.key_source().map_err(|error| error.to_string())?;
    let start_millis = now_millis();
    let fetched = source.fetch_with_age(KeyFetch::default()).await;
    let end_millis = now_millis();
    let (fetched, age) = fetched.map_err(|error| {
        let problem = match error.fault {
            UpstreamFault::InvalidResponse => "the response is not a JWKS",
            _ => "the request failed",
        };
        format!("issuer {}: {problem}: {error}", issuer.url)
    })?;

    let FetchedBody::Document(document) = fetched.body else {
        return Err(format!(
            "issuer {}: the provider returned 304 for an unconditional request",
            issuer.url
        ));
    };
    let keys = KeySet::parse_for_issuer(&document, &KeySetLimits::default(), &issuer.url)
        .map_err(|error| format!("issuer {}: the JWKS is invalid: {error}", issuer.url))?;

    let clock = fetched
        .date
        .and_then(|date| clock_offset(date, age, start_millis, end_millis));
    Ok(JwksResponse {
        keys,
        clock,
        other_issuer_name: source.other_issuer_name(),
    })
}

/// How far the issuer's clock is ahead, and the uncertainty, both in milliseconds. `date` and `age` are headers of its
/// response.
fn clock_offset(date: u64, age: Duration, start_millis: i64, end_millis: i64) -> Option<(i64, u64)> {
    // The response was created between our two clock readings, and up to a second after the time in the header.
    let issuer_millis = i64::try_from(date.checked_mul(1000)?).ok()?;
    let half_round_trip = (end_millis - start_millis).unsigned_abs() / 2;
    let ahead = issuer_millis.checked_sub(start_millis + i64::try_from(half_round_trip).ok()?)?;

    // An HTTP cache keeps the date or writes its own. A clock that is between those two times is not confirmed.
    let ahead_if_kept = ahead.saturating_add(i64::try_from(age.as_millis()).ok()?);
    let is_between = ahead < 0 && 0 < ahead_if_kept;
    let ahead = std::cmp::min_by_key(ahead, ahead_if_kept, |millis| millis.unsigned_abs());
    if is_between && ahead.unsigned_abs() / 1000 >= super::SKEW_WARNING_SECONDS {
        return None;
    }
    Some((ahead, half_round_trip.saturating_add(DATE_UNCERTAINTY_MILLIS)))
}

/// Names the setting to change if the issuer's certificate is not trusted. Otherwise empty.
fn advise_on_certificate(issuer: &Issuer, cause: Option<FailureCause>) -> &'static str {
    match (cause == Some(FailureCause::Certificate), &issuer.http.ca_file) {
        (false, _) => "",
        (true, None) => "If a private authority signed the issuer's certificate, set http.ca_file to its certificate. ",
        (true, Some(_)) => "Check that the authority in http.ca_file signed the issuer's certificate for this host. ",
    }
}

/// Names the setting to change if a JWKS request lacks a valid credential. Otherwise empty.
fn advise_on_jwks_token(issuer: &Issuer, cause: Option<FailureCause>) -> &'static str {
    match (cause == Some(FailureCause::Credential), &issuer.http.token_file) {
        (false, _) => "",
        (true, None) => "If the issuer requires a bearer token for its JWKS, as Kubernetes does, set http.token_file. ",
        (true, Some(_)) => "Check that http.token_file has a valid token that may read the JWKS. ",
    }
}

fn now_millis() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

async fn check_keys(issuer: &Issuer, allow_http: bool, report: &mut Findings) {
    let clients = match IssuerClients::new(issuer, allow_http) {
        Ok(clients) => clients,
        Err(error) => return report.fail(error.to_string(), ""),
    };
    let response = match fetch_jwks(&clients).await {
        Ok(response) => response,
        Err(message) => {
            let tokens = match issuer.validate {
                Validate::Signature => "tokens",
                _ => "logout tokens",
            };
            let advice = format!(
                "{}{}Until the JWKS can be fetched, nodes without a cached copy return 503 for this issuer's {tokens}.",
                advise_on_certificate(issuer, clients.http.last_failure_cause()),
                advise_on_jwks_token(issuer, clients.http.last_failure_cause()),
            );
            report.fail(message, advice);
            return;
        }
    };

    if let Some(name) = &response.other_issuer_name {
        report.warn(
            format!("issuer {}: the discovery document has the issuer {name}", issuer.url),
            "Tokens with that spelling get 401. Configure the issuer exactly as it appears in their iss claim.",
        );
    }

    let usable = response.keys.len();
    let skipped = response.keys.skipped().len();
    if usable == 0 {
        report.fail(
            format!("issuer {}: the JWKS contains no usable key", issuer.url),
            "No token of this issuer can be accepted. `authmesh token verify --jwks` shows what is wrong with each \
             key.",
        );
    } else {
        let ignored_note = match skipped {
            0 => String::new(),
            _ => format!(", {skipped} ignored"),
        };
        let discovery_note = match issuer.jwks_url {
            Some(_) => "",
            None => ", found by discovery",
        };
        report.ok(format!(
            "issuer {}: {}{ignored_note}{discovery_note}",
            issuer.url,
            count(usable as u64, "key", "keys")
        ));
    }

    match response.clock {
        Some((ahead, uncertainty)) => super::check_clock(&issuer.url, ahead, uncertainty, report),
        None => report.info(format!(
            "issuer {}: the response has no Date header or is from a cache, so the issuer's clock was not checked",
            issuer.url
        )),
    }
}
