//! What users and services do with API keys, links, codes and sessions, and what they are promised.

use std::time::Duration;

use authmesh_core::{JwtId, Subject, Token};
use authmesh_tokens::{Error, IssuedToken, NewToken, PartialEffect, Refusal};
use tokio::time::sleep;

use super::Violation;
use super::plan::DAY;
use super::users::{ExpectedToken, Outcome, Session, Users, refusal};
use crate::setup::ISSUER;

const API_KEYS: &str = "https://auth.example.com/api-keys";
/// How long a revoked token may still be accepted: the lease of a node, and the way there.
const REVOKED_WITHIN: Duration = Duration::from_secs(4);
/// For this long a spent refresh token gets the present one.
const GRACE_SECS: u64 = 120;
const HOUR: u64 = 3600;

impl Users {
    /// Makes a record. `None`: the node cannot do so now.
    async fn create(&mut self, new: NewToken) -> Result<Option<IssuedToken>, Violation> {
        let Some(node) = self.some_node() else { return Ok(None) };
        let created = self.tokens(node).create(new).await;
        self.note(|| {
            format!(
                "node {node} makes {:?}",
                created.as_ref().map(|created| (&created.record.kind, created.id))
            )
        });
        self.check_outcome(node, Outcome::from(&created), Some(true), "a new record")?;
        Ok(created.ok())
    }

    fn track(&self, issued: IssuedToken, lifetime: u64) -> ExpectedToken {
        let created_at = self.cluster.now();
        ExpectedToken {
            issued,
            created_at,
            expires_at: created_at.saturating_add(lifetime),
            ended_at: None,
            accepted_at: vec![0; self.is_new.len()],
        }
    }

    pub(super) async fn exercise_keys(&mut self) -> Result<(), Violation> {
        if self.rng.per_mille(300) {
            let lifetime = [u64::MAX, 2 * HOUR, 3 * DAY][self.rng.index(3)];
            let mut new = NewToken::api_key(self.owner());
            if lifetime != u64::MAX {
                new = new.lifetime(Duration::from_secs(lifetime));
            }
            if let Some(issued) = self.create(new).await? {
                let key = self.track(issued, lifetime);
                self.keys.push(key);
            }
        }
        for _ in 0..4.min(self.keys.len()) {
            let key = self.rng.index(self.keys.len());
            let Some(node) = self.some_node() else { break };
            self.check_api_key(node, key).await?;
        }
        if !self.keys.is_empty() && self.rng.per_mille(150) {
            let key = self.rng.index(self.keys.len());
            self.revoke_key(key).await?;
        }
        Ok(())
    }

    /// Shows an API key to a node.
    async fn check_api_key(&mut self, node: usize, key: usize) -> Result<(), Violation> {
        let value = self.keys[key].issued.value.clone();
        let result = self.cluster.node(node).0.verifier().verify(&value).await;
        let known = &self.keys[key];
        let id = known.issued.id;
        let mut expected_validity = self.expected_validity(known.expires_at, known.ended_at);
        // An answer is kept for an hour, and expires by the clock that it was given by.
        let clock_changed = self.clock_changed[node] + HOUR > self.cluster.now();
        if expected_validity == Some(false) && known.ended_at.is_none() && clock_changed {
            expected_validity = None;
        }
        let why = result.as_ref().err().map(ToString::to_string).unwrap_or_default();
        let now = self.cluster.now();
        let accepted_at = &mut self.keys[key].accepted_at[node];
        match Outcome::from(&result) {
            // Later answers may come from memory.
            Outcome::Accepted if *accepted_at + 2 * HOUR < now => *accepted_at = now,
            // "API keys that were seen within the hour" go on working without the database.
            Outcome::Unavailable
                if *accepted_at + HOUR - 60 > now && expected_validity == Some(true) && !clock_changed =>
            {
                return Err(Violation(format!("node {node} has forgotten the API key {id}: {why}")));
            }
            _ => {}
        }
        self.check_outcome(
            node,
            Outcome::from(&result),
            expected_validity,
            &format!("the API key {id}: {why}"),
        )
    }

