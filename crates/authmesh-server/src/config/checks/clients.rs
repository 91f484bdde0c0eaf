//! Checks `server.clients`, the clients that may introspect tokens.

use super::routes;
use crate::config::base::problem::Diagnostics;
use crate::config::engine::value_map::ValueMap;
use crate::config::settings::fields::Client;

pub(crate) fn check(settings: &ValueMap, problems: &mut Diagnostics) {
    const CLIENTS: &str = "server.clients";
    let clients = settings.list(CLIENTS);
    if clients.is_empty() {
        return;
    }
    let Some(audiences) = routes::audiences(settings) else {
        return;
    };
    for (number, client) in clients.iter().enumerate() {
        if !audiences.contains(&Client::parse(client).audience) {
            let message = "has an audience that no issuer has in issuers[].audience, so every token would be inactive \
                           for this client: write NAME=AUDIENCE with one of those audiences, or also add it there.";
            problems.push(settings.location(CLIENTS), format!("{CLIENTS}[{number}]"), message);
        }
    }
}
