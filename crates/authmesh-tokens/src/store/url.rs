//! Parses PostgreSQL URLs as libpq does, with one or several hosts.

use percent_encoding::percent_decode_str;

use std::fmt;
use std::net::IpAddr;

/// Parameters that are passed to the driver (sqlx) unchanged.
const PASSED_THROUGH: [&str; 11] = [
    "application_name",
    "dbname",
    "options",
    "password",
    "ssl-ca",
    "ssl-cert",
    "ssl-key",
    "ssl-mode",
    "ssl-root-cert",
    "statement-cache-capacity",
    "user",
];
/// Parameters that are passed on too, and whose value is a file path.
const FILE_PARAMETERS: [&str; 3] = ["sslcert", "sslkey", "sslrootcert"];

/// A URL such as `postgres://user@a.example.com:5432,b.example.com/db?sslmode=verify-full`. `Debug` shows no password.
#[derive(Clone, Default)]
pub struct PostgresUrl {
    /// The part before `@`, still percent-encoded. It may include a password.
    user_info: String,
    hosts: Vec<Host>,
    /// A slash and the name of the database, or empty.
    database: String,
    /// The raw `key=value` pairs for the driver.
    parameters: Vec<String>,
    /// Certificate and key files, as pairs of parameter name and path.
    files: Vec<(String, String)>,
    ignored: Vec<String>,
    /// Whether `sslmode` is `verify-full`.
    verifies_host: bool,
}

/// One host of the URL. `address` is libpq's `hostaddr`. An empty string selects the driver's default.
#[derive(Clone, Default)]
struct Host {
    name: String,
    port: String,
    address: String,
}

impl fmt::Debug for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresUrl").finish_non_exhaustive()
    }
}

impl PostgresUrl {
    /// Returns `None` if the scheme is not PostgreSQL's. The driver validates the other parts later.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let schemes = ["postgres://", "postgresql://"];
        let rest = schemes.iter().find_map(|scheme| text.strip_prefix(scheme))?;
        let rest = rest.split('#').next().unwrap_or_default();
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (user, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let mut url = Self {
            user_info: user.to_owned(),
            hosts: hosts.split(',').map(Host::parse).collect(),
            database: database.to_owned(),
            ..Self::default()
        };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            url.add_parameter(pair, &decode(key), &decode(value));
        }
        Some(url)
    }

    /// `pair` is the raw `key=value` string. `key` and `value` are its decoded parts.
    fn add_parameter(&mut self, pair: &str, key: &str, value: &str) {
        match key {
            "host" => {
                // The parameter replaces the hosts before the path.
                self.hosts.truncate(value.split(',').count());
                // A host may be the directory of a Unix socket, whose slashes must be encoded in a URL.
                self.set_per_host(value, |host, name| host.name = name.replace('/', "%2F"));
            }
            "hostaddr" => self.set_per_host(value, |host, address| host.address = address),
            "port" => self.set_per_host(value, |host, port| host.port = port),
            // These values allow the primary, which is always used: a replica may show a revoked token as valid.
            "target_session_attrs" if matches!(value, "any" | "primary" | "read-write") => {}
            // Not passed on, because the driver always trusts the public certificate authorities.
            "sslrootcert" if value == "system" => {}
            "sslmode" | "ssl-mode" => {
                self.verifies_host = value == "verify-full";
                self.parameters.push(pair.to_owned());
            }
            _ if FILE_PARAMETERS.contains(&key) => {
                self.files.push((key.to_owned(), value.to_owned()));
                self.parameters.push(pair.to_owned());
            }
            _ if PASSED_THROUGH.contains(&key) || key.starts_with("options[") => self.parameters.push(pair.to_owned()),
            _ => self.ignored.push(key.to_owned()),
        }
    }

    /// Applies a comma-separated list that has one value per host, or one value for all hosts.
    fn set_per_host(&mut self, list: &str, set: impl Fn(&mut Host, String)) {
        let values: Vec<&str> = list.split(',').collect();
        if values.len() > 1 {
            self.hosts.resize(values.len(), Host::default());
        }
        for (host, value) in self.hosts.iter_mut().zip(values.iter().cycle()) {
            set(host, (*value).to_owned());
        }
    }

    /// The names of the unsupported parameters, which have no effect.
    #[must_use]
    pub fn ignored(&self) -> &[String] {
        &self.ignored
    }

    /// Whether no one on the network can impersonate the database. `sslmode=verify-ca` is not enough: it skips the
    /// host name check, so the driver would accept any certificate from a public authority.
    #[must_use]
    pub fn is_safe(&self) -> bool {
        self.verifies_host || self.hosts.iter().all(Host::is_local)
    }

    #[cfg(feature = "sql")]
    pub(crate) fn files(&self) -> &[(String, String)] {
        &self.files
    }

    #[cfg(feature = "sql")]
    pub(crate) fn host_count(&self) -> usize {
        self.hosts.len()
    }

    /// The URL of one host, for the driver.
    #[cfg(feature = "sql")]
    pub(crate) fn host_url(&self, index: usize) -> String {
        let Host { name, port, address } = self.hosts.get(index).cloned().unwrap_or_default();
        let mut parameters = self.parameters.clone();
        prepend_parameter(&mut parameters, "hostaddr", &address);

        let mut authority = String::new();
        if name.is_empty() {
            // The driver rejects a user or a port before the path if there is no host, so pass them as parameters.
            let (user, password) = self.user_info.split_once(':').unwrap_or((&self.user_info, ""));
            prepend_parameter(&mut parameters, "port", &port);
            prepend_parameter(&mut parameters, "password", password);
            prepend_parameter(&mut parameters, "user", user);
        } else {
            if !self.user_info.is_empty() {
                authority = format!("{}@", self.user_info);
            }
            authority += &bracket_ipv6(&name);
            if !port.is_empty() {
                authority = format!("{authority}:{port}");
            }
        }

        format!("postgres://{authority}{}?{}", self.database, parameters.join("&"))
    }
}

