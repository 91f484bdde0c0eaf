//! A token's *value* is the secret string that its holder presents. It begins with a *brand*: a configurable prefix,
//! such as `acme`.
//!
//! ```text
//! acme_key_ | base62 of (row ID, secret) | base62 of the CRC32 of the preceding characters
//! ```
//!
//! Secret scanners find a value by its prefix and confirm it by its checksum. Both base62 parts have a fixed width, so
//! a value has exactly one encoding.

use std::fmt;
use std::ops::Deref;
use std::str::FromStr;

use authmesh_proto::time::Unix;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const CHECKSUM_DIGITS: usize = digit_count(4);
const SECRET_BYTES: usize = 20;
/// The timestamp, in milliseconds, in the ID of a row that never expires.
const NEVER_MILLIS: u64 = (1 << 48) - 1;

/// The ID of a token's database row: a UUID (RFC 9562, version 8) that starts with the time after which the row can
/// be deleted. Expired rows therefore form a range of the primary key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenId([u8; 16]);

impl TokenId {
    /// An ID for a row that can be deleted after the given time, or never if that is `None`.
    pub(crate) fn new(delete_after: Option<Unix>, random: [u8; 10]) -> Self {
        let millis = delete_after.map_or(NEVER_MILLIS, |secs| secs.saturating_mul(1000).min(NEVER_MILLIS - 1));
        let mut id = [0; 16];
        id[..6].copy_from_slice(&millis.to_be_bytes()[2..]);
        id[6..].copy_from_slice(&random);
        // The UUID's version and variant bits.
        id[6] = 0x80 | (id[6] & 0x0f);
        id[8] = 0x80 | (id[8] & 0x3f);
        Self(id)
    }

    /// An ID that is derived from `parts`, for a row that never expires.
    pub(crate) fn derived(parts: &[&[u8]]) -> Self {
        let mut hasher = Sha256::new();
        for part in parts {
            hasher.update((part.len() as u64).to_be_bytes());
            hasher.update(part);
        }
        let mut hash = [0; 10];
        hash.copy_from_slice(&hasher.finalize()[..10]);
        Self::new(None, hash)
    }

    /// A lower bound for the IDs of all rows whose deletion time is `time` or later.
    pub(crate) fn lower_bound(time: Unix) -> Self {
        let mut id = [0; 16];
        id[..6].copy_from_slice(&time.saturating_mul(1000).min(NEVER_MILLIS).to_be_bytes()[2..]);
        Self(id)
    }

    /// When the row can be deleted, in seconds since 1970. `None` means never.
    pub(crate) fn delete_after(self) -> Option<Unix> {
        let millis = (u128::from_be_bytes(self.0) >> 80) as u64;
        (millis != NEVER_MILLIS).then_some(millis / 1000)
    }

    pub(crate) const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    pub(crate) const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_bytes(self.0).hyphenated().fmt(f)
    }
}

impl fmt::Debug for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenId({self})")
    }
}

impl FromStr for TokenId {
    type Err = ParseTokenIdError;

    fn from_str(text: &str) -> Result<Self, ParseTokenIdError> {
        let id = uuid::Uuid::try_parse(text.trim()).map_err(|_| ParseTokenIdError)?;
        Ok(Self(id.into_bytes()))
    }
}

/// The string is not a token ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not a token ID, which looks like 0197c5e1-2a00-8f3c-9d1e-52b0a4c6e7f8")]
pub struct ParseTokenIdError;

impl serde::Serialize for TokenId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(feature = "schemars")]
impl schemars::JsonSchema for TokenId {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "TokenId".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "format": "uuid" })
    }
}

impl<'de> serde::Deserialize<'de> for TokenId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = <std::borrow::Cow<'_, str>>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// The secret string of a token. `Debug` hides it, and its memory is erased on drop.
#[derive(Clone, PartialEq, Eq)]
pub struct Value(Zeroizing<String>);

impl Value {
    pub(crate) fn new(text: String) -> Self {
        Self(Zeroizing::new(text))
    }
}

impl Deref for Value {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for Value {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Value(..)")
    }
}

/// The kind of a value, which is the second word of its prefix: an API key, a single-use link or a refresh token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueKind {
    Key,
    Link,
    Refresh,
}

