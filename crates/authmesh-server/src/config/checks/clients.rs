//! Checks the services that call a node: `server.clients` and `server.followers`.

use super::routes;
use crate::config::base::problem::Diagnostics;
use crate::config::engine::value_map::ValueMap;
use crate::config::settings::fields::Client;

const CLIENTS: &str = "server.clients";
const FOLLOWERS: &str = "server.followers";
const MAY_SIGN_OUT: &str = "server.followers_may_sign_out";

pub(crate) fn check(settings: &ValueMap, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    let followers = settings.list(FOLLOWERS);
    let may_sign_out = settings.list(MAY_SIGN_OUT);

    for (number, name) in may_sign_out.iter().enumerate() {
        if !settings.is_invalid(FOLLOWERS) && !followers.iter().any(|entry| Client::parse(entry).name == *name) {
            let message = "is not a name in server.followers: add the service there.";
            problems.report_item(settings, MAY_SIGN_OUT, number, message);
        }
    }

    let Some(audiences) = routes::audiences(settings) else {
        return;
    };
    for (number, client) in settings.list(CLIENTS).iter().enumerate() {
        if !audiences.contains(&Client::parse(client).audience) {
            let message = "has an audience that no issuer has in issuers[].audience, so every token would be inactive \
                           for this client: write NAME=AUDIENCE with one of those audiences, or also add it there.";
            problems.report_item(settings, CLIENTS, number, message);
        }
    }

    for (number, entry) in followers.iter().enumerate() {
        let follower = Client::parse(entry);
        if audiences.contains(&follower.audience) {
            continue;
        }
        // A follower that only reads the stream has a name, but needs no audience.
        if entry.contains('=') || may_sign_out.contains(&follower.name) {
            let message = "has an audience that no issuer has in issuers[].audience, so this follower could neither \
                           verify a token nor sign a user out: write NAME=AUDIENCE with one of those audiences, or \
                           also add it there.";
            problems.report_item(settings, FOLLOWERS, number, message);
        } else if !followers
            .iter()
            .any(|other| other != entry && Client::parse(other).name == follower.name)
        {
            let message = "is not an audience in issuers[].audience, so the node verifies no token for this follower: \
                           write NAME=AUDIENCE with one of those audiences. Only a service that verifies tokens itself \
                           works without one.";
            warnings.report_item(settings, FOLLOWERS, number, message);
        }
    }
}
