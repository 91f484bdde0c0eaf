//! Requests a JWKS from other members by gossip, and serves their requests.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::ident::{Digest, Origin};
use authmesh_proto::internal::{Fetcher, KeyWait};
use authmesh_proto::keys::{
    JwksRequest, JwksResponse, KeyMachine, NoJwks, REPLACED_KID, RefreshConfig, RefreshReason, SharedJwks,
};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::super::{Issuer, ParsedJwks};
use crate::base::error::VerifyError;
use crate::cluster::node::{Node, to_gossip_peer};
use crate::jose::KeySet;
use crate::ports::{Gossip, GossipPeer, PortError};

const MAX_ATTEMPTS: usize = 6;
/// A request that fails within this time was dropped unprocessed, and is retried. A later failure is final.
const HANGUP_WINDOW: Duration = Duration::from_millis(500);
/// With jitter, the delay is up to five times as long.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const OWNER_TIMEOUT: Duration = Duration::from_secs(6);
/// Limits for the search for a first JWKS among the members.
const MAX_SEARCHED_MEMBERS: usize = 32;
const SEARCH_BATCH_SIZE: usize = 4;
const SEARCH_BATCH_TIMEOUT: Duration = Duration::from_secs(1);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a search waits for a newer JWKS after the first response.
const NEWER_JWKS_WAIT: Duration = Duration::from_millis(50);
/// Limits concurrent requests per issuer, so that an issuer that hangs does not block the others.
pub(in super::super) const MAX_REQUESTS_PER_ISSUER: usize = 64;

/// A node's rendezvous hash for an issuer. The nodes with the lowest hashes are the owners.
fn rank(node: &Node, issuer: &Issuer, origin: Origin) -> Digest {
    node.codec
        .namer
        .digest(&[b"key owner", issuer.scope().as_bytes(), origin.as_bytes()])
}

impl Issuer {
    /// The owners of this issuer that rank before this node.
    pub(super) fn owners(&self, node: &Node) -> Vec<GossipPeer> {
        let own_rank = rank(node, self, node.origin);
        let members = node.members_up().into_iter();
        let mut owners: Vec<_> = members
            .map(|member| (rank(node, self, member.origin), member))
            .filter(|(rank, _)| *rank < own_rank)
            .collect();
        owners.sort_by_key(|(rank, _)| *rank);
        owners
            .iter()
            .take(RefreshConfig::for_policy(self.machine.lock().policy()).owners)
            .filter_map(|(_, member)| to_gossip_peer(member))
            .collect()
    }

    /// Requests the JWKS from an owner.
    pub(super) async fn request_from_owner(
        &self,
        node: &Node,
        owner: &GossipPeer,
        why: RefreshReason,
    ) -> Result<(SharedJwks, ParsedJwks), NoJwks> {
        let gossip = node.gossip().ok_or(NoJwks::Unavailable)?;
        let current = self.current_keys();
        let needed_kid = self.wanted_kid().filter(|_| why == RefreshReason::UnknownKid);
        let request = JwksRequest {
            issuer: self.scope(),
            // The generation and fetch time of this node's JWKS. Zeros mean that it has no trusted one.
            have: current.map_or((0, 0), |keys| match why {
                RefreshReason::Cold => (0, 0),
                _ => (keys.generation(), keys.shared.requested_at),
            }),
            generation: match why {
                RefreshReason::Newer(generation) => generation,
                _ => 0,
            },
            kid: needed_kid.as_deref().map(Into::into),
            // Another node or an operator wants a refresh, so the owner must call the issuer again.
            afresh: matches!(why, RefreshReason::MemberRequest | RefreshReason::Operator),
        };

        let call = send_request(node, &**gossip, owner, request.encode());
        let response = tokio::time::timeout(OWNER_TIMEOUT, call)
            .await
            .ok()
            .flatten()
            .ok_or(NoJwks::Unavailable)?;

        match JwksResponse::decode(&response) {
            Ok(JwksResponse::Jwks { jwks, proof }) => {
                let has_key = |jwks: &KeySet| needed_kid.as_ref().is_some_and(|kid| jwks.contains_kid(kid));
                self.accept_shared(node, jwks, proof, &has_key)
                    .ok_or(NoJwks::Unavailable)
            }
            Ok(JwksResponse::RetryLater(millis)) => Err(NoJwks::BackingOff(Duration::from_millis(millis.into()))),
            Ok(JwksResponse::Nothing) => Err(NoJwks::Unavailable),
            Err(_) => {
                node.counters.gossip_malformed.add();
                Err(NoJwks::Unavailable)
            }
        }
    }

