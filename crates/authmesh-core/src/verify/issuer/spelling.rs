//! Detects an issuer that is configured with a trailing slash that its tokens lack, or the reverse.
//!
//! Anyone can send a token with any `iss`, so only the provider's word counts: its discovery document, its signature,
//! or its response about a token.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::problems::{Review, kinds};
use crate::cluster::node::other_spelling;

#[derive(Debug, Default)]
pub(crate) struct SpellingCheck {
    /// Whether a token with the configured spelling was accepted. Some providers use both spellings.
    is_confirmed: AtomicBool,
    /// Whether the provider has vouched for a token with the other spelling.
    is_contradicted: AtomicBool,
}

impl SpellingCheck {
    pub(crate) fn confirm(&self) {
        // The load spares the threads that verify tokens a write to shared memory.
        if !self.is_confirmed.load(Ordering::Relaxed) {
            self.is_confirmed.store(true, Ordering::Relaxed);
        }
    }

    /// Records a token with the other spelling. `is_genuine` is only called while its result can make a difference.
    pub(crate) fn contradict_if(&self, is_genuine: impl FnOnce() -> bool) {
        let is_open = !self.is_confirmed.load(Ordering::Relaxed) && !self.is_contradicted.load(Ordering::Relaxed);
        if is_open && is_genuine() {
            self.is_contradicted.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn find_problem(&self, review: &mut Review<'_>, issuer: &str, discovered: impl Fn() -> Option<String>) {
        if self.is_confirmed.load(Ordering::Relaxed) {
            return;
        }
        let cause = if self.is_contradicted.load(Ordering::Relaxed) {
            Some(format!("a genuine token has the issuer {}", other_spelling(issuer)))
        } else {
            discovered().map(|name| format!("the discovery document has the issuer {name}"))
        };
        if let Some(cause) = cause {
            review.raise(kinds::ISSUER_MISMATCH, Some(issuer), &cause);
        }
    }
}
