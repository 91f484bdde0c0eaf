//! Learns the format of each issuer's user, session and client IDs, such as a UUID, or `auth0|` and 24 hex digits. The
//! IDs themselves are not stored. A revocation of an ID in any other format probably matches no token.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::time::Unix;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::subjects::SeenSubjects;
use super::{Claims, named};
use crate::base::text::claim_values;
use crate::verify::policy::ClaimNames;

/// If a claim has more formats than this, any value is considered plausible.
const MAX_FORMATS: usize = 8;
/// Bounds the memory, since one configured URL pattern can match any number of issuers.
const MAX_ISSUERS: usize = 4096;
/// Long enough for `google-oauth2|`.
const MAX_PREFIX_BYTES: usize = 24;

/// A warning that a revocation may match no token. See
/// [`AuthMesh::revocation_warning`](crate::AuthMesh::revocation_warning).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RevocationWarning {
    /// This node has accepted no token of the issuer yet.
    NotKnownYet,
    /// The value matches no known ID format. The string describes the known formats, and contains no ID.
    Unlike(String),
}

impl fmt::Display for RevocationWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotKnownYet => f.write_str("ID not checked: this node has not accepted a token from this issuer yet"),
            Self::Unlike(why) => f.write_str(why),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct IdFormat {
    /// For example `auth0|`.
    prefix: Box<str>,
    kind: FormatKind,
    /// Minimum and maximum number of characters after the prefix. Zeros, except for `Digits`, `Hex` and `Random`.
    length: (usize, usize),
    /// The letter cases in which the IDs were seen, without their prefix.
    cases: BTreeSet<LetterCase>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LetterCase {
    Lower,
    Upper,
    Mixed,
}

impl LetterCase {
    /// `None` if the text has no letters.
    fn classify(text: &str) -> Option<Self> {
        match (text.contains(char::is_lowercase), text.contains(char::is_uppercase)) {
            (true, false) => Some(Self::Lower),
            (false, true) => Some(Self::Upper),
            (true, true) => Some(Self::Mixed),
            (false, false) => None,
        }
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::Lower => "lower",
            Self::Upper => "upper",
            Self::Mixed => "mixed",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FormatKind {
    Uuid,
    Email,
    Url,
    Digits,
    Hex,
    /// Randomly generated letters and digits.
    Random,
    /// A distinguished name, such as `cn=ann,dc=example`.
    LdapName,
    WithSpaces,
    PlainName,
}

impl IdFormat {
    fn classify(value: &str) -> Self {
        // `auth0|5f7c8ec7`, `user_2b6fcd92`, `system:serviceaccount:a:b`
        let prefix_end = value.find(['|', ':', '_']).map_or(0, |at| at + 1);
        let (prefix, rest) = value.split_at(prefix_end);
        let kind = FormatKind::classify(rest);

        // Split off the prefix only if the rest looks like a generated ID, or the prefix like a namespace. Otherwise
        // `john_doe` would have the prefix `john_`.
        let is_generated_id = ![FormatKind::PlainName, FormatKind::WithSpaces, FormatKind::LdapName].contains(&kind);
        let is_namespace = prefix.ends_with('|') || (prefix.ends_with(':') && rest.contains(':'));
        let (prefix, kind, text) = match FormatKind::classify(value) {
            FormatKind::PlainName | FormatKind::Random if is_prefix(prefix) && (is_generated_id || is_namespace) => {
                (prefix, kind, rest)
            }
            whole_kind => ("", whole_kind, value),
        };

        let length = match kind {
            FormatKind::Digits | FormatKind::Hex | FormatKind::Random => text.chars().count(),
            _ => 0,
        };
        Self {
            prefix: prefix.into(),
            kind,
            length: (length, length),
            cases: LetterCase::classify(text).into_iter().collect(),
        }
    }

    /// Whether `value` fits this format, even if `classify` would pick another: a random ID can be all digits.
    fn matches_value(&self, value: &str) -> bool {
        let Some(rest) = value.strip_prefix(&*self.prefix) else {
            return false;
        };
        let (min, max) = self.length;
        // Numbers of varying length are probably sequential, and get longer over time, so allow one more digit.
        let max = max + usize::from(self.kind == FormatKind::Digits && min < max);
        let consists_of = |test: fn(u8) -> bool| (min..=max).contains(&rest.chars().count()) && rest.bytes().all(test);
        match self.kind {
            FormatKind::Digits => consists_of(|byte| byte.is_ascii_digit()),
            FormatKind::Hex => consists_of(|byte| byte.is_ascii_hexdigit()),
            FormatKind::Random => consists_of(is_id_byte),
            kind => FormatKind::classify(rest) == kind,
        }
    }

    /// The letter case of `value`, if the issuer does not seem to use that case. IDs are case-sensitive, so such a
    /// value matches no token. It can come from a database that prints UUIDs in upper case, or a capitalized address.
    fn unusual_case(&self, value: &str) -> Option<LetterCase> {
        let case = LetterCase::classify(value.strip_prefix(&*self.prefix)?)?;
        // Whether the case could occur by chance, although it has not been seen yet.
        let is_plausible = match case {
            LetterCase::Lower => self.cases.contains(&LetterCase::Mixed),
            LetterCase::Upper => false,
            LetterCase::Mixed => !matches!(self.kind, FormatKind::Uuid | FormatKind::Hex | FormatKind::Email),
        };
        (!is_plausible && !self.cases.is_empty() && !self.cases.contains(&case)).then_some(case)
    }
}

impl fmt::Display for IdFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.prefix.is_empty() {
            write!(f, "`{}` and ", self.prefix)?;
        }
        let number = match self.length {
            (min, max) if min == max => max.to_string(),
            (min, max) => format!("{min} to {max}"),
        };
        match self.kind {
            FormatKind::Uuid => f.write_str("a UUID"),
            FormatKind::Email => f.write_str("an e-mail address"),
            FormatKind::Url => f.write_str("a URL"),
            FormatKind::Digits => write!(f, "a number of {number} digits"),
            FormatKind::Hex => write!(f, "{number} hexadecimal digits"),
            FormatKind::Random => write!(f, "a random string of {number} characters"),
            FormatKind::LdapName => f.write_str("a distinguished name"),
            FormatKind::WithSpaces => f.write_str("a string with spaces"),
            FormatKind::PlainName => f.write_str("a name"),
        }
    }
}

impl FormatKind {
    fn classify(value: &str) -> Self {
        let bytes = value.as_bytes();
        let all = |test: fn(&u8) -> bool| !bytes.is_empty() && bytes.iter().all(test);
        // Counts changes between digits and other characters. Random IDs have many, and names such as `ann42` have few.
        let digit_switches = bytes
            .windows(2)
            .filter(|pair| matches!(pair, [a, b] if a.is_ascii_digit() != b.is_ascii_digit()))
            .count();

        if all(u8::is_ascii_digit) {
            Self::Digits
        } else if is_uuid(value) {
            Self::Uuid
        } else if is_email(value) {
            Self::Email
        } else if value.starts_with("https://") || value.starts_with("http://") {
            Self::Url
        } else if bytes.len() >= 16 && all(u8::is_ascii_hexdigit) {
            Self::Hex
        } else if value.contains('=') && value.contains(',') {
            Self::LdapName
        } else if value.contains(char::is_whitespace) {
            Self::WithSpaces
        } else if bytes.len() >= 14 && bytes.iter().copied().all(is_id_byte) && digit_switches >= 3 {
            Self::Random
        } else {
            Self::PlainName
        }
    }
}

fn is_prefix(prefix: &str) -> bool {
    prefix.len() <= MAX_PREFIX_BYTES
        && prefix.starts_with(|c: char| c.is_ascii_lowercase())
        && !prefix.contains(char::is_whitespace)
}

fn is_uuid(value: &str) -> bool {
    value.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && value.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}

fn is_email(value: &str) -> bool {
    value
        .split_once('@')
        .is_some_and(|(user, host)| !user.is_empty() && host.contains('.'))
        && !value.contains(char::is_whitespace)
}

const fn is_id_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

#[derive(Debug, Default)]
struct ClaimFormats {
    formats: Vec<IdFormat>,
    /// The claim has more than [`MAX_FORMATS`] formats.
    has_too_many: bool,
}

impl ClaimFormats {
    fn add(&mut self, value: &str) {
        let format = IdFormat::classify(value);
        if let Some(known) = self
            .formats
            .iter_mut()
            .find(|known| known.prefix == format.prefix && known.kind == format.kind)
        {
            known.length = (known.length.0.min(format.length.0), known.length.1.max(format.length.1));
            known.cases.extend(format.cases);
        } else if let Some(known) = self.formats.iter_mut().find(|known| known.matches_value(value)) {
            // The value has a known format, and only looks like a new one by chance.
            known.cases.extend(known.unusual_case(value));
        } else if self.formats.len() < MAX_FORMATS {
            self.formats.push(format);
        } else {
            self.has_too_many = true;
        }
    }
}

#[derive(Debug, Default)]
struct IssuerFormats {
    /// By claim name or JSON pointer.
    claims: BTreeMap<Box<str>, ClaimFormats>,
    /// When the last accepted token without a user ID expires. 0 if there was none.
    without_user_until: Unix,
}

#[derive(Debug)]
pub(crate) struct IdFormats {
    by_issuer: Mutex<HashMap<Box<str>, IssuerFormats>>,
    /// The subjects that this node has seen at each issuer. `None` if the node has only one issuer.
    pub(crate) subjects: Option<SeenSubjects>,
}

/// The claim that holds this kind of ID.
const fn standard_claim(kind: ScopeKind) -> Option<&'static str> {
    match kind {
        ScopeKind::Subject => Some("sub"),
        ScopeKind::Session => Some("sid"),
        ScopeKind::Client => Some("client_id"),
        _ => None,
    }
}