impl ValueKind {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Link => "link",
            Self::Refresh => "refresh",
        }
    }
}

/// The configurable first word of all token values, such as `acme` in `acme_key_..`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Brand(String);

impl Default for Brand {
    fn default() -> Self {
        Self("authmesh".into())
    }
}

/// The maximum length of the prefix of tokens.
pub const MAX_PREFIX_BYTES: usize = 20;

/// Whether tokens can have this prefix. The server checks its setting with it.
#[must_use]
pub fn is_valid_prefix(text: &str) -> bool {
    (1..=MAX_PREFIX_BYTES).contains(&text.len())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
}

impl Brand {
    /// Returns `None` unless `text` has 1 to 20 lower-case letters and digits.
    pub(crate) fn new(text: &str) -> Option<Self> {
        is_valid_prefix(text).then(|| Self(text.to_owned()))
    }

    pub(crate) fn prefix(&self, kind: ValueKind) -> String {
        format!("{}_{}_", self.0, kind.as_str())
    }

    /// Builds the value of an API key or a single-use link.
    pub(crate) fn encode_secret(&self, kind: ValueKind, id: TokenId, secret: &[u8; SECRET_BYTES]) -> Value {
        let mut bytes = Zeroizing::new([0; 16 + SECRET_BYTES]);
        bytes[..16].copy_from_slice(&id.0);
        bytes[16..].copy_from_slice(secret);
        self.encode(kind, &*bytes)
    }

    /// Extracts the ID from the value of an API key or a link.
    pub(crate) fn parse_id(&self, kind: ValueKind, value: &str) -> Option<TokenId> {
        let bytes = self.decode::<{ 16 + SECRET_BYTES }>(kind, value)?;
        let mut id = [0; 16];
        id.copy_from_slice(&bytes[..16]);
        Some(TokenId(id))
    }

    /// Extracts the brand from a value without validating the rest. The configured brand may have changed since the
    /// value was made.
    pub(crate) fn from_value(value: &str) -> Option<Self> {
        Self::new(value.split_once('_')?.0)
    }

    /// Builds a value from the prefix, `bytes` and a checksum.
    pub(crate) fn encode(&self, kind: ValueKind, bytes: &[u8]) -> Value {
        let prefix = self.prefix(kind);
        let mut text = String::with_capacity(prefix.len() + digit_count(bytes.len()) + CHECKSUM_DIGITS);
        text.push_str(&prefix);
        encode_base62(bytes, &mut text);
        let checksum = crc32fast::hash(text.as_bytes());
        encode_base62(&checksum.to_be_bytes(), &mut text);
        Value::new(text)
    }

    /// Decodes a value. Returns `None` if its prefix, length or checksum is wrong.
    pub(crate) fn decode<const N: usize>(&self, kind: ValueKind, value: &str) -> Option<Zeroizing<[u8; N]>> {
        let digits = value.strip_prefix(&*self.0)?.strip_prefix('_')?;
        let digits = digits.strip_prefix(kind.as_str())?.strip_prefix('_')?;
        if digits.len() != digit_count(N) + CHECKSUM_DIGITS || !digits.is_ascii() {
            return None;
        }
        let (body, checksum) = digits.split_at(digit_count(N));
        let checked_text = &value[..value.len() - CHECKSUM_DIGITS];
        let checksum = decode_base62::<4>(checksum)?;
        if u32::from_be_bytes(*checksum) != crc32fast::hash(checked_text.as_bytes()) {
            return None;
        }
        decode_base62(body)
    }
}

/// Extracts the ID from an API key of any brand. The checksum distinguishes API keys from other tokens.
pub(crate) fn api_key_id(value: &str) -> Option<TokenId> {
    Brand::from_value(value)?.parse_id(ValueKind::Key, value)
}

/// The digest that the database stores. Values have enough entropy that an unsalted hash cannot be reversed.
pub(crate) fn digest(value: &str) -> [u8; 32] {
    Sha256::digest(value).into()
}

pub(crate) fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.ct_eq(b).into()
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N], getrandom::Error> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)?;
    Ok(bytes)
}

