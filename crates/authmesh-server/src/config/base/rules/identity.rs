//! Rules for the settings that name claims and clients.

use authmesh_core::ClaimNames;
use authmesh_tower::policy::RoutePolicy;

use super::{ValidationResult, check_length, header_name, printable};

const MAX_CLIENT_NAME_BYTES: usize = 64;

/// Splits an entry of `server.claim_headers` into claim and header. `roles` is short for `roles=X-Auth-Roles`.
pub(crate) fn parse_claim_header(text: &str) -> (&str, String) {
    if let Some((claim, header)) = text.split_once('=') {
        return (claim, header.to_owned());
    }
    let words = text.split(['-', '_']).map(|word| {
        let (first, rest) = word.split_at_checked(1).unwrap_or_default();
        format!("-{}{rest}", first.to_ascii_uppercase())
    });
    (text, format!("X-Auth{}", words.collect::<String>()))
}

pub(crate) fn claim_header(text: &str) -> ValidationResult {
    let (claim, header) = parse_claim_header(text);
    if !ClaimNames::is_name(claim) {
        return Err(
            "is not the name of a claim: write it as in issuers[].claims, such as \"roles\", or with a header, such \
                    as \"roles=X-Auth-Request-Groups\""
                .into(),
        );
    }
    check_length(&header, 128)?;
    header_name(&header)
}

/// A claim with a value, such as "tenant=acme".
pub(crate) fn required_claim(text: &str) -> ValidationResult {
    check_length(text, 1024)?;
    printable(text)?;
    let policy = RoutePolicy::authenticated().claims([text]).build();
    // The SDK's error message is dropped, because it contains the value.
    policy.map(drop).map_err(|_| {
        "is not a claim with a value: write the name as in issuers[].claims, as in \"tenant=acme\"".to_owned()
    })
}

/// A client ID. It is limited to characters that all HTTP clients encode the same way.
pub(crate) fn client_name(text: &str) -> ValidationResult {
    let is_plain = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    match text.len() {
        1..=MAX_CLIENT_NAME_BYTES if is_plain => Ok(()),
        _ => Err("is not the name of a client: use 1 to 64 letters, digits, \"-\", \"_\" and \".\"".into()),
    }
}

/// An entry of `server.clients`: `NAME` or `NAME=AUDIENCE`.
pub(crate) fn client(text: &str) -> ValidationResult {
    check_length(text, MAX_CLIENT_NAME_BYTES + 1 + 1024)?;
    printable(text)?;
    let (id, audience) = text.split_once('=').unwrap_or((text, text));
    if client_name(id).is_ok() && !audience.is_empty() {
        return Ok(());
    }
    Err(
        "is not a client: write it as in \"billing\" or \"billing=https://app.example.com\", with a name of 1 to 64 \
         letters, digits, \"-\", \"_\" and \".\""
            .into(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::assert_rule;

    #[test]
    fn clients_have_a_name_and_perhaps_an_audience() {
        assert_rule(
            client,
            &["billing", "a.B-9_", "billing=https://app.example.com/?a=b"],
            &[
                ("", "is empty"),
                ("a b", "not a client"),
                ("=x", "not a client"),
                ("billing=", "not a client"),
                ("billing:x", "not a client"),
                (&"x".repeat(65), "1 to 64"),
                ("billing=a ", "space"),
            ],
        );
    }
}
