//! Unique, unpredictable nonces, derived from one random key that the caller provides.

use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use milena_base::ScramMechanism;

/// A generator of nonces.
pub struct Nonces {
    key: [u8; 32],
    counter: AtomicU64,
}

impl Nonces {
    pub fn new(key: [u8; 32]) -> Nonces {
        Nonces {
            key,
            counter: AtomicU64::new(0),
        }
    }

    /// Returns a new nonce of 32 characters.
    pub fn generate(&self) -> String {
        let count = self.counter.fetch_add(1, Ordering::Relaxed);
        let bytes = ScramMechanism::Sha256.hmac(&self.key, &[&count.to_be_bytes()]);
        BASE64_URL_SAFE_NO_PAD.encode(&bytes[..24])
    }
}
