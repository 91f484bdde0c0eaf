//! The `authmesh doctor` check of the key ring file.

use authmesh_core::KeyRing;

use super::report::Findings;
use crate::cli::common::text::{count, path_name};
use crate::config::Config;
use authmesh_core::keyring::{RingFile, is_open_to_others};

/// Returns the key ring if one is configured and can be read.
pub(super) fn check(config: &Config, report: &mut Findings) -> Option<KeyRing> {
    report.topic = "key ring";
    let Some(path) = &config.cluster.key_ring_file else {
        report.info("no key ring file: each process creates its own key ring, which is fine for a single node");
        return None;
    };

    let name = path_name(path);
    let ring = RingFile::read(path).map_err(|error| error.to_string());
    let ring = match ring.and_then(|file| file.ring()) {
        Ok(ring) => ring,
        Err(reason) => {
            report.fail(reason, "Create one with `authmesh keyring generate`.");
            return None;
        }
    };

    if is_open_to_others(path) {
        report.warn(
            format!("key ring {name}: users other than its owner can read it"),
            "Run `chmod 600` on it, or mount the secret with mode 0400.",
        );
    }

    let other_keys = match ring.key_ids().len().saturating_sub(1) {
        0 => String::new(),
        number => format!(
            ", {}",
            count(number as u64, "other key only decrypts", "other keys only decrypt")
        ),
    };
    if let Some(encryption_key) = ring.key_ids().next() {
        report.ok(format!("key ring {name}: key {encryption_key} encrypts{other_keys}"));
    }
    Some(ring)
}
