//! The request and response bodies of the token records API, and the conversion of its errors to problem details.

use std::time::Duration;

use authmesh_tokens::internal::Access;
use authmesh_tokens::{self as records, Claims, Error, ImportedKey, NewToken, PartialEffect, Record, TokenId, Tokens};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::serve::api::rest::problem::{self, Problem};

const DEFAULT_ACCESS_SECONDS: u64 = 600;
const PURPOSE_PATTERN: &str = "^[a-z0-9_-]{1,32}$";

fn bad_value(detail: impl Into<String>) -> Problem {
    Problem::new(problem::BAD_VALUE, detail)
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        match &error {
            Error::Refused(cause) => {
                Self::new(problem::TOKEN_REFUSED, error.to_string()).with("reason", cause.as_str())
            }
            Error::TooMany { retry_after } => Self::new(problem::TOO_MANY_TOKENS, error.to_string())
                .with("retry_after_seconds", retry_after.as_secs()),
            Error::Invalid(detail) => bad_value(detail),
            // `PartialEffect::RevokedInCluster`: the nodes already reject the token, but its record is unchanged.
            Error::Unavailable { done, .. } => Self::new(problem::STORE_UNAVAILABLE, error.to_string())
                .with("refused_already", *done == PartialEffect::RevokedInCluster),
            _ => Self::new(problem::INTERNAL, error.to_string()),
        }
    }
}

const MAX_ACCESS_SECONDS: u64 = 86_400;

/// An access token (JWT) to sign for a session.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Access")]
pub(super) struct AccessTokenRequest {
    /// The service that the token is for (the `aud` claim).
    audience: String,
    /// The access token's lifetime in seconds. The token expires no later than its session.
    #[schemars(range(min = 1, max = MAX_ACCESS_SECONDS), extend("default" = DEFAULT_ACCESS_SECONDS))]
    lifetime_seconds: Option<u64>,
    /// Custom claims, at most 4 KiB.
    claims: Option<Map<String, Value>>,
}

/// Validates the settings of an access token before anything is changed. `client` is the calling service.
pub(super) fn access_settings(request: Option<&AccessTokenRequest>, client: Option<&str>) -> Result<Access, Problem> {
    let client = client.map(str::to_owned);
    let Some(request) = request else {
        return Ok(Access {
            client,
            ..Access::default()
        });
    };
    let access = Access {
        audience: Some(request.audience.clone()),
        client,
        lifetime_seconds: request.lifetime_seconds,
        claims: request.claims.clone(),
    };
    // Only the settings are being checked, so the subject is a placeholder.
    access.apply(Claims::new("a user", &request.audience)).check()?;
    Ok(access)
}

async fn sign(tokens: &Tokens, access: &Access, claims: Claims) -> Result<SignResponse, Problem> {
    let claims = access.apply(claims);
    let expires_in = claims.expires_in().as_secs();
    Ok(SignResponse {
        access_token: tokens.wait_and_sign(claims).await?,
        expires_in,
    })
}

/// A signed access token.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct SignResponse {
    /// The access token, a JWT.
    access_token: String,
    /// Lifetime of the access token in seconds.
    expires_in: u64,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct CreateRequest {
    /// The kind of token to create.
    #[schemars(extend("enum" = ["api-key", "session", "link", "code"]))]
    kind: String,
    /// The ID of the user who owns the token, at most 256 bytes.
    #[schemars(length(min = 1, max = 256))]
    owner: String,
    /// What the link or code is for, such as `reset` or `confirm-email`. Required for links and codes.
    #[schemars(pattern(PURPOSE_PATTERN))]
    purpose: Option<String>,
    /// The token's scopes. Only operators can grant scopes that begin with `tokens:`.
    #[serde(default)]
    #[schemars(length(max = 64), inner(length(max = 128)))]
    pub(super) scopes: Vec<String>,
    /// A human-readable name for the token.
    #[schemars(length(max = 200))]
    label: Option<String>,
    /// Custom JSON data, at most 4 KiB and 31 levels deep. For example, a link that confirms an email address can store
    /// the address here.
    #[serde(default)]
    data: Value,
    /// The token's lifetime in seconds. Default: unlimited for an API key, 90 days for a session, 1 hour for a link,
    /// and 10 minutes for a code.
    #[schemars(range(min = 1))]
    lifetime_seconds: Option<u64>,
    /// For links and codes: a kind of token, such as `session`. Consuming the link or code also revokes the owner's
    /// tokens of this kind.
    ends: Option<String>,
    /// For sessions: how long a refresh token remains valid after its replacement was issued, in seconds. The value
    /// 0 counts as 1. Default: 60.
    retry_for_seconds: Option<u64>,
    /// For sessions: also returns a signed access token (JWT) with this `audience`, `lifetime_seconds` and `claims`.
    /// The session remembers these values for its refreshes.
    access: Option<AccessTokenRequest>,
}

impl CreateRequest {
    /// Whether the token is a link or a code. To create those, the caller needs only the scope `tokens:link`.
    pub(super) fn is_single_use(&self) -> bool {
        ["link", "code"].contains(&&*self.kind)
    }

