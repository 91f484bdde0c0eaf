//! The snapshot, which is a node's revocations on its disk, and what a starting node waits for.
//!
//! A simulated snapshot is always readable.

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ChannelId;
use authmesh_proto::node::{RevocationSummary, SnapshotState};
use authmesh_proto::statement::Revocation;
use authmesh_proto::time::Now;

use super::{Node, Output};
use crate::names;
use crate::rules::Defect;

impl Node {
    /// Loads the snapshot, before the first tick. With `is_existing` (the setting `cluster.existing`), the node assumes
    /// that revocations exist, and does not serve without them.
    pub fn start(&mut self, now: Now, snapshot: &[Revocation], is_existing: bool) {
        for revocation in snapshot {
            let mut revocations = self.shared.revocations.borrow_mut();
            revocations.apply_from_snapshot(now, revocation.clone(), names::namer());
            self.outputs
                .push(Output::RevocationApplied(revocation.key, revocation.not_before));
        }
        self.has_snapshot = !snapshot.is_empty();
        if self.has_snapshot {
            // Lets the node serve these revocations, and makes the members fetch them.
            self.machine.restored();
        }
        let state = SnapshotState::Complete {
            is_empty: snapshot.is_empty(),
        };
        let evidence = (is_existing && !self.rules.has_defect(Defect::ExistingIgnored)).then(String::new);
        let is_alone = false;
        self.machine.decide_start(state, evidence, is_alone);
    }

    /// Makes the node wait for the revocations in its state file. Call it before the first tick.
    pub fn read_state_file(&mut self, summary: RevocationSummary) {
        match self.rules.has_defect(Defect::NewcomerTrusted) {
            true => self.machine.await_cluster(true),
            false => self.machine.await_revocations(summary),
        }
    }

    /// What a server without a snapshot writes to its state file, once its revocations are committed.
    #[must_use]
    pub fn state_file(&self) -> RevocationSummary {
        let samples = ChannelId::all().filter_map(|channel| self.revocations().longest_lived(channel));
        RevocationSummary::new(samples.collect())
    }

    /// Whether the node started with revocations from its disk.
    #[must_use]
    pub const fn has_snapshot(&self) -> bool {
        self.has_snapshot
    }

    /// What the node writes to its disk. `None` while it waits for the cluster's revocations.
    #[must_use]
    pub fn snapshot(&self) -> Option<Vec<Revocation>> {
        let table = self.revocations();
        let revocations = ChannelId::all().flat_map(|channel| table.of_channel(channel));
        // A `Tag` invalidates cached data, which does not survive a restart.
        let revocations = revocations.filter(|revocation| revocation.kind != ScopeKind::Tag);
        (!self.machine.awaits_cluster()).then(|| revocations.collect())
    }
}
