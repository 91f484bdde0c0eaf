//! Asks other members for their key sets, and answers them.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::ident::{Digest, Origin};
use authmesh_proto::keys::{KeyAnswer, KeyQuestion, RefreshConfig, SharedSet, Why};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::super::{Issuer, Keys, Parsed};
use crate::base::error::VerifyError;
use crate::cluster::node::{Node, port_peer};
use crate::jose::KeySet;
use crate::ports::{Gossip, GossipPeer, PortError};

/// How often to ask an owner that hangs up.
const TRIES: usize = 6;
/// An owner that gives no answer within this time has hung up. After that, it has tried to answer.
const HUNG_UP: Duration = Duration::from_millis(500);
/// The shortest pause between two tries, and a fifth of the longest.
const ASK_PAUSE: Duration = Duration::from_millis(20);
/// How long to wait for an owner's answer.
const PATIENCE: Duration = Duration::from_secs(6);
/// How many members at most one search asks for a first set, and how many of them at once.
const SEARCHED: usize = 32;
const ASKED_AT_ONCE: usize = 4;
/// How long a search waits for members that are asked at once, and how long it may take.
const SEARCH_TURN: Duration = Duration::from_secs(1);
const SEARCH_TIME: Duration = Duration::from_secs(2);
/// How long it waits for a newer set after the first answer.
const NEWER_SET_WAIT: Duration = Duration::from_millis(50);
/// How many questions about one issuer are answered at once, so that one that hangs does not block the others.
pub(in super::super) const ANSWERS_OF_ONE: usize = 64;

/// The place of a node in the order for an issuer.
fn rank(node: &Node, issuer: &Issuer, origin: Origin) -> Digest {
    node.codec
        .namer
        .digest(&[b"key owner", issuer.scope().as_bytes(), origin.as_bytes()])
}

impl Issuer {
    /// The first members in the order for this issuer that come before this node.
    pub(super) fn owners(&self, node: &Node) -> Vec<GossipPeer> {
        let own = rank(node, self, node.origin);
        let up = node.members_up().into_iter();
        let mut before: Vec<_> = up
            .map(|peer| (rank(node, self, peer.origin), peer))
            .filter(|(rank, _)| *rank < own)
            .collect();
        before.sort_by_key(|(rank, _)| *rank);
        before
            .iter()
            .take(RefreshConfig::of(self.machine().policy()).owners)
            .filter_map(|(_, peer)| port_peer(peer))
            .collect()
    }

    /// Asks an owner. `Err(None)`: no usable answer. `Err(Some)`: the owner cannot ask the issuer before this time.
    pub(super) async fn ask(
        &self,
        node: &Node,
        owner: &GossipPeer,
        why: Why,
    ) -> Result<(SharedSet, Parsed), Option<Duration>> {
        let gossip = node.gossip().ok_or(None)?;
        let have = self.held();
        let wanted = self.wanted().filter(|_| why == Why::UnknownKid);
        let question = KeyQuestion {
            issuer: self.scope(),
            have: have.map_or((0, 0), |keys| match why {
                Why::Cold => (0, 0),
                _ => (keys.generation(), keys.shared.asked),
            }),
            generation: match why {
                Why::Newer(generation) => generation,
                _ => 0,
            },
            kid: wanted.as_deref().map(Into::into),
            afresh: matches!(why, Why::Asked | Why::Operator),
        };
        let asking = pull(node, &**gossip, owner, question.encode());
        let answer = tokio::time::timeout(PATIENCE, asking).await;
        let answer = answer.ok().flatten().ok_or(None)?;
        match KeyAnswer::decode(&answer) {
            Ok(KeyAnswer::Set { set, proof }) => {
                let holds = |set: &KeySet| wanted.as_ref().is_some_and(|kid| set.names(kid));
                self.acceptable(node, set, proof, &holds).ok_or(None)
            }
            Ok(KeyAnswer::NotNow(millis)) => Err(Some(Duration::from_millis(millis.into()))),
            Ok(KeyAnswer::Nothing) => Err(None),
            Err(_) => {
                node.counters.gossip_malformed.add();
                Err(None)
            }
        }
    }

    /// Asks random members, a few at a time, for the set that they hold. Returns the newest one of the first answers.
    pub(super) async fn search(self: &Arc<Self>, node: &Arc<Node>) -> Result<(SharedSet, Parsed), Option<Duration>> {
        // Anyone can invent issuers, and each of them would cause this many questions.
        let most = if self.on_trial() { ASKED_AT_ONCE } else { SEARCHED };
        let members = node.some_members(most);
        let search = async {
            for members in members.chunks(ASKED_AT_ONCE) {
                let found = self.ask_at_once(node, members).await;
                if found.is_some() {
                    return found;
                }
            }
            None
        };
        tokio::time::timeout(SEARCH_TIME, search)
            .await
            .ok()
            .flatten()
            .ok_or(None)
    }