    /// Whether consuming the link or code revokes anything other than sessions, such as API keys.
    pub(super) fn revokes_more_than_sessions(&self) -> bool {
        self.ends.as_ref().is_some_and(|kind| kind != "session")
    }

    pub(super) fn to_new_token(&self, client: Option<&str>) -> Result<NewToken, Problem> {
        let purpose = self.purpose.as_deref().unwrap_or_default();
        let mut token = match &*self.kind {
            "api-key" => NewToken::api_key(&self.owner),
            "session" => NewToken::session(&self.owner),
            "link" => NewToken::link(purpose, &self.owner),
            "code" => NewToken::code(purpose, &self.owner),
            _ => return Err(bad_value("`kind` must be api-key, session, link or code")),
        };
        let single_use = ("links and codes", self.is_single_use());
        let session = ("sessions", self.kind == "session");
        for (name, is_given, (kinds, applies)) in [
            ("purpose", self.purpose.is_some(), single_use),
            ("ends", self.ends.is_some(), single_use),
            ("retry_for_seconds", self.retry_for_seconds.is_some(), session),
            ("access", self.access.is_some(), session),
        ] {
            if is_given && !applies {
                return Err(bad_value(format!("`{name}` applies only to {kinds}")));
            }
        }
        if self.kind == "session" {
            token = token.access(access_settings(self.access.as_ref(), client)?);
        }
        token = token.scopes(&self.scopes).data(self.data.clone());
        if let Some(label) = &self.label {
            token = token.label(label);
        }
        if let Some(seconds) = self.lifetime_seconds {
            token = token.lifetime(Duration::from_secs(seconds));
        }
        if let Some(ends) = &self.ends {
            token = token.also_revokes(ends);
        }
        if let Some(seconds) = self.retry_for_seconds {
            token = token.retry_for(Duration::from_secs(seconds));
        }
        Ok(token)
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct RefreshTokenRequest {
    /// The refresh token.
    pub(super) token: String,
    /// Changes the `audience`, `lifetime_seconds` and `claims` of the session's access tokens, from this refresh on.
    /// Values that you omit stay as they are. To remove all claims, send an empty object as `claims`.
    pub(super) access: Option<AccessTokenRequest>,
}

/// A link's token, or a code and its owner.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline, with = "LinkOrCode")]
pub(super) struct ConsumeRequest {
    pub(super) purpose: String,
    pub(super) token: Option<String>,
    pub(super) owner: Option<String>,
    pub(super) code: Option<String>,
}

/// A link's token, or a refresh token.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct PeekRequest {
    /// The purpose of the link. Omit it for a refresh token.
    #[schemars(pattern(PURPOSE_PATTERN))]
    pub(super) purpose: Option<String>,
    /// The token from the link, or the refresh token.
    #[schemars(with = "String")]
    pub(super) token: Option<String>,
    // These two are read only to explain that codes cannot be checked.
    #[schemars(skip)]
    pub(super) owner: Option<String>,
    #[schemars(skip)]
    pub(super) code: Option<String>,
}

/// A link's token, or a code and its owner.
///
/// The schema that clients see for [`ConsumeRequest`].
#[derive(JsonSchema)]
#[schemars(inline, untagged)]
#[expect(dead_code, reason = "only its schema is used")]
enum LinkOrCode {
    /// For a link.
    Link(LinkFields),
    /// For a code.
    Code(CodeFields),
}

#[derive(JsonSchema)]
#[schemars(inline, deny_unknown_fields)]
#[expect(dead_code, reason = "only its schema is used")]
struct LinkFields {
    /// What a link or code is for, such as `reset` or `confirm-email`.
    #[schemars(pattern(PURPOSE_PATTERN))]
    purpose: String,
    /// The token from the link.
    token: String,
}

#[derive(JsonSchema)]
#[schemars(inline, deny_unknown_fields)]
#[expect(dead_code, reason = "only its schema is used")]
struct CodeFields {
    /// What a link or code is for, such as `reset` or `confirm-email`.
    #[schemars(pattern(PURPOSE_PATTERN))]
    purpose: String,
    /// The ID of the user who owns the token, at most 256 bytes.
    #[schemars(length(min = 1, max = 256))]
    owner: String,
    /// The code that the user entered.
    code: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct SignRequest {
    /// The ID of the user (the `sub` claim).
    #[schemars(length(max = 256))]
    subject: String,
    /// The service that the token is for (the `aud` claim).
    audience: String,
    /// The token's scopes.
    #[serde(default)]
    #[schemars(length(max = 64), inner(length(max = 128)))]
    scopes: Vec<String>,
    /// The access token's lifetime in seconds.
    #[schemars(range(min = 1, max = MAX_ACCESS_SECONDS), extend("default" = DEFAULT_ACCESS_SECONDS))]
    lifetime_seconds: Option<u64>,
    /// Custom claims, at most 4 KiB.
    #[serde(default)]
    claims: Map<String, Value>,
}

impl SignRequest {
    pub(super) async fn sign(self, tokens: &Tokens, client: Option<&str>) -> Result<SignResponse, Problem> {
        let access = Access {
            audience: None,
            client: client.map(str::to_owned),
            lifetime_seconds: self.lifetime_seconds,
            claims: Some(self.claims),
        };
        sign(
            tokens,
            &access,
            Claims::new(self.subject, self.audience).scopes(self.scopes),
        )
        .await
    }
}

/// The token's record and secret value, and an access token if the session was given `access`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Issued")]
pub(super) struct TokenResponse {
    #[serde(flatten)]
    record: Record,
    /// The secret value that the token's holder presents. It is returned only once, and is not stored in the table.
    value: String,
    #[serde(flatten)]
    access: Option<SignResponse>,
}

impl TokenResponse {
    pub(super) async fn new(tokens: &Tokens, issued: &records::IssuedToken) -> Result<Self, Problem> {
        let settings = issued.access.as_ref();
        let access = match settings.zip(settings.and_then(|access| access.audience.as_deref())) {
            Some((access, audience)) => Some(sign(tokens, access, issued.claims(audience)).await?),
            None => None,
        };
        Ok(Self {
            record: issued.record.clone(),
            value: (*issued.value).to_owned(),
            access,
        })
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OwnerQuery {
    /// The ID of the user who owns the tokens.
    pub(super) owner: String,
    /// The kind of token: `api-key`, `session`, `link`, `code`, or the purpose of a link or code.
    pub(super) kind: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OwnerListQuery {
    /// The ID of the user who owns the tokens.
    pub(super) owner: String,
    /// The kind of token: `api-key`, `session`, `link`, `code`, or the purpose of a link or code.
    pub(super) kind: Option<String>,
    /// If true, omits the tokens that are revoked, used up or expired.
    pub(super) live: Option<bool>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OwnerCheck {
    /// The ID of the user who must own the token, percent-encoded. The response is 404 if the token has another owner.
    pub(super) owner: Option<String>,
}

/// An owner, or how long the tokens of all owners were not used.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListTokensQuery {
    /// The ID of the user who owns the tokens. Required unless `unused_seconds` is set.
    pub(super) owner: Option<String>,
    /// The kind of token: `api-key`, `session`, `link`, `code`, or the purpose of a link or code.
    pub(super) kind: Option<String>,
    /// If true, omits the tokens that are revoked, used up or expired. Only for use with `owner`.
    pub(super) live: Option<bool>,
    /// Lists the valid tokens of all owners that were neither created nor used in this number of seconds. Cannot be
    /// combined with `owner`. A page may be empty even if more pages follow.
    pub(super) unused_seconds: Option<u64>,
    /// The value of `next` from the previous page. Only for use with `unused_seconds`.
    pub(super) after: Option<String>,
}

/// Token records, without their secret values.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct RecordPage {
    /// The records.
    pub(super) tokens: Vec<Record>,
    /// The value of `after` for the next page. Null on the last page. Present only with the admin API's
    /// `unused_seconds`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", extend("nullable" = true))]
    pub(super) next: Option<Option<TokenId>>,
}

/// API keys from another system.
#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct ImportRequest(#[schemars(with = "Vec<ImportedKey>")] pub(super) Vec<Value>);

/// The result of an import.
#[derive(Default, Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct ImportResponse {
    /// Number of keys that were imported.
    pub(super) imported: u64,
    /// Number of imported keys that have already expired. Present only if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expired: Option<u64>,
    /// The keys that the table already has with other values. Their records were not changed. Present only if there are
    /// any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) conflicts: Option<Vec<ImportConflict>>,
}

/// A key that differs from its record.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct ImportConflict {
    /// Index of the key in the request.
    pub(super) at: usize,
    /// The ID of the key's record.
    pub(super) id: TokenId,
    /// The names of the fields that differ.
    pub(super) fields: Vec<&'static str>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct RotateRequest {
    /// The `kid` of a compromised key. The key is removed from the JWKS immediately, and another key signs from then
    /// on. Every node rejects the tokens that the compromised key signed.
    pub(super) compromised: Option<String>,
}

// Secures a table that was restored from a backup, in which revoked and consumed tokens are valid again.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct RestoreRequest {
    /// The value of `next` from the previous response. The request then continues to revoke sessions, links
    /// and codes.
    #[schemars(with = "Option<String>")]
    pub(super) after: Option<TokenId>,
    /// Lines from the audit trail. With this field, the request only revokes the API keys that these lines record as
    /// revoked. Cannot be combined with `after`.
    #[schemars(with = "Option<Vec<Map<String, Value>>>")]
    pub(super) trail: Option<Vec<Value>>,
}

/// The progress of securing a restored table.
#[derive(Default, Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct RestoreResponse {
    /// Number of links and codes that were revoked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) links: Option<u64>,
    /// Repeat the request with this value as `after`. Null when the table has been secured.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", extend("nullable" = true))]
    pub(super) next: Option<Option<TokenId>>,
    /// Number of API keys that were valid in the restored table and have been revoked again. Present only with `trail`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) api_keys: Option<u64>,
}
