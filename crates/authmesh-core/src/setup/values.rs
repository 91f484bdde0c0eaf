//! Parses the values of settings. An error continues a sentence that begins with the name of the setting.

use std::net::SocketAddr;
use std::time::Duration;

use super::units::{self, format_duration};
use crate::base::text;
use crate::cluster::node::WhenBlind;

pub(super) const MAX_PASSWORD_BYTES: usize = 4096;

/// Minimum and maximum of the duration in a `when_blind` value such as "serve 5m".
pub const BLIND_SERVE_LIMITS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(168 * 3600));

pub fn parse_duration_within(text: &str, min: Duration, max: Duration) -> Result<Duration, String> {
    match units::parse_duration(text)? {
        value if value < min => Err(format!("is less than the minimum, {}", format_duration(min))),
        value if value > max => Err(format!("is more than the maximum, {}", format_duration(max))),
        value => Ok(value),
    }
}

/// Also accepts `:8400` for all IPv4 interfaces, and `localhost:8400`.
pub fn parse_address(text: &str, allow_off: bool) -> Result<Option<SocketAddr>, String> {
    if allow_off && (text.is_empty() || text == "off") {
        return Ok(None);
    }
    let with_ip = match text.split_once(':') {
        Some(("", port)) => format!("0.0.0.0:{port}"),
        Some((host, port)) if host.eq_ignore_ascii_case("localhost") => format!("127.0.0.1:{port}"),
        _ => text.to_owned(),
    };
    if let Ok(address) = with_ip.parse() {
        return Ok(Some(address));
    }
    Err(if text.is_empty() {
        "is empty: use an address with a port, as in \"127.0.0.1:8400\"".into()
    } else if text.contains("://") {
        "is a URL: use only an address with a port, as in \"127.0.0.1:8400\"".into()
    } else if text.parse::<std::net::IpAddr>().is_ok() {
        "has no port: add one, as in \"127.0.0.1:8400\" or \"[::1]:8400\"".into()
    } else {
        "is not an IP address with a port, as in \"127.0.0.1:8400\" or \"[::1]:8400\" (the only \
         supported host name is \"localhost\")"
            .to_owned()
    })
}

pub fn parse_when_blind(text: &str) -> Result<WhenBlind, String> {
    match text {
        "deny" => return Ok(WhenBlind::Deny),
        "serve" => return Ok(WhenBlind::Serve { at_most: Duration::MAX }),
        _ => {}
    }
    match text.strip_prefix("serve ") {
        Some(limit) => parse_duration_within(limit, BLIND_SERVE_LIMITS.0, BLIND_SERVE_LIMITS.1)
            .map(|at_most| WhenBlind::Serve { at_most })
            .map_err(|error| format!("has a duration after \"serve\" that {error}")),
        None => Err("is neither \"deny\" nor \"serve\", alone or with a duration, such as \"serve 5m\"".into()),
    }
}

pub fn check_length(text: &str, max: usize) -> Result<(), String> {
    if text.is_empty() {
        return Err("is empty".into());
    }
    if text.len() > max {
        return Err(format!("is longer than {max} bytes"));
    }
    Ok(())
}

pub fn cluster_name(text: &str) -> Result<(), String> {
    check_length(text, 64)?;
    if text
        .bytes()
        .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
    {
        return Ok(());
    }
    Err("may have only lower-case letters, digits and \"-\"".into())
}

pub fn node_name(text: &str) -> Result<(), String> {
    check_length(text, 64)?;
    if text.bytes().all(is_node_name_byte) {
        return Ok(());
    }
    Err("may have only letters, digits, \".\", \"_\" and \"-\"".into())
}

pub(super) fn is_node_name_byte(b: u8) -> bool {
    b.is_ascii_alphanumeric() || b".-_".contains(&b)
}

pub const PLACEHOLDER_ERROR: &str = "is a placeholder that was never filled in";

/// A Redis or database password is any single line.
pub fn parse_password(text: &str) -> Result<&str, String> {
    if text::is_placeholder(text) {
        return Err(PLACEHOLDER_ERROR.into());
    }
    if text.len() > MAX_PASSWORD_BYTES {
        return Err(format!("is longer than {MAX_PASSWORD_BYTES} bytes"));
    }
    match text::line(text) {
        None if text.trim().is_empty() => Err("is empty: it must contain the password".into()),
        Some(password) if !password.contains(char::is_control) => Ok(password),
        _ => Err("has more than one line: it must contain only the password".into()),
    }
}