    /// Ends an API key in any way. No node accepts it any more, for ever.
    async fn revoke_key(&mut self, key: usize) -> Result<(), Violation> {
        let Some(node) = self.some_node() else { return Ok(()) };
        let (mesh, tokens) = self.cluster.node(node);
        let ExpectedToken { issued, .. } = &self.keys[key];
        let id = issued.id;
        let way = self.rng.below(4);
        let revoked = match way {
            0 => Ok(mesh.revoke(Token::new(issued.value.as_bytes())).await.map(drop)),
            1 => Ok(mesh.revoke(JwtId::new(API_KEYS, id.to_string())).await.map(drop)),
            // Such a revocation compares times, so that of a node whose clock is wrong reaches less far.
            2 if self.cluster.skew[node] == 0 => {
                let owner = Subject::new(API_KEYS, &issued.record.owner);
                Ok(mesh.revoke(owner).await.map(drop))
            }
            _ => Err(tokens.revoke(id).await),
        };
        let is_over = self.expected_validity(self.keys[key].expires_at, self.keys[key].ended_at) != Some(true);
        let is_refused = match &revoked {
            Ok(revoked) => revoked.is_ok() || is_over,
            Err(Ok(_)) => true,
            Err(Err(Error::Unavailable { done, .. })) => *done == PartialEffect::RevokedInCluster,
            Err(Err(Error::Refused(_))) => is_over,
            Err(Err(_)) => false,
        };
        self.note(|| format!("node {node} ends {id} in way {way}: {is_refused}"));
        if !is_refused {
            return match self.may_be_unavailable(node) {
                true => Ok(()),
                false => Err(Violation(format!(
                    "node {node} does not end the API key {id}: {revoked:?}"
                ))),
            };
        }
        let now = self.cluster.now();
        self.keys[key].ended_at.get_or_insert(now);
        sleep(REVOKED_WITHIN).await;
        for node in self.cluster.up() {
            self.check_api_key(node, key).await?;
        }
        Ok(())
    }

    pub(super) async fn exercise_links(&mut self) -> Result<(), Violation> {
        if self.rng.per_mille(400) {
            let lifetime = [HOUR, 2 * DAY][self.rng.index(2)];
            let new = NewToken::link("reset", self.owner()).lifetime(Duration::from_secs(lifetime));
            if let Some(issued) = self.create(new).await? {
                let link = self.track(issued, lifetime);
                self.links.push(link);
            }
        }
        if self.links.is_empty() || self.rng.per_mille(500) {
            return Ok(());
        }
        // Two clicks at once, on any nodes.
        let link = self.rng.index(self.links.len());
        let (Some(one), Some(other)) = (self.some_node(), self.some_node()) else {
            return Ok(());
        };
        let ExpectedToken {
            issued,
            expires_at,
            ended_at,
            ..
        } = &self.links[link];
        let id = issued.id;
        let value = issued.value.clone();
        let expected_validity = self.expected_validity(*expires_at, *ended_at);
        let tokens = self.tokens(one);
        let others = self.tokens(other);
        let uses = tokio::join!(tokens.consume("reset", &value), others.consume("reset", &value));
        self.note(|| {
            format!(
                "nodes {one} and {other} use {id}: {:?}",
                (Outcome::from(&uses.0), Outcome::from(&uses.1))
            )
        });
        let outcome = [Outcome::from(&uses.0), Outcome::from(&uses.1)];
        let won = outcome.iter().filter(|outcome| **outcome == Outcome::Accepted).count();
        if won > 1 {
            return Err(Violation(format!(
                "the link {id} was used twice, on the nodes {one} and {other}"
            )));
        }
        let now = self.cluster.now();
        self.counters.links_used += won as u64;
        if outcome.contains(&Outcome::Unavailable) {
            // Perhaps it was used.
            self.links.remove(link);
            return match self.may_be_unavailable(one) || self.may_be_unavailable(other) {
                true => Ok(()),
                false => Err(Violation(format!("the link {id} cannot be used: {uses:?}"))),
            };
        }
        let outcome = if won == 1 { Outcome::Accepted } else { Outcome::Rejected };
        self.check_outcome(
            one,
            outcome,
            expected_validity,
            &format!("the link {id} (as does node {other}): {uses:?}"),
        )?;
        self.links[link].ended_at.get_or_insert(now);
        Ok(())
    }

