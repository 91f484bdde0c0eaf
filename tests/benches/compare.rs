//! Compares authmesh with similar crates, with a program in `tests/benches/rivals`.
//!
//! ```text
//! cargo bench -p authmesh-benches --bench rivals -- [--json FILE] [--quick] [--part PART]
//! ```
//!
//! The parts are `hits`, `generic`, `redis`, `mixed`, `refresh`, `web`, `nginx` and `envoy`.
//! The parts `nginx` and `envoy` need the server. `AUTHMESH_BIN` names it; without it, the benchmark builds one.

use std::process::ExitCode;

use authmesh_benches as builds;

fn main() -> ExitCode {
    let part = std::env::args().skip_while(|argument| argument != "--part").nth(1);
    let needs_server = part.is_none_or(|part| part == "nginx" || part == "envoy");
    let mut environment = Vec::new();
    if needs_server && std::env::var_os("AUTHMESH_BIN").is_none() {
        let Some(server) = builds::build_server() else {
            eprintln!("rivals: could not build the server (see above)");
            return ExitCode::FAILURE;
        };
        environment.push(("AUTHMESH_BIN", server));
    }
    builds::run("authmesh-rivals", &environment)
}
