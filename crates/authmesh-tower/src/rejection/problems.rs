//! The problem types (RFC 9457 section 3.1.1), a stable part of the API.

use http::StatusCode;

/// The URI of a problem type is this prefix and its name.
pub const PREFIX: &str = "https://authmesh.dev/problems/";

/// A kind of rejection. Clients can rely on its name, which never changes its meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProblemType {
    /// The last part of the type's URI. For a verification error, this is its
    /// [`code`](authmesh_core::VerifyError::code) with hyphens instead of underscores.
    pub name: &'static str,
    /// The HTTP status.
    pub status: StatusCode,
    /// A summary that is the same for every occurrence.
    pub title: &'static str,
    /// What it means, and what the client can do.
    pub meaning: &'static str,
}

impl ProblemType {
    /// The type's URI.
    #[must_use]
    pub fn uri(&self) -> String {
        format!("{PREFIX}{}", self.name)
    }

    /// The type for the code of a verification error, if any.
    pub(super) fn from_code(code: &str) -> Option<&'static Self> {
        let with_hyphens = code.bytes().map(|byte| if byte == b'_' { b'-' } else { byte });
        ALL.iter().find(|problem| problem.name.bytes().eq(with_hyphens.clone()))
    }
}

/// Every problem type that a [`Rejection`](super::Rejection) can carry.
#[must_use]
pub const fn problem_types() -> &'static [ProblemType] {
    &ALL
}

const fn problem_type(
    status: StatusCode,
    name: &'static str,
    title: &'static str,
    meaning: &'static str,
) -> ProblemType {
    ProblemType {
        name,
        status,
        title,
        meaning,
    }
}

const fn unauthorized(name: &'static str, title: &'static str, meaning: &'static str) -> ProblemType {
    problem_type(StatusCode::UNAUTHORIZED, name, title, meaning)
}

pub(super) const NO_CREDENTIAL: &ProblemType = &unauthorized(
    "no-credential",
    "No token",
    "The request has no bearer token. Send one in the Authorization header.",
);
pub(super) const INVALID_REQUEST: &ProblemType = &problem_type(
    StatusCode::BAD_REQUEST,
    "invalid-request",
    "The request is ambiguous or malformed",
    "The request has several tokens or a malformed token, or the proxy's description of the original request is \
     ambiguous. The detail says what to correct.",
);
pub(super) const INVALID_TOKEN: &ProblemType = &unauthorized(
    "invalid-token",
    "The token is rejected",
    "The token is rejected for a reason that has no more specific problem type. Get a new token.",
);
pub(super) const INSUFFICIENT_SCOPE: &ProblemType = &problem_type(
    StatusCode::FORBIDDEN,
    "insufficient-scope",
    "The token lacks a scope",
    "The token is valid, but lacks a required scope. Get a token with the scopes listed in the WWW-Authenticate header.",
);
pub(super) const INSUFFICIENT_ROLE: &ProblemType = &problem_type(
    StatusCode::FORBIDDEN,
    "insufficient-role",
    "The token lacks a role",
    "The token is valid, but the caller does not have a required role.",
);
pub(super) const INSUFFICIENT_CLAIM: &ProblemType = &problem_type(
    StatusCode::FORBIDDEN,
    "insufficient-claim",
    "The token lacks a claim",
    "The token is valid, but a claim, such as the tenant, does not have a required value.",
);
pub(super) const CLAIMS_TOO_LONG: &ProblemType = &problem_type(
    StatusCode::FORBIDDEN,
    "claims-too-long",
    "The token's claims are too long",
    "The token is valid, but the claims in server.claim_headers are longer than 8 KiB in total. Configure the issuer \
     to include fewer roles or groups, or remove a header.",
);
pub(super) const UNFIT_CLAIMS: &ProblemType = &unauthorized(
    "unfit-claims",
    "The token's claims have an unexpected form",
    "The token is valid, but a claim that this service needs is missing or has the wrong type. The service's log \
     names the claim.",
);
pub(super) const NOT_PROTECTED: &ProblemType = &problem_type(
    StatusCode::INTERNAL_SERVER_ERROR,
    "not-protected",
    "The service is misconfigured",
    "The route's handler needs the authenticated caller, but the route has no authmesh layer. The service's developer \
     must add the layer.",
);
pub(super) const UNAVAILABLE: &ProblemType = &problem_type(
    StatusCode::SERVICE_UNAVAILABLE,
    "unavailable",
    "The token cannot be verified now",
    "A required dependency is unavailable. The token may be valid: keep it, and try again after Retry-After.",
);
pub(super) const ISSUER_ANSWER_REFUSED: &ProblemType = &problem_type(
    StatusCode::SERVICE_UNAVAILABLE,
    "issuer-answer-refused",
    "The issuer's response is invalid",
    "The issuer returned an invalid response to a JWKS, introspection or userinfo request. The service's log says \
     why. The token may be valid: keep it, and try again after Retry-After.",
);
pub(super) const TIMED_OUT: &ProblemType = &problem_type(
    StatusCode::SERVICE_UNAVAILABLE,
    "timed-out",
    "The verification took too long",
    "The token may be valid: keep it, and try again after Retry-After.",
);
pub(super) const TOO_MANY_CONNECTIONS: &ProblemType = &problem_type(
    StatusCode::SERVICE_UNAVAILABLE,
    "too-many-connections",
    "The node has too many connections",
    "The token may be valid: keep it, and try again after Retry-After.",
);
pub(super) const HEADERS_TOO_LARGE: &ProblemType = &problem_type(
    StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
    "headers-too-large",
    "The request's headers are too large",
    "The request has too many headers, or they are too long in total. The detail states the limits. Send fewer \
     cookies, or raise cache.max_token_bytes.",
);
pub(super) const NOT_FOUND: &ProblemType = &problem_type(
    StatusCode::NOT_FOUND,
    "not-found",
    "There is nothing at this path",
    "This service does not have the requested path.",
);

