//! The admin API's endpoint table. Roles, timeouts, the OpenAPI document and the manual are derived from it.
//!
//! A row is `METHOD "path" as operationId, role, handler`. `extra` adds to the request timeout, and `problems` lists
//! the handler's errors (RFC 9457).

use std::sync::LazyLock;

use authmesh_core::internal::sign_out::PROVIDER_TIMEOUT;

use super::auth::sessions;
use super::revocations::{self, bulk, list};
use super::{AdminState, cache, forward_auth, keys, members, observations, reports, verdicts, warm};
use crate::config::Role::{self, Admin, Read};
use crate::serve::api::rest::endpoint::{Endpoint, Permission, endpoints};
use crate::serve::api::rest::handler_types::OpenApiJson;
use crate::serve::api::rest::openapi::{self, ApiInfo, META, Tag};
use crate::serve::api::rest::problem::*;
use crate::serve::api::revocation_request::MAX_DEADLINE;
use crate::serve::api::tokens;

const API_INFO: ApiInfo = ApiInfo {
    title: "authmesh admin API",
    summary: "Revokes tokens, and inspects and controls one node of an authmesh cluster.",
    description: "Send an admin credential of the node as a bearer token. Only the endpoints that sign a browser in \
        and out do not require one. Responses must not be cached.",
    credential: ("admin", "The node's admin token, or an operator's credential."),
    problems: &[ADMIN_CREDENTIAL, ROLE, TIMED_OUT],
    describe_permission: |permission| {
        let role = match permission.role? {
            Role::Read => "read",
            Role::Revoke => "revoke",
            Role::Admin => "admin",
        };
        Some(format!("Role: `{role}`."))
    },
    // Schemas that get another name in this document.
    renamed: &[
        ("Record", "TokenRecord"),
        ("Issued", "IssuedToken"),
        ("Access", "AccessToken"),
        ("Ended", "EndedTokens"),
    ],
};

pub(crate) static DOCUMENT: LazyLock<String> = LazyLock::new(|| openapi::document(&API_INFO, &endpoints()));

async fn openapi() -> OpenApiJson {
    OpenApiJson(&DOCUMENT)
}

pub(super) fn endpoints() -> Vec<Endpoint<AdminState>> {
    let token_endpoints = tokens::for_operators()
        .into_iter()
        .map(|endpoint| endpoint.problems(&[TOKENS_OFF]));
    let groups = [
        revocation_endpoints(),
        node_endpoints(),
        member_endpoints(),
        cache_endpoints(),
        key_endpoints(),
        session_endpoints(),
        token_endpoints.collect(),
        meta_endpoints(),
    ];
    groups.into_iter().flatten().collect()
}

const REVOCATIONS: Tag = Tag {
    name: "revocations",
    description: "Revoke tokens on every node, and look revocations up.",
};

fn revocation_endpoints() -> Vec<Endpoint<AdminState>> {
    endpoints! {
        REVOCATIONS:

        /// Revoke tokens
        ///
        /// Revokes one target, or a batch of targets, on every node. To send a batch, use a JSON array of up to 1,000
        /// revocations. A batch succeeds or fails as a whole. The revocation is in effect on this node before the
        /// response is sent.
        POST "/v1/revocations" as revoke, Role::Revoke, revocations::revoke, extra MAX_DEADLINE + PROVIDER_TIMEOUT,
            problems TARGET_PROBLEMS, problems REVOKE_PROBLEMS;

        /// Revoke a long list of targets
        ///
        /// Revokes up to 1,000 targets, throttled so that single revocations are not delayed. The node commits
        /// revocations in order for about 8 seconds, and returns how many it committed, with a receipt for each. Send
        /// the remaining revocations in another request. A request is not atomic, and is safe to repeat. `wait_for` and
        /// `deadline_seconds` are not allowed.
        POST "/v1/revocations/bulk" as revokeBulk, Role::Revoke, bulk::revoke, extra MAX_DEADLINE + PROVIDER_TIMEOUT,
            problems TARGET_PROBLEMS, problems REVOKE_PROBLEMS;

        /// List the revocations
        ///
        /// Lists this node's revocations, paginated and in a stable order.
        GET "/v1/marks" as marks, Read, list::list;

        /// List the revocations of a target
        ///
        /// Lists the revocations that affect a target, including revocations of the target's whole issuer.
        POST "/v1/marks/explain" as explainMarks, Read, list::explain, problems TARGET_PROBLEMS;
    }
}

