//! The delegation token secret (KIP-48), from which a token's password is derived using its id.

use std::fmt;

use crate::ScramMechanism;

/// `delegation.token.secret.key`. It must be the same on all brokers and controllers.
#[derive(Clone)]
pub struct TokenSecret(Vec<u8>);

impl TokenSecret {
    pub fn new(key: &str) -> TokenSecret {
        TokenSecret(key.as_bytes().to_vec())
    }

    /// The 64-byte HMAC that a client presents to renew a token. Its Base64 form is the token's password.
    pub fn hmac(&self, token_id: &str) -> Vec<u8> {
        ScramMechanism::Sha512.hmac(&self.0, &[token_id.as_bytes()])
    }

    /// The lookup key of a token, used instead of its HMAC so that lookup timing reveals nothing about the HMAC.
    pub fn lookup_key(&self, hmac: &[u8]) -> Vec<u8> {
        ScramMechanism::Sha256.hmac(&self.0, &[hmac])
    }
}

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSecret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_the_hmac_that_apache_kafka_gives_it() {
        let hmac = TokenSecret::new("sesame").hmac("X6IY7d_tRA6k3PWFTCdk8w");
        assert_eq!(hmac.len(), 64);
        assert_eq!(hmac[..8], [0x54, 0x0c, 0xf4, 0x9f, 0x87, 0x56, 0xb3, 0x04]);
    }
}
