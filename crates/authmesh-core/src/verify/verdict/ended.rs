//! Waits for a verdict to become invalid. For streams, sockets and long requests.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use tokio::sync::watch;

use super::{Basis, Verdict, Verification};
use crate::cluster::node::{Coherence, Node, WhenBlind};
use crate::verify::issuer::CompletedRefresh;

/// The clocks are read at least this often, because the wall clock can jump and the machine can be suspended.
const MAX_SLEEP: Duration = Duration::from_secs(30);
/// Avoids a series of tiny sleeps just before a deadline.
const MIN_SLEEP: Duration = Duration::from_millis(5);

/// Why a verdict is not valid any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EndReason {
    /// The token was revoked.
    Revoked(ScopeKind),
    /// The token has expired, leeway included.
    Expired,
    /// The issuer has removed the token's signing key.
    KeyGone,
    /// The issuer's JWKS is too old to be trusted, and could not be refreshed. The token may still be valid.
    KeysUntrusted,
    /// The node has been blind for too long. The token may still be valid.
    Blind {
        /// For how long; `None` if it was never coherent since its start.
        blind_for: Option<Duration>,
    },
    /// The node is shutting down ([`begin_shutdown`](crate::AuthMesh::begin_shutdown)). The token may still be valid.
    ShutDown,
    /// A `Watch` has verified the token again, and the provider no longer confirms it.
    Inactive,
}

impl EndReason {
    /// Whether the token itself is invalid. If not, the client can reconnect with the same token.
    #[must_use]
    pub const fn is_token_invalid(self) -> bool {
        matches!(self, Self::Revoked(_) | Self::Expired | Self::KeyGone | Self::Inactive)
    }

    /// A stable code, for metrics and responses.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Revoked(_) => "revoked",
            Self::Expired => "expired",
            Self::KeyGone => "unknown_key",
            Self::KeysUntrusted => "could_not_ask",
            Self::Blind { .. } => "blind",
            Self::ShutDown => "shut_down",
            Self::Inactive => "inactive",
        }
    }
}

impl fmt::Display for EndReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Revoked(kind) => write!(f, "the {kind} was revoked"),
            Self::Expired => f.write_str("the token has expired"),
            Self::KeyGone => f.write_str("the issuer has removed the token's signing key"),
            Self::KeysUntrusted => f.write_str("the issuer's signing keys could not be refreshed"),
            Self::Blind { .. } => f.write_str("the node cannot prove that it has every revocation"),
            Self::ShutDown => f.write_str("the node is shutting down"),
            Self::Inactive => f.write_str("the provider no longer confirms the token"),
        }
    }
}

impl Verification {
    /// Resolves when the verdict is not valid any more, by the `when_blind` rule of the verifier that gave it.
    ///
    /// ```no_run
    /// # use authmesh_core as authmesh;
    /// # async fn doc(verification: authmesh::Verification, mut socket: impl AsyncFnMut() -> Option<Vec<u8>>) {
    /// loop {
    ///     tokio::select! {
    ///         ended = verification.revoked() => {
    ///             println!("closing: {ended}");
    ///             break;
    ///         }
    ///         Some(message) = socket() => { /* answer it */ }
    ///         else => break,
    ///     }
    /// }
    /// # }
    /// ```
    /// See [`Verdict::revoked_when`] for the timing and for cancel safety.
    pub async fn revoked(&self) -> EndReason {
        self.verdict.revoked_when(self.when_blind).await
    }
}

impl Verdict {
    /// [`Verdict::revoked_when`] with the default rule: a blind node keeps serving.
    pub async fn revoked(&self) -> EndReason {
        self.revoked_when(WhenBlind::default()).await
    }

    /// Resolves when the verdict is not valid any more, see [`EndReason`]; immediately if that is already the case.
    /// `rule` says how long a blind node may serve.
    ///
    /// The future resolves as soon as this node applies a revocation or a new JWKS. It detects blindness within 250 ms
    /// of the end of the lease. It detects expiry within a second, or within 30 s if the wall clock jumped. Evicting
    /// the verdict ([`clear`](crate::AuthMesh::clear), [`invalidate`](crate::Verifier::invalidate)) has no effect,
    /// since the token stays valid. To apply `max_verdict_age` or a provider's later response, use the extractor `Watch`.
    ///
    /// A waiter takes about 1.5 KB, polls nothing, and does not keep the node alive.
    ///
    /// Cancel safety: a new call also sees what happened meanwhile.
    pub async fn revoked_when(&self, rule: WhenBlind) -> EndReason {
        self.wait_for_end(|node| self.check_validity(node, rule)).await
    }

