//! A provider's response about an active token, in the form that nodes share through L2.

use std::ops::Deref;
use std::sync::OnceLock;
use std::time::Duration;

use authmesh_proto::time::{Moment, Now, Unix};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

use super::packed;
use super::rules::UpstreamRules;
use crate::jose::json::parse_object;
use crate::ports::ActiveToken;

/// The response about an active token. Each node applies its own policy to the response.
#[derive(Debug, Deserialize)]
#[serde(from = "StoredResponse")]
pub(crate) struct ProviderResponse {
    content: ResponseContent,
    /// `asked_at` by this node's monotonic clock. Computed on first use for a response from L2.
    called_at: OnceLock<Moment>,
    /// Whether this node called the provider itself, rather than reading the response from L2.
    pub(crate) is_from_provider: bool,
}

/// The part of a response that is stored in L2.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ResponseContent {
    /// When the provider was called, by the calling node's time for the issuer.
    pub(crate) asked_at: Unix,
    pub(crate) issuer: Option<String>,
    pub(crate) subject: Option<String>,
    pub(crate) audiences: Option<Vec<String>>,
    pub(crate) client: Option<String>,
    pub(crate) session: Option<String>,
    pub(crate) jwt_id: Option<String>,
    pub(crate) scopes: Vec<String>,
    pub(crate) issued_at: Option<Unix>,
    pub(crate) not_before: Option<Unix>,
    pub(crate) expires_at: Option<Unix>,
    /// How long the provider allows the response to be cached, if it says so.
    max_age: Option<Duration>,
    /// The provider's whole response, as a JSON object.
    pub(crate) claims: String,
}

/// The formats of a response in Redis.
#[derive(Deserialize)]
#[serde(untagged)]
enum StoredResponse {
    /// Only `asked_at` and the claims, as a compact string. Used if all other fields can be derived from the claims.
    Packed(PackedResponse),
    Unpacked(ResponseContent),
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
struct PackedResponse(ResponseContent);

impl TryFrom<String> for PackedResponse {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        packed::unpack(&text)
            .and_then(|(asked_at, claims)| ResponseContent::from_claims(asked_at, claims))
            .map(Self)
            .ok_or("not a packed answer")
    }
}

impl From<StoredResponse> for ProviderResponse {
    fn from(stored: StoredResponse) -> Self {
        let (StoredResponse::Packed(PackedResponse(content)) | StoredResponse::Unpacked(content)) = stored;
        Self {
            content,
            called_at: OnceLock::new(),
            is_from_provider: false,
        }
    }
}

impl Serialize for ProviderResponse {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.content.pack() {
            Some(packed) => serializer.serialize_str(&packed),
            None => self.content.serialize(serializer),
        }
    }
}

impl Deref for ProviderResponse {
    type Target = ResponseContent;

    fn deref(&self) -> &ResponseContent {
        &self.content
    }
}

impl ResponseContent {
    /// Derives all fields from the claims, using the claim names of RFC 7662.
    fn from_claims(asked_at: Unix, claims: String) -> Option<Self> {
        let members = parse_object(claims.as_bytes()).ok()?;
        let text = |name: &str| members.get(name).and_then(Value::as_str).map(str::to_owned);
        let time = |name: &str| members.get(name).and_then(Value::as_u64);
        Some(Self {
            asked_at,
            issuer: text("iss"),
            subject: text("sub"),
            audiences: match members.get("aud") {
                Some(Value::Array(list)) => list.iter().map(|value| value.as_str().map(str::to_owned)).collect(),
                _ => text("aud").map(|audience| vec![audience]),
            },
            client: text("client_id").or_else(|| text("azp")),
            session: text("sid"),
            jwt_id: text("jti"),
            scopes: text("scope")
                .iter()
                .flat_map(|scopes| scopes.split(' '))
                .filter(|scope| !scope.is_empty())
                .map(str::to_owned)
                .collect(),
            issued_at: time("iat"),
            not_before: time("nbf"),
            expires_at: time("exp"),
            max_age: None,
            claims,
        })
    }

