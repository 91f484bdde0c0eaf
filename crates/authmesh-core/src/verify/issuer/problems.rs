//! Finds the problems with an issuer's name and its JWKS.

use std::time::Duration;

use super::Issuer;
use crate::base::error::upstream;
use crate::base::problems::{Review, kinds};
use crate::ports::UpstreamError;

impl Issuer {
    pub(crate) fn find_problems(&self, review: &mut Review<'_>) {
        // Anyone may have made up an issuer that only unverified tokens name.
        if self.on_trial() {
            return;
        }
        // Only a configured URL can be misspelled, not one that was learned from a token's `iss`.
        if self.learned.is_none() && !self.is_for_logout_only {
            self.spelling
                .find_problem(review, &self.url, || self.source.as_ref()?.other_issuer_name());
        }
        self.find_fast_clock(review);

        let now = review.now.boot;
        let subject = Some(&*self.url);
        if let Some(cause) = self.describe_refused_key() {
            review.raise(kinds::KEY_REFUSED, subject, &cause);
        }
        let is_first_fetch = self.completed.borrow().number == 0;
        let error = self.last_error.lock().clone();
        match (
            self.is_trusted(now),
            error.map(|error| upstream::full_message(&error.what)),
        ) {
            (true, None) => {}
            (true, Some(error)) => {
                let time_left = round_down(self.trusted_until().since(now));
                let cause = format!("{error} (the cached keys are trusted for another {time_left})");
                review.raise(kinds::KEYS_REFRESH_FAILING, subject, &cause);
            }
            (false, Some(error)) => review.raise(kinds::KEYS_MISSING, subject, &error),
            (false, None) => {
                review.raise_at_startup(
                    kinds::KEYS_MISSING,
                    subject,
                    "the JWKS is being fetched",
                    is_first_fetch,
                );
            }
        }
    }

    fn describe_refused_key(&self) -> Option<String> {
        let keys = self.current_keys()?;
        if let Some(kid) = keys.reused_kids.first() {
            return Some(format!(
                "a new key reuses the kid {kid:?}, and `keys.refuse_changed_keys` is set"
            ));
        }
        let exposed = keys.jwks.skipped().iter().find(|key| key.reason.exposes_secret())?;
        Some(format!("keys[{}] contains secret key material", exposed.index))
    }

    /// Logs the first failed fetch for an issuer that has had no valid token yet, which `find_problems` skips.
    pub(super) fn log_trial_failure(&self, error: &UpstreamError) {
        if self.on_trial() && self.last_error.lock().is_none() {
            let error = upstream::full_message(&error.what);
            tracing::warn!(
                target: "authmesh::issuer", issuer = &*self.url, error,
                "JWKS fetch failed for an issuer that only an unverified token has named"
            );
        }
    }
}

/// The unit is coarse, because each change of a problem's cause is logged.
fn round_down(time: Duration) -> String {
    match time.as_secs() / 60 {
        minutes @ ..120 => format!("{minutes} min"),
        minutes => format!("{} h", minutes / 60),
    }
}
