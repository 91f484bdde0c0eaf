//! Forged identity headers in all spellings that a server may take for the genuine ones.

use crate::client::UpstreamRequest;

/// The identity headers that a node with the basic test configuration sets. The last one has a custom name.
pub const IDENTITY: [&str; 10] = [
    "X-Auth-Subject",
    "X-Auth-Issuer",
    "X-Auth-Client",
    "X-Auth-Scopes",
    "X-Auth-Session",
    "X-Auth-Email",
    "X-Auth-Expires",
    "X-Auth-Roles",
    "X-Auth-Tenant",
    "X-Auth-Request-User",
];

/// HAProxy and Envoy refuse requests with more than 100 headers.
const MAX_HEADERS_PER_REQUEST: usize = 80;

/// Returns header lines, grouped into several requests, that together have each of `names` in all spellings. CGI and
/// its successors treat `_` as `-`, and PHP does the same with `.`.
pub fn forged(names: &[&str]) -> Vec<Vec<String>> {
    let all: Vec<String> = names.iter().flat_map(|name| spellings(name)).collect();
    let lines = all
        .chunks(MAX_HEADERS_PER_REQUEST)
        .map(|chunk| chunk.iter().map(|name| format!("{name}: forged")).collect());
    lines.collect()
}

/// Every spelling of a header's name that some server treats as that header.
pub fn spellings(name: &str) -> Vec<String> {
    let mut all = vec![String::new()];
    for part in name.split('-') {
        let separators: &[&str] = if all[0].is_empty() { &[""] } else { &["-", "_", "."] };
        let longer = all.iter().flat_map(|prefix| {
            separators
                .iter()
                .map(move |separator| format!("{prefix}{separator}{part}"))
        });
        all = longer.collect();
    }
    let cases = [str::to_owned, str::to_ascii_lowercase, str::to_ascii_uppercase];
    all.iter().flat_map(|name| cases.map(|case| case(name))).collect()
}

impl UpstreamRequest {
    /// Returns the headers that a server could take for identity headers and that are not genuine.
    pub fn forged(&self) -> Vec<&(String, String)> {
        let looks_like_identity = |name: &str| name.replace(['_', '.'], "-").starts_with("x-auth-");
        let forged = |(name, value): &&(String, String)| {
            looks_like_identity(name)
                && (value.contains("forged") || !name.starts_with("x-auth-") || name.contains(['_', '.']))
        };
        self.headers.iter().filter(forged).collect()
    }
}