    /// Someone who has got fewer than 5 links within an hour gets another one.
    async fn check_link_rate_limit(&mut self) -> Result<(), Violation> {
        let Some(node) = self.some_node() else { return Ok(()) };
        let now = self.cluster.now();
        self.sent.retain(|at| now <= at + HOUR + 5);
        let created = self.tokens(node).create(NewToken::link("reset", "eve")).await;
        match created {
            Ok(_) => self.sent.push(now),
            Err(Error::TooMany { .. }) if self.sent.len() < 5 => {
                let already = self.sent.len();
                return Err(Violation(format!(
                    "node {node} refuses another link after {already}: {created:?}"
                )));
            }
            // Perhaps it was made.
            Err(Error::Unavailable { .. }) => self.sent.push(now),
            Err(_) => {}
        }
        Ok(())
    }

    pub(super) async fn exercise_limit(&mut self) -> Result<(), Violation> {
        for _ in 0..self.rng.below(3) {
            self.check_link_rate_limit().await?;
        }
        Ok(())
    }

    /// Of two codes the newest counts.
    pub(super) async fn exercise_codes(&mut self) -> Result<(), Violation> {
        if self.rng.per_mille(600) {
            return Ok(());
        }
        let owner = self.owner();
        let Some(_) = self.create(NewToken::code("login", &owner)).await? else {
            return Ok(());
        };
        sleep(Duration::from_secs(2)).await;
        let Some(newest) = self.create(NewToken::code("login", &owner)).await? else {
            return Ok(());
        };
        let Some(node) = self.some_node() else { return Ok(()) };
        let used = self.tokens(node).consume_code("login", &owner, &newest.value).await;
        self.check_outcome(
            node,
            Outcome::from(&used),
            Some(true),
            &format!("the newest code of {owner}: {used:?}"),
        )
    }

    pub(super) async fn exercise_sessions(&mut self) -> Result<(), Violation> {
        if self.rng.per_mille(300) {
            // A user whose response was lost comes back days later.
            let new = NewToken::session(self.owner()).retry_for(Duration::MAX);
            if let Some(issued) = self.create(new).await? {
                let values = vec![(issued.value.clone(), 0)];
                self.sessions.push(Session {
                    issued,
                    values,
                    used_at: 0,
                });
            }
        }
        if self.sessions.is_empty() {
            return Ok(());
        }
        let session = self.rng.index(self.sessions.len());
        match self.rng.below(20) {
            0 => self.sign_out(session).await,
            1 | 2 => self.reuse_token(session).await,
            3..=9 => self.lose_response(session).await,
            _ => self.two_tabs(session).await,
        }
    }

    /// Refreshes on a node. `None`: it is unable to.
    async fn refresh(&mut self, session: usize, value: usize) -> Result<Option<(usize, IssuedToken)>, Violation> {
        let Some(node) = self.some_node() else { return Ok(None) };
        let id = self.sessions[session].issued.id;
        let shown = self.sessions[session].values[value].0.clone();
        let result = self.tokens(node).refresh(&shown).await;
        self.note(|| format!("node {node} refreshes {id} by value {value}: {:?}", refusal(&result)));
        let what = format!("value {value} of the session {id}: {result:?}");
        self.check_outcome(node, Outcome::from(&result), Some(true), &what)?;
        let now = self.cluster.now();
        self.sessions[session].used_at = now;
        let used = &mut self.sessions[session].values[value].1;
        if result.is_ok() && *used == 0 {
            *used = now;
        }
        self.counters.refreshed += 1;
        Ok(result.ok().map(|next| (node, next)))
    }

    async fn lose_response(&mut self, session: usize) -> Result<(), Violation> {
        let last = self.sessions[session].values.len() - 1;
        self.refresh(session, last).await.map(drop)
    }

