//! Encodes `application/x-www-form-urlencoded` by RFC 6749 appendix B and the URL standard.

use zeroize::Zeroizing;

/// Encodes one name or value.
pub(crate) fn encode(text: &str) -> Zeroizing<String> {
    // Reserve the maximum length, because a growing buffer would leave copies of the secret in memory.
    let mut out = Zeroizing::new(String::with_capacity(text.len() * 3 + 1));
    out.extend(form_urlencoded::byte_serialize(text.as_bytes()));
    out
}

pub(crate) fn body(fields: &[(&str, &str)]) -> Zeroizing<String> {
    let max_lengths = fields.iter().map(|(name, value)| (name.len() + value.len()) * 3 + 2);
    let mut out = Zeroizing::new(String::with_capacity(max_lengths.sum()));
    form_urlencoded::Serializer::new(&mut *out).extend_pairs(fields);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_rfc_6749_is_reproduced() {
        assert_eq!(&**encode(" %&+\u{a3}\u{20ac}"), "+%25%26%2B%C2%A3%E2%82%AC");
        assert_eq!(&**body(&[("a", "b&c=d"), ("e", "*-._")]), "a=b%26c%3Dd&e=*-._");
        assert_eq!(&**body(&[]), "");
    }
}