    /// Asks random members, in batches, for their cached JWKS. Returns the newest among the first responses.
    pub(super) async fn search(self: &Arc<Self>, node: &Arc<Node>) -> Result<(SharedJwks, ParsedJwks), NoJwks> {
        // An attacker may have made up an issuer on trial.
        let max_members = if self.on_trial() {
            SEARCH_BATCH_SIZE
        } else {
            MAX_SEARCHED_MEMBERS
        };
        let members = node.random_members(max_members);
        let search = async {
            for members in members.chunks(SEARCH_BATCH_SIZE) {
                let jwks = self.request_from_batch(node, members).await;
                if jwks.is_some() {
                    return jwks;
                }
            }
            None
        };
        let jwks = tokio::time::timeout(SEARCH_TIMEOUT, search).await;
        jwks.ok().flatten().ok_or(NoJwks::Unavailable)
    }

    async fn request_from_batch(
        self: &Arc<Self>,
        node: &Arc<Node>,
        members: &[GossipPeer],
    ) -> Option<(SharedJwks, ParsedJwks)> {
        let mut requests = JoinSet::new();
        for member in members {
            let issuer = Arc::clone(self);
            let node = Arc::clone(node);
            let member = member.clone();
            requests.spawn(async move { issuer.request_cached(&node, &member).await });
        }

        let mut deadline = Instant::now() + SEARCH_BATCH_TIMEOUT;
        let mut newest: Option<(SharedJwks, ParsedJwks)> = None;
        while let Ok(Some(response)) = tokio::time::timeout_at(deadline, requests.join_next()).await {
            let Ok(Some(jwks)) = response else { continue };
            deadline = deadline.min(Instant::now() + NEWER_JWKS_WAIT);
            let recency =
                |(_, parsed): &(SharedJwks, ParsedJwks)| (parsed.shared.generation, parsed.shared.requested_at);
            if newest.as_ref().is_none_or(|newest| recency(newest) < recency(&jwks)) {
                newest = Some(jwks);
            }
        }
        newest
    }

    async fn request_cached(&self, node: &Node, member: &GossipPeer) -> Option<(SharedJwks, ParsedJwks)> {
        let request = JwksRequest {
            issuer: self.scope(),
            // A special value that requests only the cached JWKS, and never causes a fetch.
            have: JwksRequest::HELD,
            generation: 0,
            kid: None,
            afresh: false,
        };
        let response = send_request(node, &**node.gossip()?, member, request.encode()).await?;
        match JwksResponse::decode(&response) {
            Ok(JwksResponse::Jwks { jwks, .. }) => {
                self.accept_shared(node, jwks, /* is_new_fetch */ false, &|_| false)
            }
            Ok(JwksResponse::RetryLater(_) | JwksResponse::Nothing) => None,
            Err(_) => {
                node.counters.gossip_malformed.add();
                None
            }
        }
    }

