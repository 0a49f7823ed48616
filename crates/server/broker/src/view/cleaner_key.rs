//! The source of the secrets with which the log cleaner hashes the keys of records.
//!
//! A client that knows such a secret can find two keys with the same hash, and the cleaner would then remove another
//! key's record. A `Prng` cannot supply the secrets, because the ids that clients see reveal its state.

use std::fmt;

use super::peer_logins::derive_key;

/// The argument of `derive_key`. Listener names are purposes too, but are in upper case.
const PURPOSE: &str = "log cleaner";

#[derive(Clone)]
pub struct CleanerKey([u8; 32]);

impl fmt::Debug for CleanerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CleanerKey")
    }
}

impl CleanerKey {
    /// `random_seed` must be secret and unpredictable.
    pub fn new(random_seed: &[u8; 32]) -> CleanerKey {
        CleanerKey(derive_key(random_seed, PURPOSE))
    }

    /// The secret of one cleaning. `nonce` makes it differ from those of the others, and may be public.
    pub fn secret(&self, nonce: u64) -> [u8; 16] {
        let key = derive_key(&self.0, &nonce.to_string());
        *key.first_chunk().expect("a key has 32 bytes")
    }
}
