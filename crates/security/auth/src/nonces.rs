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

    /// Returns the salt of a SCRAM user that does not exist. It is the same for each call, and has the form of the
    /// salts that the tools create.
    pub(crate) fn decoy_salt(&self, mechanism: ScramMechanism, user: &str) -> String {
        let bytes = mechanism.hmac(&self.key, &[b"decoy salt of ", user.as_bytes()]);
        let digit = |byte: &u8| char::from_digit(u32::from(*byte) % 36, 36);
        bytes[..ScramMechanism::SALT_BYTES]
            .iter()
            .filter_map(digit)
            .collect()
    }
}