    /// Returns `None` if the fields cannot be derived from the claims, because the provider uses other claim names.
    fn pack(&self) -> Option<String> {
        let can_pack = Self::from_claims(self.asked_at, self.claims.clone()).as_ref() == Some(self);
        can_pack.then(|| packed::pack(self.asked_at, &self.claims)).flatten()
    }
}

/// The deadlines of a cached response, by this node's monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResponseTimes {
    /// When the provider was called.
    pub(crate) called_at: Moment,
    /// When the response becomes stale.
    pub(crate) fresh_until: Moment,
    /// When to refresh the response in the background.
    pub(crate) refresh_at: Moment,
    /// Until when the stale response may be served while the provider is slow or unavailable.
    pub(crate) stale_until: Moment,
}

impl ProviderResponse {
    /// Take `sent_at` just before the request.
    pub(crate) fn new(token: ActiveToken, claims: String, sent_at: Now) -> Self {
        let content = ResponseContent {
            asked_at: sent_at.wall,
            issuer: token.issuer,
            subject: token.subject,
            audiences: token.audiences,
            client: token.client,
            session: token.session,
            jwt_id: token.jwt_id,
            scopes: token.scopes,
            issued_at: token.issued_at,
            not_before: token.not_before,
            expires_at: token.expires_at,
            max_age: token.max_age,
            claims,
        };
        Self {
            content,
            called_at: OnceLock::from(sent_at.boot),
            is_from_provider: true,
        }
    }

    /// When the provider was called. For another node's response, this is estimated once from the wall clocks.
    pub(crate) fn called_at(&self, now: Now) -> Moment {
        *self.called_at.get_or_init(|| {
            let age = Duration::from_secs(now.wall.saturating_sub(self.asked_at));
            // `now.boot - age`, but not below zero.
            Moment::from_nanos(now.boot.as_nanos().saturating_sub(Moment::ORIGIN.plus(age).as_nanos()))
        })
    }

    /// The configured lifetime, capped by `exp` and by the provider's `max_age`.
    pub(crate) fn lifetime(&self, rules: &UpstreamRules) -> Duration {
        let limit = self.max_age.map_or(rules.lifetime, |age| age.min(rules.lifetime));
        limit.min(self.expires_after())
    }

    /// The age up to which the response may be served stale.
    pub(crate) fn max_stale_age(&self, rules: &UpstreamRules) -> Duration {
        match self.lifetime(rules) {
            // The provider forbids caching, which also rules out stale-serve.
            Duration::ZERO => Duration::ZERO,
            lifetime => lifetime.saturating_add(rules.stale_for).min(self.expires_after()),
        }
    }

    /// The response's age, if it has expired or reached `max_age`, and may be served stale. Both clocks count, because
    /// a monotonic clock that the application supplies may have started after the call.
    pub(crate) fn stale_age(&self, rules: &UpstreamRules, now: Now, max_age: Duration) -> Option<Duration> {
        let by_wall_clock = Duration::from_secs(now.wall.saturating_sub(self.asked_at));
        let age = now.boot.since(self.called_at(now)).max(by_wall_clock);
        let is_stale = (self.lifetime(rules).min(max_age)..self.max_stale_age(rules)).contains(&age);
        (is_stale && self.fits_wall_clock(rules, now)).then_some(age)
    }

    pub(crate) fn times(&self, rules: &UpstreamRules, now: Now) -> ResponseTimes {
        let called_at = self.called_at(now);
        let lifetime = self.lifetime(rules);
        ResponseTimes {
            called_at,
            fresh_until: called_at.plus(lifetime),
            refresh_at: called_at.plus(lifetime - lifetime / 10),
            stale_until: called_at.plus(self.max_stale_age(rules)),
        }
    }

    /// Whether the response is fresh and younger than `max_age`.
    pub(crate) fn is_valid_within(&self, rules: &UpstreamRules, now: Now, max_age: Duration) -> bool {
        let times = self.times(rules, now);
        now.boot < times.fresh_until && now.boot.since(times.called_at) < max_age && self.fits_wall_clock(rules, now)
    }

