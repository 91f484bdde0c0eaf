use proptest::prelude::*;

use super::*;

/// Decodes a value as a service does.
fn decoded(value: &str) -> String {
    percent_encoding::percent_decode_str(value)
        .decode_utf8()
        .unwrap()
        .into_owned()
}

#[test]
fn different_values_never_look_the_same() {
    for (value, written) in [
        ("alice", "alice"),
        ("auth0|5f 7", "auth0|5f 7"),
        ("a%20b", "a%2520b"),
        (" a\r\nX-Admin: 1", "%20a%0D%0AX-Admin: 1"),
        ("jürgen", "j%C3%BCrgen"),
        (" ", "%20"),
        ("  ", "%20%20"),
        ("a ", "a%20"),
        ("\0\t\u{7f}", "%00%09%7F"),
        ("", ""),
    ] {
        assert_eq!(encode(value), written);
    }
}

#[test]
fn a_space_within_a_scope_is_encoded() {
    let written = |scopes: &[&str]| encode_scopes(scopes.iter().copied());
    assert_eq!(written(&["read", "write"]), "read write");
    assert_eq!(written(&["read admin"]), "read%20admin");
    assert_eq!(written(&["", "read", ""]), "read");
    assert_eq!(written(&[]), "");
}

#[test]
fn identity_headers_from_clients_are_removed() {
    let mut headers = HeaderMap::new();
    for name in [
        "x-auth-subject",
        "x_auth_subject",
        "x-auth_email",
        "x.auth.scopes",
        "x~auth-client",
        "x-other",
        "x-auth-subjects",
        "xauth-subject",
    ] {
        headers.append(HeaderName::from_static(name), HeaderValue::from_static("spoofed"));
        headers.append(HeaderName::from_static(name), HeaderValue::from_static("spoofed again"));
    }
    IdentityHeaders::default().strip(&mut headers);
    let mut left: Vec<&str> = headers.keys().map(HeaderName::as_str).collect();
    left.sort_unstable();
    assert_eq!(left, ["x-auth-subjects", "x-other", "xauth-subject"]);
}

#[test]
fn a_configured_name_may_contain_underscores() {
    let names = IdentityHeaders {
        subject: Some(HeaderName::from_static("remote_user")),
        email: None,
        ..IdentityHeaders::default()
    };
    let mut headers = HeaderMap::new();
    for name in ["remote_user", "remote-user", "x-auth-email"] {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static("sent"));
    }
    names.strip(&mut headers);
    let left: Vec<&str> = headers.keys().map(HeaderName::as_str).collect();
    assert_eq!(left, ["x-auth-email"], "a header that is off is not removed");
}

#[test]
fn write_empty_overwrites_all_headers() {
    let mut headers = HeaderMap::new();
    headers.insert("x-auth-subject", HeaderValue::from_static("spoofed"));
    IdentityHeaders::default().write_empty(&mut headers);
    assert_eq!(headers.len(), 7);
    assert!(headers.values().all(HeaderValue::is_empty));
}

proptest! {
    #[test]
    fn every_value_can_be_decoded(value in any::<String>()) {
        let written = encode(&value);
        prop_assert!(HeaderValue::from_str(&written).unwrap().to_str().is_ok(), "visible ASCII only");
        prop_assert_eq!(written.trim(), &written, "no spaces at the ends");
        prop_assert!(written.len() <= value.len() * 3);
        prop_assert_eq!(decoded(&written), value);
    }

    #[test]
    fn every_list_of_scopes_can_be_decoded(scopes in proptest::collection::vec("[ -~\\PC]{1,8}", 0..5)) {
        let written = encode_scopes(scopes.iter().map(String::as_str));
        prop_assert!(HeaderValue::from_str(&written).unwrap().to_str().is_ok(), "visible ASCII only");
        let back: Vec<String> = written.split(' ').filter(|scope| !scope.is_empty()).map(decoded).collect();
        prop_assert_eq!(back, scopes);
    }
}