impl Host {
    fn parse(text: &str) -> Self {
        // The colons within brackets belong to an IPv6 address.
        let end = text.rfind(']').map_or(0, |end| end + 1);
        let (name, port) = match text.get(end..).and_then(|rest| rest.find(':')) {
            Some(colon) => (&text[..end + colon], &text[end + colon + 1..]),
            None => (text, ""),
        };
        Self {
            name: name.to_owned(),
            port: port.to_owned(),
            address: String::new(),
        }
    }

    fn is_local(&self) -> bool {
        let host = if self.address.is_empty() {
            &self.name
        } else {
            &self.address
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_socket = host.is_empty() || host.starts_with("%2F") || host.starts_with("%2f");
        is_socket || host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

#[cfg(feature = "sql")]
fn bracket_ipv6(name: &str) -> String {
    if name.contains(':') && !name.starts_with('[') {
        format!("[{name}]")
    } else {
        name.to_owned()
    }
}

/// Skips an empty value.
#[cfg(feature = "sql")]
fn prepend_parameter(parameters: &mut Vec<String>, key: &str, value: &str) {
    if !value.is_empty() {
        parameters.insert(0, format!("{key}={}", value.replace('+', "%2B")));
    }
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> PostgresUrl {
        PostgresUrl::parse(text).unwrap_or_else(|| panic!("{text}"))
    }

    #[cfg(feature = "sql")]
    #[test]
    fn each_host_has_a_url_of_its_own() {
        for (text, urls) in [
            ("postgres://u:p%40@h/db", &["postgres://u:p%40@h/db?"][..]),
            (
                "postgresql://u@a:1,b/db?sslmode=require",
                &[
                    "postgres://u@a:1/db?sslmode=require",
                    "postgres://u@b/db?sslmode=require",
                ],
            ),
            (
                "postgres://[::1]:7,[fe80::2]/db",
                &["postgres://[::1]:7/db?", "postgres://[fe80::2]/db?"],
            ),
            (
                "postgres:///db?host=a,b&port=5433",
                &["postgres://a:5433/db?", "postgres://b:5433/db?"],
            ),
            ("postgres://u@/db?host=/run/pg", &["postgres://u@%2Frun%2Fpg/db?"]),
            ("postgres://u:p+@/db", &["postgres:///db?user=u&password=p%2B"]),
            (
                "postgres:///?hostaddr=10.0.0.1,::1&host=a%2Cb&port=1,2",
                &["postgres://a:1/?hostaddr=10.0.0.1", "postgres://b:2/?hostaddr=::1"],
            ),
        ] {
            let url = read(text);
            let found: Vec<_> = (0..url.host_count()).map(|host| url.host_url(host)).collect();
            assert_eq!(found, urls, "{text}");
        }
        assert!(PostgresUrl::parse("sqlite:///db").is_none());
    }

    #[test]
    fn only_parameters_without_an_effect_are_ignored() {
        let ignored = |query: &str| read(&format!("postgres://h/db?{query}")).ignored().join(" ");
        assert_eq!(
            ignored("target_session_attrs=read-write&sslmode=require&options[a]=b&user=u"),
            ""
        );
        assert_eq!(
            ignored("connect_timeout=5&target_session_attrs=standby"),
            "connect_timeout target_session_attrs"
        );
        #[cfg(feature = "sql")]
        assert!(
            !read("postgres://h/db?sslrootcert=system")
                .host_url(0)
                .contains("system")
        );
    }

    #[test]
    fn only_a_checked_name_or_this_machine_is_safe() {
        for safe in [
            "h/db?sslmode=verify-full",
            "a,b/db?sslmode=require&sslmode=verify-full",
            "localhost:1,[::1],127.0.0.9/db",
            "u@%2Frun%2Fpg/db",
            "/db",
            "/db?host=/run/pg",
        ] {
            assert!(read(&format!("postgres://{safe}")).is_safe(), "{safe}");
        }
        for unsafe_ in [
            "h/db",
            "h/db?sslmode=verify-ca",
            "h/db?sslmode=verify-full&sslmode=verify-ca",
            "h/db?application_name=sslmode=verify-full",
            "localhost,h/db",
            "localhost/db?host=h",
            "localhost/db?hostaddr=10.0.0.1",
        ] {
            assert!(!read(&format!("postgres://{unsafe_}")).is_safe(), "{unsafe_}");
        }
    }
}