    /// Serves a member's request, from memory or after a refresh that waits for no other owner. `HELD` requests only
    /// the cached JWKS. In the response, `proof` says that the JWKS was fetched after the request arrived.
    pub(in super::super) async fn respond(self: &Arc<Self>, node: &Arc<Node>, request: &JwksRequest) -> JwksResponse {
        if request.have == JwksRequest::HELD {
            return self.cached_response(node, /* proof */ false);
        }

        if !request.afresh
            && let Some(response) = self.sufficient_response(node, request)
        {
            return response;
        }

        match self.refresh_for(node, request).await {
            Ok(proof) => self.cached_response(node, proof),
            Err(VerifyError::CouldNotAsk { retry_after, .. }) => {
                let millis = u32::try_from(retry_after.as_millis()).unwrap_or(u32::MAX);
                self.sufficient_response(node, request)
                    .unwrap_or(JwksResponse::RetryLater(millis))
            }
            Err(_) => JwksResponse::Nothing,
        }
    }

    /// The trusted JWKS as a response, whether or not it satisfies the request.
    fn cached_response(&self, node: &Node, proof: bool) -> JwksResponse {
        match self.trusted_keys(node.monotonic_now()) {
            Some(keys) => JwksResponse::Jwks {
                jwks: (*keys.shared).clone(),
                proof,
            },
            None => JwksResponse::Nothing,
        }
    }

    /// The trusted JWKS as a response, if it satisfies `request`.
    fn sufficient_response(&self, node: &Node, request: &JwksRequest) -> Option<JwksResponse> {
        let keys = self.trusted_keys(node.monotonic_now())?;
        let (_, requester_fetched_at) = request.have;
        let is_new = keys.shared.requested_at > requester_fetched_at;
        let kid = request.kid.as_deref().filter(|kid| *kid != REPLACED_KID);
        let has_kid = kid.is_none_or(|kid| keys.jwks.contains_kid(kid));

        // A request for a certain `kid` or generation needs only that. Any other request needs a later fetch.
        let is_sufficient =
            keys.generation() >= request.generation && has_kid && (is_new || kid.is_some() || request.generation > 0);
        is_sufficient.then(|| JwksResponse::Jwks {
            jwks: (*keys.shared).clone(),
            proof: false,
        })
    }

    /// Waits for the refresh that `request` needs. Returns `Ok(true)` if the JWKS was fetched after the request
    /// arrived, so a key that it lacks does not exist.
    async fn refresh_for(self: &Arc<Self>, node: &Arc<Node>, request: &JwksRequest) -> Result<bool, VerifyError> {
        match request.kid.as_deref() {
            _ if !self.is_trusted(node.monotonic_now()) => self
                .await_refresh(node, &mut KeyWait::default(), Fetcher::ThisNode, KeyMachine::want_jwks)
                .await
                .map(|completed| completed.proves_absence),
            Some(kid) => match self
                .await_key(node, kid, Fetcher::ThisNode, |jwks| jwks.contains_kid(kid))
                .await
            {
                Ok(_) => Ok(false),
                Err(VerifyError::UnknownKey) => Ok(true),
                Err(error) => Err(error),
            },
            None => {
                let want = if request.afresh {
                    KeyMachine::want_refresh_now
                } else {
                    KeyMachine::want_refresh
                };
                let completed = self.await_new_refresh(node, Fetcher::ThisNode, want).await?;
                Ok(completed.proves_absence)
            }
        }
    }
}

/// Sends a request over a TCP stream, and retries if the member hangs up. That happens after a key rotation,
/// when all nodes send their requests at once and exceed the member's limit on streams per address.
async fn send_request(node: &Node, gossip: &dyn Gossip, member: &GossipPeer, request: Vec<u8>) -> Option<Vec<u8>> {
    for _ in 1..MAX_ATTEMPTS {
        let sent_at = Instant::now();
        match gossip.pull(member, request.clone()).await {
            Ok(response) => return Some(response),
            Err(PortError::Unknown(_)) if sent_at.elapsed() < HANGUP_WINDOW => {}
            Err(_) => return None,
        }
        let [jitter] = node.random();
        tokio::time::sleep(MIN_RETRY_DELAY + MIN_RETRY_DELAY * u32::from(jitter) / 64).await;
    }
    // The last attempt.
    gossip.pull(member, request).await.ok()
}