    /// Returns `false` if the wall clock has jumped to before the call, or past `exp`. The response must then be
    /// fetched again: if the provider's clock has jumped too, the cached timestamps could get a valid token rejected.
    fn fits_wall_clock(&self, rules: &UpstreamRules, now: Now) -> bool {
        let earliest = self.asked_at.saturating_sub(rules.tokens.leeway.as_secs());
        now.wall >= earliest && self.expires_at.is_none_or(|exp| now.wall < exp)
    }

    /// The time from the call to the token's `exp`.
    fn expires_after(&self) -> Duration {
        self.expires_at.map_or(Duration::MAX, |exp| {
            Duration::from_secs(exp.saturating_sub(self.asked_at))
        })
    }
}

#[cfg(test)]
mod tests {
    use authmesh_proto::crypto::{KeyRing, NONCE_BYTES, Sealer};
    use authmesh_proto::ident::{EntryName, Epoch, Nonce, Position, ScopeId, StreamId};
    use authmesh_proto::record::{Record, TagPosition};
    use serde_json::json;

    use super::*;

    const CALLED_AT: Unix = 1_766_398_800;

    fn response(claims: &Value) -> ProviderResponse {
        StoredResponse::Unpacked(ResponseContent::from_claims(CALLED_AT, claims.to_string()).unwrap()).into()
    }

    fn ordinary() -> Value {
        json!({
            "active": true, "aud": "orders-api", "client_id": "web-frontend", "exp": CALLED_AT + 3600,
            "iat": CALLED_AT - 60,
            "iss": "https://login.example.com", "scope": "orders:read orders:write", "sub": "user-00000123",
        })
    }

    /// Including the key, Redis uses 448 bytes for a value of 205 to 252 bytes.
    #[test]
    fn packing_halves_a_typical_response() {
        let claims = ordinary();
        let text = serde_json::to_string(&response(&claims)).unwrap();
        assert_eq!((claims.to_string().len(), text.len()), (186, 96));
        let read: ProviderResponse = serde_json::from_str(&text).unwrap();
        assert_eq!(*read, *response(&claims));

        let epoch = Epoch([0; 16]);
        let nonce = Nonce([0; 16]);
        let id = StreamId {
            millis: CALLED_AT * 1000,
            sequence: 0,
        };
        let record = Record {
            filled_at: CALLED_AT,
            tags: vec![TagPosition {
                tag: ScopeId([0; 16]),
                applied: Some((epoch, Position { id, nonce })),
            }],
            value: text.into_bytes(),
        };
        let sealer = Sealer::new(&KeyRing::new([1; 32], [[2; 32]]).unwrap(), "authmesh");
        let stored = record.seal(&sealer, &EntryName([0; 32]), (epoch, 0), CALLED_AT, [0; NONCE_BYTES]);
        assert_eq!(stored.encode().len(), 246);
    }

    #[test]
    fn the_unpacked_format_is_stable() {
        let text = r#"{"asked_at":1766398800,"issuer":null,"subject":"alice","audiences":["api"],"client":null,"session":null,"jwt_id":null,"scopes":["read"],"issued_at":null,"not_before":null,"expires_at":1766398860,"max_age":null,"claims":"{\"active\":true,\"aud\":\"api\",\"exp\":1766398860,\"scope\":\"read\",\"sub\":\"alice\"}"}"#;
        let read: ProviderResponse = serde_json::from_str(text).unwrap();
        assert_eq!(
            (read.subject.as_deref(), read.expires_at),
            (Some("alice"), Some(1_766_398_860))
        );
        assert_eq!(serde_json::to_string(&*read).unwrap(), text);
    }

    #[test]
    fn fields_that_differ_from_the_claims_are_kept() {
        let mut response = response(&ordinary());
        response.content.subject = Some("by another name".to_owned());
        let read: ProviderResponse = serde_json::from_str(&serde_json::to_string(&response).unwrap()).unwrap();
        assert_eq!(*read, *response);
    }
}
