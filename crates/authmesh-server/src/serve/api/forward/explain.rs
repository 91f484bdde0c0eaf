//! Explains how the routes would decide about a token and a request.

use authmesh_core::{Decision, Explanation, Verdict};
use authmesh_tower::guard::Guard;
use authmesh_tower::rejection::Rejection;
use http::{HeaderMap, HeaderValue};

use super::ForwardState;
use crate::serve::routing::original::OriginalRequest;
use crate::serve::routing::routes::Sender;

/// A client's request, as an operator describes it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestLine<'a> {
    pub(crate) method: &'a str,
    pub(crate) host: Option<&'a str>,
    pub(crate) path: &'a str,
}

impl ForwardState {
    /// Explains a token under the rules that apply to a request. Fails if the request is invalid or ambiguous.
    pub(crate) async fn explain(&self, token: &str, request: RequestLine<'_>) -> Result<Explanation, &'static str> {
        let headers = self.forwarded_headers(request)?;
        let original = OriginalRequest::parse(&headers).map_err(|error| error.0)?;
        let mut last_acceptance = None;
        // The request may match several routes. The token must then satisfy the rule of each, which its `guard` checks.
        let routes = self.settings.routes.load_full();
        for rule in routes.rules_for(&original, &headers, Sender::Operator)? {
            let verifier = rule.guard.policy_verifier();
            let (mut explanation, verdict) = verifier.explain_with_verdict(token.as_bytes()).await;
            if let Some(Err(rejection)) = verdict.map(|verdict| self.check_rule(&rule.guard, &verdict)) {
                reject(&mut explanation, &rejection);
            }
            if explanation.decision != Decision::Accepted {
                return Ok(explanation);
            }
            last_acceptance = Some(explanation);
        }
        if let Some(explanation) = last_acceptance {
            return Ok(explanation);
        }
        // No rule applies, so the route is public.
        let mut explanation = self.mesh.verifier().explain(token).await;
        (explanation.decision, explanation.code) = (Decision::Accepted, None);
        explanation.hint = Some("the route is public, so the node accepts the request with any token".to_owned());
        Ok(explanation)
    }

    /// The headers in which a proxy would describe the request.
    fn forwarded_headers(&self, request: RequestLine<'_>) -> Result<HeaderMap, &'static str> {
        let host = match request.host {
            Some(host) => host,
            None if self.settings.routes.load().differ_by_host() => {
                return Err("the routes depend on the host, so specify one");
            }
            None => "localhost",
        };
        if request.method.parse::<http::Method>().is_err() {
            return Err("the method is not an HTTP method");
        }
        if !request.path.starts_with('/') {
            return Err("the path must begin with a slash");
        }
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("x-forwarded-method", request.method),
            ("x-forwarded-host", host),
            ("x-forwarded-uri", request.path),
        ] {
            let value = HeaderValue::from_bytes(value.as_bytes())
                .map_err(|_| "the host or the path has a control character")?;
            headers.insert(name, value);
        }
        Ok(headers)
    }

    /// Runs the checks that can cause a 403: the required scopes, roles and claims, and the size of the claim headers.
    fn check_rule(&self, guard: &Guard, verdict: &Verdict) -> Result<(), Rejection> {
        guard.demands().check(verdict)?;
        self.settings.claims.write(verdict, &mut HeaderMap::new())
    }
}

/// Turns the explanation of a valid token into that of a 403.
fn reject(explanation: &mut Explanation, rejection: &Rejection) {
    explanation.decision = Decision::Refused;
    // The error code is the name of the RFC 9457 problem type, with underscores in place of hyphens.
    explanation.code = Some(match rejection.problem() {
        "insufficient-scope" => "insufficient_scope",
        "insufficient-role" => "insufficient_role",
        "insufficient-claim" => "insufficient_claim",
        "claims-too-long" => "claims_too_long",
        other => other,
    });
    explanation.reason = rejection.operator_detail().into_owned();
    // These fields describe the cache lookup, and are set only for accepted tokens.
    (explanation.outcome, explanation.level, explanation.age_seconds) = (None, None, None);
}
