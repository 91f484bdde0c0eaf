//! Who uses the site. A sign-in makes a user active, and another one idle.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use authmesh_test_support::rng::Rng;

use crate::history::TokenId;

pub(super) const USERS: u32 = 10_000;
/// The numbers of users and tokens start above those of the steady [load](crate::load), which shares the history.
pub(super) const FIRST_ID: u32 = 1_000_000;
const ACTIVE_USERS: usize = 1_000;
/// The share of requests with one of the [`RECENTLY_REVOKED`] tokens.
const REVOKED_SHARE: f64 = 0.05;
const RECENTLY_REVOKED: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenKind {
    Jwt,
    Opaque,
    /// The access token of a session in the token records.
    Session,
    ApiKey,
}

impl TokenKind {
    pub(super) fn of_user(user: u32) -> Self {
        [
            Self::Jwt,
            Self::Opaque,
            Self::Session,
            Self::Jwt,
            Self::Opaque,
            Self::ApiKey,
        ][user as usize % 6]
    }
}

/// The newest token of a user.
#[derive(Clone, Debug)]
pub(super) struct Token {
    pub(super) id: TokenId,
    pub(super) user: u32,
    pub(super) encoded: Arc<str>,
    pub(super) issued_at: Instant,
    pub(super) is_revoked: bool,
}

#[derive(Debug, Default)]
pub(super) struct Users {
    pub(super) active: Vec<Token>,
    /// Users sign in again in this order, so never in the second of their sign-out.
    idle: VecDeque<Token>,
    pub(super) revoked: Vec<Token>,
}

impl Users {
    pub(super) fn pick_active_or_revoked(&self, rng: &mut Rng) -> Token {
        let recently_revoked = &self.revoked[self.revoked.len().saturating_sub(RECENTLY_REVOKED)..];
        if rng.sample() < REVOKED_SHARE && !recently_revoked.is_empty() {
            rng.choose(recently_revoked).clone()
        } else {
            rng.choose(&self.active).clone()
        }
    }

    /// Picks the token that has been unused for the longest time. Random picks would hit the cache more and more often,
    /// so the calm phase would have the highest rate of misses.
    pub(super) fn pick_idle(&mut self) -> Token {
        let token = self.take_idle();
        self.add_idle(token.clone());
        token
    }

    /// The first users are active.
    pub(super) fn add_new(&mut self, token: Token) {
        if self.active.len() < ACTIVE_USERS {
            self.active.push(token);
        } else {
            self.add_idle(token);
        }
    }

    pub(super) fn take_idle(&mut self) -> Token {
        self.idle.pop_front().expect("most users are idle")
    }

    pub(super) fn add_idle(&mut self, token: Token) {
        self.idle.push_back(token);
    }

    pub(super) fn add_active(&mut self, token: Token, rng: &mut Rng) {
        if self.active.len() >= ACTIVE_USERS {
            let leaver = self.active.swap_remove(rng.below(self.active.len()));
            self.add_idle(leaver);
        }
        self.active.push(token);
    }

    pub(super) fn pick_for_sign_out(&mut self, rng: &mut Rng) -> Token {
        let mut token = self.active.swap_remove(rng.below(self.active.len()));
        token.is_revoked = true;
        self.revoked.push(token.clone());
        self.add_idle(token.clone());
        token
    }
}
