//! The contents of the `data` and `secret` columns, and [`Record`], the public form of a row.

use std::fmt;

use authmesh_proto::time::Unix;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::access::Access;
use crate::refresh::{Chain, ReplacedTokens};
use crate::store::{NEVER, Row};
use crate::value::TokenId;

/// The reserved kinds of rows. Any other kind is the purpose, such as `reset`, of a single-use link or one-time code.
pub(crate) const API_KEY: &str = "api-key";
pub(crate) const SESSION: &str = "session";
pub(crate) const SIGNING_KEY: &str = "signing-key";
/// These kinds select links or codes of any purpose.
pub(crate) const LINK: &str = "link";
pub(crate) const CODE: &str = "code";

/// The prefix of the scopes that let a service call the server's token API.
pub const SERVICE_SCOPE_PREFIX: &str = "tokens:";

/// A token's record in the token table, without the token's secret value.
///
/// The `Debug` output omits the user's data.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Record {
    /// The token's ID. This is the `jti` of an API key, or the `sid` of a session's access tokens.
    pub id: TokenId,
    /// The user's ID.
    pub owner: String,
    /// `api-key`, `session`, or the purpose of a link or code.
    pub kind: String,
    /// When the token was created, in seconds since 1970.
    pub created_at: Unix,
    /// When the token expires. `None` if it never expires. Each refresh of a session moves this time.
    pub expires_at: Option<Unix>,
    /// When the token was last used. For an API key, this is accurate to an hour. `None` if the token has not been used
    /// since it was created.
    pub used_at: Option<Unix>,
    /// When the token was used up or revoked.
    pub ended_at: Option<Unix>,
    /// The scopes that the token grants.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    /// A human-readable name for the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// The application data that was supplied when the token was created.
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub data: Json,
}

impl Record {
    /// Whether the token is neither revoked, consumed nor expired at `now`.
    #[must_use]
    pub fn is_live(&self, now: Unix) -> bool {
        self.ended_at.is_none() && self.expires_at.is_none_or(|at| now < at)
    }

    /// Whether this is an API key with which a service calls the server's token API.
    #[doc(hidden)]
    #[must_use]
    pub fn is_service_key(&self) -> bool {
        self.kind == API_KEY && self.scopes.iter().any(|scope| scope.starts_with(SERVICE_SCOPE_PREFIX))
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Record")
            .field("id", &self.id)
            .field("kind", &self.kind)
            .finish_non_exhaustive()
    }
}

/// The JSON field of [`ReplacedTokens`] in the `data` column.
pub(crate) const REPLACED_TOKENS_FIELD: &str = "former";

/// The refresh tokens of a session that were replaced recently.
pub(crate) fn recently_replaced(row: &Row) -> ReplacedTokens {
    let data = serde_json::from_str::<Json>(&row.data).unwrap_or_default();
    serde_json::from_value(data[REPLACED_TOKENS_FIELD].clone()).unwrap_or_default()
}

/// Sets one field in the JSON of a `data` column. Preserves all other fields, including those of newer releases.
pub(crate) fn with_json_field(data: &str, name: &str, value: impl Serialize) -> String {
    match serde_json::from_str(data) {
        Ok(Json::Object(mut data)) => {
            data.insert(name.to_owned(), serde_json::json!(value));
            Json::Object(data).to_string()
        }
        _ => data.to_owned(),
    }
}

/// The content of the `data` column. Fields without a comment are the same as in [`Record`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct RowData {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) scopes: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) label: Option<String>,
    /// Consuming this link or code also revokes its owner's tokens of this kind, such as `session`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ends: Option<String>,
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub(crate) data: Json,
    /// When an imported API key was revoked. The time is kept here instead of in the `ended_at` column, because rows
    /// with that column are eventually deleted, and a repeated import could then revive the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ended_at: Option<Unix>,
    /// The settings of a session's latest access token, such as its audience. `None` if the session's tokens are signed
    /// through the Rust SDK or by an older release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) access: Option<Access>,
}

impl RowData {
    /// Ignores unknown and invalid content, so that rows from newer releases stay readable.
    pub(crate) fn from_row(row: &Row) -> Self {
        serde_json::from_str(&row.data).unwrap_or_default()
    }
}

impl From<Row> for Record {
    fn from(row: Row) -> Self {
        let row_data = RowData::from_row(&row);
        Self {
            id: row.id,
            owner: row.owner,
            kind: row.kind,
            created_at: row.created_at,
            expires_at: (row.expires_at != NEVER).then_some(row.expires_at),
            used_at: (row.used_at != 0).then_some(row.used_at),
            ended_at: row.ended_at.or(row_data.ended_at),
            scopes: row_data.scopes,
            label: row_data.label,
            data: row_data.data,
        }
    }
}

/// The content of the `secret` column. The first byte selects the variant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Secret {
    /// SHA-256 of the value of an API key or link.
    Digest([u8; 32]),
    /// How many times a user has tried to enter a one-time code, and the code's MAC.
    Code { guesses: u8, mac: [u8; 32] },
    /// The state of a session's refresh tokens.
    Session(Chain),
    /// The private part of a signing key, encrypted with the table's key ring.
    Key(Vec<u8>),
}

impl Secret {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Digest(digest) => [&[1][..], digest].concat(),
            Self::Code { guesses, mac } => [&[2, *guesses][..], mac].concat(),
            Self::Session(chain) => [&[3][..], &chain.to_bytes()].concat(),
            Self::Key(sealed) => [&[4][..], sealed].concat(),
        }
    }

    pub(crate) fn from_row(row: &Row) -> Option<Self> {
        let (kind, rest) = row.secret.split_first()?;
        match kind {
            1 => Some(Self::Digest(rest.try_into().ok()?)),
            2 => {
                let (guesses, mac) = rest.split_first()?;
                Some(Self::Code {
                    guesses: *guesses,
                    mac: mac.try_into().ok()?,
                })
            }
            3 => Some(Self::Session(Chain::from_bytes(rest)?)),
            4 => Some(Self::Key(rest.to_vec())),
            _ => None,
        }
    }
}