const NODE: Tag = Tag {
    name: "node",
    description: "Inspect the node that receives the request.",
};

fn node_endpoints() -> Vec<Endpoint<AdminState>> {
    endpoints! {
        NODE:

        /// Get the counters
        ///
        /// Returns the node's counters since it started, and the sizes of its caches.
        GET "/v1/stats" as stats, Read, reports::stats;

        /// Get the health
        ///
        /// Returns the node's health: whether it is coherent, and the state of Redis, gossip, the issuers and the files
        /// that it reloads.
        GET "/v1/health" as health, Read, reports::health;

        /// List the causes of cache misses
        ///
        /// Returns the clients, issuers and user agents that caused cache misses in the last hour, with
        /// recommendations.
        GET "/v1/misses" as misses, Read, reports::misses;

        /// Get the counters of the last hour
        ///
        /// Returns this node's counters and cache sizes for the last hour, sampled every 10 s.
        GET "/v1/history", Read, reports::history;

        /// List recent audit events
        ///
        /// Returns the 1,000 most recent audit events and rejected requests of this process.
        GET "/v1/trail", Read, reports::trail;

        /// List the routes
        ///
        /// Lists the routes that this node has loaded, in the order in which they are matched.
        GET "/v1/routes", Read, forward_auth::routes;

        /// List the followers
        ///
        /// Lists the followers whose revocation streams are open on this node, and what each service has reported to
        /// it.
        GET "/v1/followers", Read, forward_auth::followers;

        /// Check the node's consistency
        ///
        /// Checks that this node's verdicts are consistent with its revocations, the L2 cache, Redis and the other
        /// members. The check is read-only. It takes a few seconds if it finds differences.
        POST "/v1/observations" as observe, Read, observations::observe, extra observations::EXTRA_TIMEOUT,
            problems [BUSY, SHUTTING_DOWN];
    }
}

const MEMBERS: Tag = Tag {
    name: "members",
    description: "List and remove the members of the cluster.",
};

fn member_endpoints() -> Vec<Endpoint<AdminState>> {
    endpoints! {
        MEMBERS:

        /// List the members
        ///
        /// Lists the members of the cluster that are registered in Redis or known through gossip.
        GET "/v1/members" as members, Read, members::list, problems [STORE_UNAVAILABLE];

        /// Remove a crashed member
        ///
        /// Permanently removes a crashed member from the cluster. If the member is still running, it becomes blind and
        /// must be restarted.
        DELETE "/v1/members/{incarnation}" as forget_member, Admin, members::forget,
            problems [MEMBER_NOT_FOUND, MEMBER_LIVE, STORE_UNAVAILABLE];
    }
}

const CACHE: Tag = Tag {
    name: "cache",
    description: "Inspect, fill and evict the caches.",
};