    async fn ask_at_once(self: &Arc<Self>, node: &Arc<Node>, members: &[GossipPeer]) -> Option<(SharedSet, Parsed)> {
        let mut asked = JoinSet::new();
        for member in members {
            let (issuer, node, member) = (Arc::clone(self), Arc::clone(node), member.clone());
            asked.spawn(async move { issuer.ask_for_held(&node, &member).await });
        }
        let mut until = Instant::now() + SEARCH_TURN;
        let mut newest: Option<(SharedSet, Parsed)> = None;
        while let Ok(Some(answer)) = tokio::time::timeout_at(until, asked.join_next()).await {
            let Ok(Some(found)) = answer else { continue };
            until = until.min(Instant::now() + NEWER_SET_WAIT);
            let age = |(_, parsed): &(SharedSet, Parsed)| (parsed.shared.generation, parsed.shared.asked);
            if newest.as_ref().is_none_or(|newest| age(newest) < age(&found)) {
                newest = Some(found);
            }
        }
        newest
    }

    async fn ask_for_held(&self, node: &Node, member: &GossipPeer) -> Option<(SharedSet, Parsed)> {
        let question = KeyQuestion {
            issuer: self.scope(),
            have: KeyQuestion::HELD,
            generation: 0,
            kid: None,
            afresh: false,
        };
        let answer = pull(node, &**node.gossip()?, member, question.encode()).await?;
        match KeyAnswer::decode(&answer) {
            Ok(KeyAnswer::Set { set, .. }) => self.acceptable(node, set, false, &|_| false),
            Ok(KeyAnswer::NotNow(_) | KeyAnswer::Nothing) => None,
            Err(_) => {
                node.counters.gossip_malformed.add();
                None
            }
        }
    }

    /// Answers as the owner, from memory or after a refresh that waits for no other member.
    pub(in super::super) async fn answer(self: &Arc<Self>, node: &Arc<Node>, question: &KeyQuestion) -> KeyAnswer {
        if question.have == KeyQuestion::HELD {
            let held = self.trusted(node.boot());
            return held.map_or(KeyAnswer::Nothing, |keys| KeyAnswer::Set {
                set: (*keys.shared).clone(),
                proof: false,
            });
        }
        let kid = question.kid.as_deref();
        let is_enough = |keys: &Keys| {
            let newer = keys.shared.asked > question.have.1;
            let named = kid.is_none_or(|kid| keys.set.names(kid));
            keys.generation() >= question.generation && named && (newer || kid.is_some() || question.generation > 0)
        };
        let held = |proof| {
            let keys = self.trusted(node.boot())?;
            let set = (*keys.shared).clone();
            Some((is_enough(&keys), KeyAnswer::Set { set, proof }))
        };
        if !question.afresh
            && let Some((true, answer)) = held(false)
        {
            return answer;
        }
        // Whether the issuer was asked after the question came. A set with the wanted key needs no such proof.
        let landed = match kid {
            _ if !self.is_trusted(node.boot()) => self.any_keys_alone(node).await,
            Some(kid) => match self.keys_with(node, kid, false, |set| set.names(kid)).await {
                Ok(_) => Ok(false),
                Err(VerifyError::UnknownKey) => Ok(true),
                Err(error) => Err(error),
            },
            None => self
                .refreshed(node, false, question.afresh)
                .await
                .map(|landed| landed.proof),
        };
        let answer = match landed {
            Ok(proof) => held(proof).map(|(_, answer)| answer),
            Err(VerifyError::CouldNotAsk { retry_after, .. }) => {
                let millis = u32::try_from(retry_after.as_millis()).unwrap_or(u32::MAX);
                Some(match held(false) {
                    Some((true, answer)) => answer,
                    _ => KeyAnswer::NotNow(millis),
                })
            }
            Err(_) => None,
        };
        answer.unwrap_or(KeyAnswer::Nothing)
    }

    /// Gets the first set without waiting for other members. Returns whether the issuer was asked after this call.
    async fn any_keys_alone(self: &Arc<Self>, node: &Arc<Node>) -> Result<bool, VerifyError> {
        let landed = self.next(node, 0, false, |machine, now| machine.want_set(now)).await?;
        Ok(landed.proof)
    }
}

/// Asks a member, again if it hangs up: it limits the streams from one address, and all nodes ask at the same time.
async fn pull(node: &Node, port: &dyn Gossip, owner: &GossipPeer, question: Vec<u8>) -> Option<Vec<u8>> {
    for _ in 1..TRIES {
        let asked = Instant::now();
        match port.pull(owner, question.clone()).await {
            Ok(answer) => return Some(answer),
            Err(PortError::Unknown(_)) if asked.elapsed() < HUNG_UP => {}
            // The member is unavailable.
            Err(_) => return None,
        }
        let [jitter] = node.random();
        tokio::time::sleep(ASK_PAUSE + ASK_PAUSE * u32::from(jitter) / 64).await;
    }
    port.pull(owner, question).await.ok()
}
