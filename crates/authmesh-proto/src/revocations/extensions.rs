//! Interns the extensions of revocations. Two forms of revocation need extra data, an [`Extension`]: one that matches a
//! JWT claim, and one with a condition such as "only tokens of this client". The extension has the issuer and JSON
//! pointer of each claim ([`ClaimLocation`]), and what the condition tests. Many revocations share each extension.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;

use super::table::Slab;
use crate::ident::ScopeId;
use crate::statement::{ClaimLocation, Extension};

#[derive(Debug, Default)]
pub(super) struct Extensions {
    indexes: BTreeMap<Arc<Extension>, u32>,
    slab: Slab<SharedExtension>,
}

#[derive(Debug)]
struct SharedExtension {
    extension: Arc<Extension>,
    ref_count: u32,
}

impl Extensions {
    /// Interns an extension and increments its reference count. Returns its index.
    ///
    /// The revocation table stores the index in 24 bits. That is enough: 16 million extensions would not fit in memory.
    pub(super) fn acquire(&mut self, extension: &Arc<Extension>) -> u32 {
        if let Some(index) = self.indexes.get(extension)
            && let Some(entry) = self.slab.get_mut(*index)
        {
            entry.ref_count += 1;
            return *index;
        }
        let index = self.slab.insert(SharedExtension {
            extension: Arc::clone(extension),
            ref_count: 1,
        });
        self.indexes.insert(Arc::clone(extension), index);
        index
    }

    pub(super) fn get(&self, index: u32) -> Option<&Arc<Extension>> {
        self.slab.get(index).map(|entry| &entry.extension)
    }

    /// Decrements a reference count. `None`, for a revocation without an extension, does nothing.
    pub(super) fn release(&mut self, index: Option<u32>) {
        let Some(index) = index else { return };
        let Some(entry) = self.slab.get_mut(index) else { return };
        entry.ref_count -= 1;
        if entry.ref_count == 0
            && let Some(entry) = self.slab.remove(index)
        {
            self.indexes.remove(&entry.extension);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.indexes.is_empty()
    }

    /// The extensions that refer to claims of an issuer, which is given by its keyed hash.
    pub(super) fn for_issuer(&self, issuer: ScopeId) -> impl Iterator<Item = &Extension> {
        // Extensions sort by the issuer of their claims, so start at the lowest possible extension of this issuer.
        // The check for an empty map only avoids an allocation.
        let first = (!self.is_empty()).then(|| Extension {
            claims: vec![ClaimLocation {
                issuer,
                pointer: String::new(),
            }],
            condition: None,
        });
        let rest = first.map(|first| self.indexes.range::<Extension, _>(first..));
        let extensions = rest.into_iter().flatten().map(|(extension, _)| &**extension);
        extensions.take_while(move |extension| extension.claims.first().is_some_and(|claim| claim.issuer == issuer))
    }
}