impl IdFormats {
    pub(crate) fn new(has_several_issuers: bool) -> Self {
        Self {
            by_issuer: Mutex::default(),
            subjects: has_several_issuers.then(SeenSubjects::default),
        }
    }

    /// Records the ID formats of an accepted token. `names` lists the issuer's configured custom claims.
    pub(crate) fn record(&self, issuer: &str, token: &Claims, names: &ClaimNames, payload: &Map<String, Value>) {
        let values = [
            (ScopeKind::Subject, &token.subject),
            (ScopeKind::Session, &token.session),
            (ScopeKind::Client, &token.client),
        ];
        let values = values.iter().filter_map(|(kind, id)| Some((*kind, id.as_deref()?)));
        // An issuer can be configured with a second claim for an ID, such as `oid` in addition to `sub`.
        let other_ids = token.other_ids.iter().map(|(kind, value)| (*kind, &**value));
        let standard_ids = values
            .chain(other_ids)
            .filter_map(|(kind, value)| Some((standard_claim(kind)?, value)));

        if let Some(subjects) = &self.subjects {
            for (_, subject) in standard_ids.clone().filter(|(claim, _)| *claim == "sub") {
                subjects.record(issuer, subject, token.issued_at.unwrap_or(0));
            }
        }

        let mut issuers = self.by_issuer.lock();
        if !issuers.contains_key(issuer) && issuers.len() < MAX_ISSUERS {
            issuers.insert(issuer.into(), IssuerFormats::default());
        }
        let Some(IssuerFormats {
            claims,
            without_user_until,
        }) = issuers.get_mut(issuer)
        else {
            return;
        };

        if super::user(names, payload, token.subject.as_deref()).is_none() {
            if *without_user_until == 0 {
                let claim = names.pointer("subject").unwrap_or("sub");
                tracing::warn!(
                    target: "authmesh::verify", issuer,
                    "accepted a token without `{claim}`: revoking a user may miss such tokens. If these are \
                     user tokens, configure the issuer to add the claim (Keycloak: give the client the scope `basic`), \
                     or map `subject` to the claim with the user ID in the issuer's named claims"
                );
            }
            *without_user_until = token.valid_until.max(*without_user_until);
        }

        let mut add = |claim: &str, value: &str| match claims.get_mut(claim) {
            Some(seen) => seen.add(value),
            None => claims.entry(claim.into()).or_default().add(value),
        };
        for (claim, value) in standard_ids {
            add(claim, value);
        }
        for (_, pointer) in names.iter() {
            let values = named::at(payload, pointer).into_iter().flat_map(claim_values);
            for value in values.take(MAX_FORMATS) {
                add(pointer, &value);
            }
        }
    }

