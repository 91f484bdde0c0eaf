//! Environment variables that are not settings.

/// `AUTHMESH_` variables that select the file, or configure the CLI, logging, or services that use the packages.
pub const NON_SETTING_VARIABLES: [&str; 7] = [
    "AUTHMESH_CONFIG",
    "AUTHMESH_URL",
    "AUTHMESH_ADMIN_URL",
    "AUTHMESH_CA_FILE",
    "AUTHMESH_LOG",
    "AUTHMESH_CLIENT",
    "AUTHMESH_SECRET",
];

/// All variables of this process.
///
/// Unlike `std::env::vars`, it does not panic if a variable is not Unicode. Invalid bytes become U+FFFD, which the
/// rules for credentials and names reject.
pub fn process_environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().map(|(name, value)| {
        (
            name.to_string_lossy().into_owned(),
            value.to_string_lossy().into_owned(),
        )
    })
}

/// Whether Kubernetes set this variable. Every container gets variables for each Service in its namespace, so a Service
/// whose name begins with `authmesh` leads to variables with our prefix (`pkg/kubelet/envvars/envvars.go`).
///
/// The name of the Service is arbitrary, so only the end of the variable name counts.
pub fn is_kubernetes_service_variable(name: &str, value: &str) -> bool {
    const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];
    if name.ends_with("_SERVICE_HOST") || name.ends_with("_SERVICE_PORT") || name.contains("_SERVICE_PORT_") {
        return true;
    }
    // AUTHMESH_PORT=tcp://10.0.0.9:8400. A plain number is an attempt to set the port of a node.
    if name.ends_with("_PORT") && PROTOCOLS.iter().any(|protocol| has_scheme(value, protocol)) {
        return true;
    }
    // AUTHMESH_PORT_8400_TCP, and the same with _PROTO, _PORT, _ADDR.
    let parts = ["_PROTO", "_PORT", "_ADDR"];
    let port = parts.iter().find_map(|part| name.strip_suffix(part)).unwrap_or(name);
    let mut words = port.rsplit('_');
    words.next().is_some_and(|word| PROTOCOLS.contains(&word))
        && words
            .next()
            .is_some_and(|word| !word.is_empty() && word.bytes().all(|b| b.is_ascii_digit()))
        && words.next() == Some("PORT")
}

fn has_scheme(value: &str, protocol: &str) -> bool {
    let scheme = value.split_once("://").map(|(scheme, _)| scheme);
    scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(protocol))
}