/// The number of base62 digits for this many bytes. Each digit holds 5.954 bits.
const fn digit_count(bytes: usize) -> usize {
    (bytes * 8000).div_ceil(5954)
}

fn encode_base62(bytes: &[u8], text: &mut String) {
    let mut number = Zeroizing::new(bytes.to_vec());
    let mut digits = Zeroizing::new(vec![0; digit_count(bytes.len())]);
    for digit in digits.iter_mut().rev() {
        let mut remainder = 0;
        for byte in number.iter_mut() {
            let value = remainder << 8 | u32::from(*byte);
            *byte = (value / 62) as u8;
            remainder = value % 62;
        }
        *digit = DIGITS[remainder as usize];
    }
    text.extend(digits.iter().map(|digit| char::from(*digit)));
}

/// Returns `None` for a character that is not base62, or a number that does not fit into `N` bytes.
fn decode_base62<const N: usize>(digits: &str) -> Option<Zeroizing<[u8; N]>> {
    let mut number = Zeroizing::new([0; N]);
    for digit in digits.bytes() {
        let mut carry: u32 = match digit {
            b'0'..=b'9' => digit - b'0',
            b'A'..=b'Z' => digit - b'A' + 10,
            b'a'..=b'z' => digit - b'a' + 36,
            _ => return None,
        }
        .into();
        for byte in number.iter_mut().rev() {
            let value = u32::from(*byte) * 62 + carry;
            *byte = value as u8;
            carry = value >> 8;
        }
        if carry != 0 {
            return None;
        }
    }
    Some(number)
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_value_is_read_as_it_was_written(id: [u8; 16], secret: [u8; SECRET_BYTES]) {
            let brand = Brand::new("acme").unwrap();
            let value = brand.encode_secret(ValueKind::Key, TokenId(id), &secret);
            prop_assert_eq!(value.len(), "acme_key_".len() + 49 + 6);
            prop_assert_eq!(brand.parse_id(ValueKind::Key, &value), Some(TokenId(id)));
        }

        #[test]
        fn a_changed_value_is_refused(secret: [u8; SECRET_BYTES], at in 0_usize..64, other in "[0-9A-Za-z_é]") {
            let brand = Brand::new("acme").unwrap();
            let value = brand.encode_secret(ValueKind::Link, TokenId([7; 16]), &secret);
            let mut changed = value.to_string();
            changed.replace_range(at..=at, &other);
            prop_assert_eq!(brand.parse_id(ValueKind::Link, &changed).is_some(), changed == *value);
            prop_assert_eq!(brand.parse_id(ValueKind::Link, &value[..at]), None);
        }
    }

    #[test]
    fn other_values_are_refused() {
        let brand = Brand::new("acme").unwrap();
        let value = brand.encode_secret(ValueKind::Key, TokenId([0xff; 16]), &[0xff; SECRET_BYTES]);
        assert_eq!(brand.parse_id(ValueKind::Link, &value), None);
        assert_eq!(Brand::new("other").unwrap().parse_id(ValueKind::Key, &value), None);
        assert_eq!(
            decode_base62::<4>("zzzzzz"),
            None,
            "a number that is too large has no second spelling"
        );
        for text in ["", "acme_key_", "ghp_16C7e42F292c6912E7710c838347Ae178B4a", "é"] {
            assert_eq!(brand.parse_id(ValueKind::Key, text), None);
        }
        assert_eq!(brand.parse_id(ValueKind::Key, &"a".repeat(1 << 20)), None);
        for name in ["", "Acme", "a_b", "a b", &"a".repeat(21)] {
            assert_eq!(Brand::new(name), None);
        }
    }

    #[test]
    fn ids_are_ordered_by_deletion_time() {
        let id = |end, byte| TokenId::new(end, [byte; 10]);
        assert!(id(Some(1000), 0xff) < TokenId::lower_bound(1001));
        assert!(TokenId::lower_bound(1001) <= id(Some(1001), 0));
        assert!(id(Some(u64::MAX), 0xff) < id(None, 0));
        let text = id(Some(1_800_000_000), 0xab).to_string();
        assert_eq!(text.as_bytes()[14], b'8', "{text} is a UUID of version 8");
        assert_eq!(text.parse(), Ok(id(Some(1_800_000_000), 0xab)));
    }
}