fn cache_endpoints() -> Vec<Endpoint<AdminState>> {
    endpoints! {
        CACHE:

        /// Explain a token
        ///
        /// Explains whether this node would accept a token, and why.
        POST "/v1/explain" as explain, Read, verdicts::explain;

        /// Warm the cache
        ///
        /// Warms the cache by verifying tokens in advance. The response contains only counts, never tokens.
        POST "/v1/warm" as warm, Admin, warm::warm, extra warm::EXTRA_TIMEOUT;

        /// Evict a verdict
        ///
        /// Evicts a token's verdict from the cache on every node. The token remains valid.
        POST "/v1/invalidations" as invalidate, Role::Revoke, verdicts::invalidate, problems [BUSY, SHUTTING_DOWN];

        /// Evict all verdicts
        ///
        /// Evicts all verdicts from the cache on every node. Revocations remain in effect.
        POST "/v1/clear" as clear, Admin, cache::clear, problems [BUSY, SHUTTING_DOWN];

        /// Remove expired entries
        ///
        /// Removes expired verdicts and cache entries from this node's L1 cache.
        POST "/v1/cleanup", Admin, cache::cleanup;

        /// Limit the age of verdicts
        ///
        /// Temporarily limits the age of the verdicts that this node and all followers use, for debugging.
        POST "/v1/cache/limit", Admin, cache::limit, problems [BUSY, SHUTTING_DOWN];

        /// Remove the limit on the age of verdicts
        ///
        /// Removes the temporary limit of this node and of all followers.
        DELETE "/v1/cache/limit", Admin, cache::remove_limit, problems [BUSY, SHUTTING_DOWN];

        /// List the namespaces of cached data
        ///
        /// Returns the counters of your own cached data by namespace, summed over the running nodes. Nodes share them
        /// through Redis every 10 s. Without Redis, only this node counts.
        GET "/v1/namespaces", Read, reports::namespaces;
    }
}

const KEYS: Tag = Tag {
    name: "keys",
    description: "Read and refresh the signing keys of the issuers.",
};

fn key_endpoints() -> Vec<Endpoint<AdminState>> {
    endpoints! {
        KEYS:

        /// Get an issuer's signing keys
        ///
        /// Returns an issuer's signing keys as a JWKS (RFC 7517), for services that verify tokens themselves. If `kid`
        /// is not in the cached JWKS, the node fetches the JWKS again.
        GET "/v1/keys" as readKeys, Read, keys::read, extra warm::EXTRA_TIMEOUT,
            problems [UNKNOWN_ISSUER, KEY_NOT_FOUND, CANNOT_VERIFY];

        /// Fetch signing keys now
        ///
        /// Fetches the JWKS of one issuer, or of all issuers, immediately.
        POST "/v1/keys/refresh" as refreshKeys, Admin, warm::refresh, extra warm::EXTRA_TIMEOUT,
            problems [UNKNOWN_ISSUER];
    }
}

const SESSION: Tag = Tag {
    name: "session",
    description: "Sign in to the status page.",
};

fn session_endpoints() -> Vec<Endpoint<AdminState>> {
    endpoints! {
        SESSION:

        /// Identify the caller
        ///
        /// Returns the caller's name and role.
        GET "/v1/session", Read, sessions::show;

        /// Sign a browser in
        ///
        /// Signs a browser in. Only the status page can call this endpoint.
        POST "/v1/session", Permission::ANYONE, sessions::sign_in;

        /// Sign a browser out
        ///
        /// Signs a browser out of the status page.
        DELETE "/v1/session", Permission::ANYONE, sessions::sign_out;
    }
}

fn meta_endpoints() -> Vec<Endpoint<AdminState>> {
    endpoints! {
        META:

        /// Get this document
        ///
        /// Returns the OpenAPI document, which describes every request and response of this API.
        GET "/openapi.json" as openapi, Read, openapi;
    }
}

/// Errors in the description of what to revoke.
const TARGET_PROBLEMS: [ProblemKind; 6] = [
    INVALID_REVOCATION,
    BAD_VALUE,
    UNKNOWN_ISSUER,
    KEY_NOT_FOUND,
    TOKEN_REFUSED,
    CANNOT_VERIFY,
];
/// Errors in making a revocation.
const REVOKE_PROBLEMS: [ProblemKind; 6] = [
    CUTOFF_IN_FUTURE,
    CONFIRMATION_REQUIRED,
    REVOCATIONS_FULL,
    BUSY,
    SHUTTING_DOWN,
    STORE_UNAVAILABLE,
];