    /// Runs `check` after each change that may concern the verdict, and after the time that it returns, until it fails.
    pub(crate) async fn wait_for_end(&self, check: impl Fn(&Node) -> Result<Duration, EndReason>) -> EndReason {
        let Some((wakes, stopping)) = self
            .node()
            .map(|node| (node.validity.wakes.clone(), node.tasks.stopping.clone()))
        else {
            return EndReason::ShutDown;
        };
        // `wakes` signals new revocations and changes of coherence. `refreshes` signals each JWKS refresh.
        let mut refreshes = match &self.basis {
            Basis::Key { issuer, .. } => Some(issuer.refreshes()),
            Basis::Provider(_) => None,
        };
        let mut coherence = wakes.coherence();
        loop {
            // Subscribe before reading the state, so that no change is missed.
            let mut revocations = wakes.listen(&self.revocable_by);
            refreshes.iter_mut().for_each(watch::Receiver::mark_unchanged);
            coherence.mark_unchanged();
            let was_stopping = stopping.is_cancelled();
            let Some(node) = self.node() else {
                return EndReason::ShutDown;
            };
            let sleep = match check(&node) {
                Ok(sleep) => sleep.clamp(MIN_SLEEP, MAX_SLEEP),
                Err(reason) => return reason,
            };
            drop(node);
            // No watch channel can close: the issuer and `wakes` own the senders, and this future keeps both alive.
            tokio::select! {
                () = revocations.changed() => {}
                () = next_refresh(&mut refreshes) => {}
                _ = coherence.changed() => {}
                () = stopping.cancelled(), if !was_stopping => {}
                () = tokio::time::sleep(sleep) => {}
            }
        }
    }

    /// Why the verdict is no longer valid, or `None` if it still is. The non-waiting form of [`Verdict::revoked_when`].
    #[must_use]
    pub fn end_reason(&self, rule: WhenBlind) -> Option<EndReason> {
        match self.node() {
            Some(node) => self.check_validity(&node, rule).err(),
            None => Some(EndReason::ShutDown),
        }
    }

    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        match &self.basis {
            Basis::Key { issuer, .. } => issuer.node(),
            Basis::Provider(provider) => provider.node(),
        }
    }

    /// Returns how long to sleep until the next check, or why the verdict is no longer valid.
    fn check_validity(&self, node: &Node, rule: WhenBlind) -> Result<Duration, EndReason> {
        if let Some(revocation) = node.find_revocation(&self.revocable()) {
            return Err(EndReason::Revoked(revocation.kind));
        }
        let now = node.issuer_now(self.issuer());
        // The limit includes the leeway.
        if now.wall >= self.valid_until {
            return Err(EndReason::Expired);
        }
        let mut sleep = Duration::from_secs(self.valid_until - now.wall);
        if let Basis::Key { issuer, signer } = &self.basis {
            let keys = issuer.trusted_keys(now.boot).ok_or(EndReason::KeysUntrusted)?;
            if !keys.jwks.contains(&signer.key) {
                return Err(EndReason::KeyGone);
            }
            sleep = sleep.min(issuer.trusted_until().since(now.boot));
        }
        match (node.coherence_at(now.boot), rule) {
            (Coherence::Coherent, _) => {}
            (Coherence::Blind(blind_for), WhenBlind::Serve { at_most }) if blind_for <= at_most => {
                sleep = sleep.min(at_most - blind_for);
            }
            (Coherence::Blind(time), _) => return Err(EndReason::Blind { blind_for: Some(time) }),
            (Coherence::NeverYet, _) => return Err(EndReason::Blind { blind_for: None }),
        }
        if node.tasks.stopping.is_cancelled() {
            return Err(EndReason::ShutDown);
        }
        Ok(sleep)
    }
}

/// Resolves after the next JWKS refresh. Never resolves for a verdict from a provider, which has no JWKS.
async fn next_refresh(refreshes: &mut Option<watch::Receiver<CompletedRefresh>>) {
    match refreshes {
        Some(refreshes) => drop(refreshes.changed().await),
        None => std::future::pending().await,
    }
}