    /// Whether this node has accepted tokens of the issuer, and none had a session ID.
    pub(crate) fn lacks_sessions(&self, issuer: &str) -> bool {
        let issuers = self.by_issuer.lock();
        issuers
            .get(issuer)
            .is_some_and(|formats| !formats.claims.contains_key("sid"))
    }

    pub(crate) fn has_tokens_without_user(&self, issuer: &str, now: Unix) -> bool {
        let issuers = self.by_issuer.lock();
        issuers
            .get(issuer)
            .is_some_and(|formats| now < formats.without_user_until)
    }

    /// Returns a warning if a revocation of `value` probably matches no token of the issuer. `kind` says what `value`
    /// is, such as a subject or a session ID. For a non-standard claim, `pointer` is its JSON pointer.
    pub(crate) fn id_warning(
        &self,
        issuer: &str,
        kind: ScopeKind,
        pointer: Option<&str>,
        value: &str,
    ) -> Option<RevocationWarning> {
        let claim = pointer.or_else(|| standard_claim(kind))?;
        let issuers = self.by_issuer.lock();
        let Some(IssuerFormats { claims, .. }) = issuers.get(issuer) else {
            return Some(RevocationWarning::NotKnownYet);
        };

        let claim_name = claim.trim_start_matches('/');
        let Some(seen) = claims.get(claim) else {
            // Only standard and configured claims are tracked, so nothing is known about other JSON pointers.
            let message = format!("the tokens of this issuer have no `{claim_name}`. Probably no token matches");
            return pointer.is_none().then_some(RevocationWarning::Unlike(message));
        };
        if seen.has_too_many {
            return None;
        }

        let mut case_mismatch = None;
        for format in seen.formats.iter().filter(|format| format.matches_value(value)) {
            // `?` returns without a warning if the letter case matches too.
            case_mismatch = Some((format, format.unusual_case(value)?));
        }
        if let Some((format, case)) = case_mismatch {
            let cases: Vec<_> = format.cases.iter().map(|case| case.as_str()).collect();
            return Some(RevocationWarning::Unlike(format!(
                "`{claim_name}` of this issuer is {format} in {} case; you gave one in {} case. Probably no token matches",
                cases.join(" or "),
                case.as_str()
            )));
        }

        let value_format = IdFormat::classify(value);
        let descriptions: Vec<String> = seen.formats.iter().map(IdFormat::to_string).collect();
        Some(RevocationWarning::Unlike(format!(
            "`{claim_name}` of this issuer is {}; you gave {value_format}. Probably no token matches",
            descriptions.join(" or ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ISSUER: &str = "https://issuer.test";
    const UUID: &str = "8eaef023-2b34-4da1-9baa-8bc8c9d6a490";
    const UPPER: &str = "8EAEF023-2B34-4DA1-9BAA-8BC8C9D6A490";
    const AUTH0: &str = "auth0|5f7c8ec7c33c6c004bbafe82";
    const ACCOUNT: &str = "system:serviceaccount:shop:api";

    fn seen(subjects: &[&str]) -> IdFormats {
        let forms = IdFormats::new(false);
        let rules = crate::verify::policy::Rules::danger_any_audience().named_claim("tenant", "/org");
        for subject in subjects {
            let all = json!({"sub": subject, "exp": 1_000, "iat": 10, "org": ["org_2b6fcd92a7d14f"]});
            let all = all.as_object().unwrap();
            let token = super::super::check(&rules, None, 100, all).unwrap();
            forms.record(ISSUER, &token, rules.claim_names(), all);
        }
        forms
    }

    fn id_warning(forms: &IdFormats, subject: &str) -> Option<String> {
        let warning = forms.id_warning(ISSUER, ScopeKind::Subject, None, subject);
        warning.map(|warning| warning.to_string())
    }

    #[test]
    fn an_id_in_an_unknown_format_gets_a_warning() {
        for (tokens, given, says) in [
            (&[UUID][..], "ann@example.com", "is a UUID; you gave an e-mail address"),
            (&[UUID], "ann", "is a UUID; you gave a name"),
            (
                &[AUTH0],
                "5f7c8ec7c33c6c004bbafe82",
                "is `auth0|` and 24 hexadecimal digits; you gave 24 hexadecimal digits",
            ),
            (
                &[AUTH0, "google-oauth2|108312345678901234567"],
                UUID,
                "or `google-oauth2|` and a number of 21 digits; you gave a UUID",
            ),
            (
                &["108312345678901234567"],
                "1083123456789",
                "a number of 21 digits; you gave a number of 13 digits",
            ),
            (&["0012"], "12", "4 digits; you gave a number of 2 digits"),
            (&[UUID], UPPER, "a UUID in lower case; you gave one in upper case"),
            (&[UPPER], UUID, "in upper case; you gave one in lower case"),
            (&[AUTH0], "auth0|5F7C8EC7C33C6C004BBAFE82", "you gave one in upper case"),
            (&["ann@example.com"], "Ben@example.com", "you gave one in mixed case"),
            (
                &["ann", "Ben"],
                "EVE",
                "in lower or mixed case; you gave one in upper case",
            ),
            (&[ACCOUNT], "web", "is `system:` and a name; you gave a name"),
            (&[ACCOUNT], "shop:web", "is `system:` and a name"),
            (&["ann"], "Ann Miller", "is a name; you gave a string with spaces"),
        ] {
            let found = id_warning(&seen(tokens), given).unwrap();
            assert!(found.contains(says), "{given}: {found}");
            assert!(!found.contains(given), "{found}");
            assert!(tokens.iter().all(|token| !found.contains(token)), "{found}");
        }
    }

    #[test]
    fn an_id_in_a_known_format_gets_no_warning() {
        for (tokens, given) in [
            (&[UUID][..], "00000000-2b34-4da1-9baa-8bc8c9d6a490"),
            (&[AUTH0], "auth0|000000000000000000000000"),
            (&["7", "1234"], "10001"),
            (&["ann"], "ben-2"),
            (&["ann"], "HarveyJones"),
            (&["Ann@example.com"], "ben@example.com"),
            (&["ann", "BEN"], "EVE"),
            (&[ACCOUNT], "system:serviceaccount:billing:web"),
            (&["ann@example.com"], "ben@example.org"),
            (&["user_2b6fcd92a7d14f"], "user_9b6fcd92a7d14f"),
            (&["user_2b6fcd92a7d14f"], "user_KbafcdxyaUdiGf"),
            (&["ann"], "annamaria-smith2"),
        ] {
            assert_eq!(id_warning(&seen(tokens), given), None, "{given}");
        }
        // With too many formats, any value is plausible.
        let many: Vec<String> = (b'a'..=b'i')
            .map(|prefix| format!("{}|1", char::from(prefix)))
            .collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        assert_eq!(id_warning(&seen(&many), UUID), None);
    }

    #[test]
    fn a_token_without_a_user_counts_until_it_expires() {
        let forms = seen(&["ann", "", "ben"]);
        assert_eq!(
            [1029, 1030].map(|now| forms.has_tokens_without_user(ISSUER, now)),
            [true, false]
        );
    }

    #[test]
    fn a_format_is_unknown_until_a_token_shows_it() {
        assert!(id_warning(&seen(&[]), "ann").unwrap().starts_with("ID not checked"));
        let forms = seen(&["ann"]);
        let session = forms
            .id_warning(ISSUER, ScopeKind::Session, None, "s1")
            .unwrap()
            .to_string();
        assert_eq!(
            session,
            "the tokens of this issuer have no `sid`. Probably no token matches"
        );
        let tenant = |value| forms.id_warning(ISSUER, ScopeKind::Claim, Some("/org"), value);
        assert_eq!(tenant("org_9b6fcd92a7d14f"), None);
        assert!(matches!(tenant("Acme Ltd"), Some(RevocationWarning::Unlike(_))));
        assert_eq!(forms.id_warning(ISSUER, ScopeKind::Claim, Some("/other"), "x"), None);
    }
}