static ALL: [ProblemType; 41] = [
    unauthorized(
        "too-large",
        "The token is too long",
        "The token is longer than the policy's max_token_bytes. Configure the issuer to include fewer claims, or raise the limit.",
    ),
    unauthorized(
        "malformed",
        "The token is malformed",
        "The token is not a signed JWT (RFC 7515, RFC 7519). Send the complete access token, exactly as the issuer returned it.",
    ),
    unauthorized(
        "unsupported",
        "The token is not supported",
        "The token is signed or encoded in a way that authmesh does not support or the policy does not allow (alg, \
         crit, b64). Some issuers encrypt tokens that were requested without an audience, so request a token with the \
         API's audience.",
    ),
    unauthorized(
        "bad-signature",
        "The signature does not match",
        "The token was modified, or was signed with a different key. Get a new token. \
         Tokens for Microsoft Graph always fail this check, so request a scope of your own API.",
    ),
    unauthorized(
        "unknown-key",
        "The signing key is unknown",
        "The key in the token's header is not in the issuer's JWKS. Get a new token. \
         Access tokens from Okta's org authorization server always fail this check, so use a custom authorization server.",
    ),
    unauthorized(
        "expired",
        "The token has expired",
        "The time in the token's exp claim has passed. Get a new token.",
    ),
    unauthorized(
        "not-yet-valid",
        "The token is not valid yet",
        "The token's nbf or iat is in the future. If the token is new, the clock of the issuer or of this node is wrong.",
    ),
    unauthorized(
        "wrong-issuer",
        "The issuer is not accepted",
        "The token's iss does not exactly match an issuer in the policy. Get a token from an accepted issuer.",
    ),
    unauthorized(
        "wrong-audience",
        "The token is for another service",
        "The token's aud contains none of the policy's audiences. Request a token for this service. Keycloak needs an \
         audience mapper.",
    ),
    unauthorized(
        "wrong-type",
        "The token has the wrong type",
        "The token's typ is not accepted. Send an access token, not an ID token or a logout token.",
    ),
    unauthorized(
        "missing-claim",
        "A required claim is missing",
        "The detail names the claim. Configure the issuer to add it.",
    ),
    unauthorized(
        "invalid-claim",
        "A claim is malformed",
        "The detail names the claim. The claim does not have the JSON type that RFC 7519 requires, or its value is \
         invalid.",
    ),
    unauthorized(
        "wrong-claim",
        "A claim has the wrong value",
        "The detail names the claim. The policy requires a different value, so the service does not accept this kind \
         of token.",
    ),
    unauthorized(
        "bound",
        "The token is bound to a key",
        "The token is bound to a client key (cnf), so it is not a bearer token. Send it with the DPoP scheme and a \
         proof in the DPoP header (RFC 9449).",
    ),
    unauthorized(
        "unsupported-binding",
        "The token's binding is not supported",
        "The token's cnf has no supported member, or an invalid one. Configure the issuer to use jkt (DPoP) or x5t#S256 \
         (mutual TLS).",
    ),
    unauthorized(
        "not-bound",
        "The token is not bound to a key",
        "An unbound token was sent with the DPoP scheme, or to a service that accepts only bound tokens. Get a token \
         that is bound to your key.",
    ),
    unauthorized(
        "certificate-mismatch",
        "The client certificate does not match",
        "The token is bound to a client certificate (RFC 8705). Use it over a connection with that certificate.",
    ),
    unauthorized(
        "invalid-dpop-proof",
        "The DPoP proof is not valid",
        "The detail says why. Create a new proof for this request and token, with the key that the token is bound to.",
    ),
    unauthorized(
        "use-dpop-nonce",
        "The DPoP proof needs a nonce",
        "Create a new proof with the nonce from the DPoP-Nonce header, and send the request again (RFC 9449 section 9).",
    ),
    problem_type(
        StatusCode::SERVICE_UNAVAILABLE,
        "too-many-proofs",
        "Too many DPoP proofs",
        "The node's replay cache is full, either for your key or for all clients. The token may be valid: try again \
         after Retry-After, with a new proof.",
    ),
    unauthorized(
        "inactive",
        "The token is not active",
        "The identity provider reports that the token has expired, was revoked, or is unknown. Sign in again.",
    ),
    unauthorized(
        "lifetime-too-long",
        "The token's lifetime is too long",
        "The time from iat to exp exceeds the policy's max_token_lifetime. Configure a shorter lifetime at the issuer.",
    ),
    unauthorized(
        "revoked",
        "The token is revoked",
        "The token was revoked, either directly or through its session, subject, client, signing key or issuer. Sign in again.",
    ),
    problem_type(
        StatusCode::SERVICE_UNAVAILABLE,
        "could-not-ask",
        "The issuer cannot be reached",
        "The issuer's signing keys are needed, but cannot be fetched. The token may be valid: keep it, and try again \
         after Retry-After.",
    ),
    *ISSUER_ANSWER_REFUSED,
    problem_type(
        StatusCode::SERVICE_UNAVAILABLE,
        "blind",
        "Revocations may be missing",
        "This route requires the node to prove that it has every revocation, and the node currently cannot. The token \
         may be valid: keep it, and try again after Retry-After.",
    ),
    problem_type(
        StatusCode::SERVICE_UNAVAILABLE,
        "clocks-disagree",
        "The node's clock may be wrong",
        "The token is expired or not valid yet by the node's clock, but not by the clock of the issuer or the cluster. \
         The token may be valid: keep it, and try again after Retry-After.",
    ),
    *NO_CREDENTIAL,
    *INVALID_REQUEST,
    *INVALID_TOKEN,
    *INSUFFICIENT_SCOPE,
    *INSUFFICIENT_ROLE,
    *INSUFFICIENT_CLAIM,
    *CLAIMS_TOO_LONG,
    *UNFIT_CLAIMS,
    *NOT_PROTECTED,
    *UNAVAILABLE,
    *TIMED_OUT,
    *TOO_MANY_CONNECTIONS,
    *HEADERS_TOO_LARGE,
    *NOT_FOUND,
];
