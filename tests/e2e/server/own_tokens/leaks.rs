//! Searches what a node has sent or stored for a secret, also within its encrypted parts.

use authmesh_core::KeyRing;
use authmesh_proto::crypto::{Context, Kind, NONCE_BYTES, Sealer};
use aws_lc_rs::digest::{SHA256, SHA384, SHA512, digest};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};

const KINDS: [Kind; 9] = [
    Kind::Statement,
    Kind::Revocation,
    Kind::Record,
    Kind::Member,
    Kind::KeySet,
    Kind::Datagram,
    Kind::Snapshot,
    Kind::Notice,
    Kind::Statistics,
];
/// The version, the kind and the key ID of an envelope.
const PREFIX_BYTES: usize = 10;
const MAX_ENVELOPE_BYTES: usize = 16 * 1024;

/// The bytes, followed by the plaintext of every envelope within them, at any depth.
pub(super) fn with_plaintexts(bytes: &[u8], ring: &KeyRing) -> Vec<u8> {
    let sealer = Sealer::new(ring, "authmesh");
    let key_id = sealer.key_ids().next().unwrap();
    let mut all = bytes.to_vec();
    for (start, prefix) in bytes.windows(PREFIX_BYTES).enumerate() {
        let Some(kind) = KINDS
            .into_iter()
            .find(|kind| *kind as u8 == prefix[1] && prefix[2..] == key_id.0)
        else {
            continue;
        };
        let rest = &bytes[start + PREFIX_BYTES..bytes.len().min(start + MAX_ENVELOPE_BYTES)];
        let Some((nonce, ciphertext)) = rest.split_first_chunk::<NONCE_BYTES>() else {
            continue;
        };
        // With a stream cipher, encrypting again decrypts. That needs neither the envelope's context nor its length.
        let twice = sealer.seal(kind, &Context::new(), *nonce, ciphertext);
        all.extend(with_plaintexts(&twice[PREFIX_BYTES + NONCE_BYTES..], ring));
    }
    all
}

/// The secret and its plain hashes, as bytes and in the usual text forms.
pub(super) fn forms(secret: &str) -> Vec<Vec<u8>> {
    let hashes = [&SHA256, &SHA384, &SHA512].map(|hash| digest(hash, secret.as_bytes()).as_ref().to_vec());
    let spell = |bytes: Vec<u8>| {
        // A beginning is enough, so that truncated values are found too.
        let start = &bytes[..12];
        let listed = format!("{start:?}").replace(['[', ']'], "");
        let texts = [
            hex::encode(start),
            STANDARD_NO_PAD.encode(start),
            URL_SAFE_NO_PAD.encode(start),
        ];
        let texts = texts.into_iter().chain([listed.replace(' ', ""), listed]);
        texts
            .map(String::into_bytes)
            .chain([start.to_vec()])
            .collect::<Vec<_>>()
    };
    hashes.into_iter().chain([secret.into()]).flat_map(spell).collect()
}

pub(super) fn contains_any(haystack: &[u8], needles: &[Vec<u8>]) -> bool {
    // Searching a string is much faster than comparing windows, in a test that is not optimized.
    let haystack = hex::encode(haystack);
    needles.iter().any(|needle| haystack.contains(&hex::encode(needle)))
}