    /// Two tabs send the same token, and a third one is late.
    async fn two_tabs(&mut self, session: usize) -> Result<(), Violation> {
        // A successor is the same for two minutes after it was made.
        if self.sessions[session].used_at + GRACE_SECS + 5 > self.cluster.now() {
            return Ok(());
        }
        let last = self.sessions[session].values.len() - 1;
        let Some((one, first)) = self.refresh(session, last).await? else {
            return Ok(());
        };
        let wait = [0, 55][self.rng.index(2)];
        self.cluster.pass(wait).await;
        let Some((other, second)) = self.refresh(session, last).await? else {
            return Ok(());
        };
        if first.value != second.value {
            let id = first.id;
            return Err(Violation(format!(
                "two tabs get different tokens of {id} from the nodes {one} and {other}"
            )));
        }
        self.sessions[session].values.push((second.value, 0));
        if self.rng.per_mille(500) {
            return Ok(());
        }
        let Some((one, next)) = self.refresh(session, last + 1).await? else {
            return Ok(());
        };
        let wait = [0, 50][self.rng.index(2)];
        self.cluster.pass(wait).await;
        self.sessions[session].values.push((next.value.clone(), 0));
        let Some((other, late)) = self.refresh(session, last).await? else {
            return Ok(());
        };
        match late.value == next.value {
            true => Ok(()),
            false => Err(Violation(format!(
                "a late tab gets another token of {} from node {other} than from {one}",
                late.id
            ))),
        }
    }

    /// Someone has copied a token whose successor was used.
    async fn reuse_token(&mut self, session: usize) -> Result<(), Violation> {
        let values = &self.sessions[session].values;
        let now = self.cluster.now();
        let is_spent = |value: usize| {
            values
                .get(value + 1)
                .is_some_and(|(_, used)| *used != 0 && used + GRACE_SECS + 5 < now)
        };
        let Some(stolen) = (0..values.len()).rfind(|value| is_spent(*value)) else {
            return Ok(());
        };
        let id = self.sessions[session].issued.id;
        let value = values[stolen].0.clone();
        let Some(node) = self.some_node() else { return Ok(()) };
        let result = self.tokens(node).refresh(&value).await;
        self.note(|| {
            format!(
                "node {node} gets a copy of value {stolen} of {id}: {:?}",
                refusal(&result)
            )
        });
        if Outcome::from(&result) == Outcome::Unavailable && self.may_be_unavailable(node) {
            self.sessions.remove(session);
            return Ok(());
        }
        if refusal(&result) != Some(Refusal::Copied) {
            return Err(Violation(format!(
                "node {node} does not notice a copied token of {id}: {result:?}"
            )));
        }
        self.counters.copied += 1;
        self.check_session_revoked(session).await
    }

    /// A user signs out everywhere.
    async fn sign_out(&mut self, session: usize) -> Result<(), Violation> {
        let Some(node) = self.some_node() else { return Ok(()) };
        let owner = self.sessions[session].issued.record.owner.clone();
        let (mesh, tokens) = self.cluster.node(node);
        // Such a revocation compares times, so that of a node whose clock is wrong reaches less far.
        let is_done = match self.cluster.skew[node] == 0 && self.rng.per_mille(500) {
            true => mesh.revoke(Subject::new(ISSUER, &owner)).await.is_ok(),
            false => tokens.revoke_all(&owner, "session").await.is_ok(),
        };
        self.note(|| format!("node {node} signs {owner} out: {is_done}"));
        if is_done {
            return self.check_session_revoked(session).await;
        }
        self.sessions.remove(session);
        match self.may_be_unavailable(node) {
            true => Ok(()),
            false => Err(Violation(format!("node {node} cannot sign {owner} out"))),
        }
    }

    /// No node exchanges a token of a session that has ended.
    async fn check_session_revoked(&mut self, session: usize) -> Result<(), Violation> {
        sleep(REVOKED_WITHIN).await;
        let session = self.sessions.remove(session);
        let (value, _) = &session.values[session.values.len() - 1];
        for node in self.cluster.up() {
            let result = self.tokens(node).refresh(value).await;
            let what = format!("a token of the ended session {}", session.issued.id);
            self.check_outcome(node, Outcome::from(&result), Some(false), &what)?;
        }
        Ok(())
    }
}
