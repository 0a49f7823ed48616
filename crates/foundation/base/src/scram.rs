//! SCRAM key derivation (RFC 5802; Kafka's `ScramFormatter`), as pure functions.

use hmac::digest::KeyInit;
use hmac::{Hmac, Mac};
use sha2::{Digest, Sha256, Sha512};

/// A SCRAM mechanism that Kafka supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScramMechanism {
    Sha256,
    Sha512,
}

impl ScramMechanism {
    pub const ALL: [ScramMechanism; 2] = [ScramMechanism::Sha256, ScramMechanism::Sha512];
    pub const ITERATIONS_MIN: i32 = 4096;
    pub const ITERATIONS_MAX: i32 = 16_384;
    /// The characters of a salt that Kafka generates.
    pub const SALT_BYTES: usize = 25;

    /// The mechanism with this code in requests and records, or `None` if it is unknown.
    pub fn from_id(id: i8) -> Option<ScramMechanism> {
        ScramMechanism::ALL
            .into_iter()
            .find(|known| known.id() == id)
    }

    /// The mechanism with this SASL name.
    pub fn from_name(name: &str) -> Option<ScramMechanism> {
        ScramMechanism::ALL
            .into_iter()
            .find(|known| known.name() == name)
    }

    pub fn id(self) -> i8 {
        match self {
            ScramMechanism::Sha256 => 1,
            ScramMechanism::Sha512 => 2,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            ScramMechanism::Sha256 => "SCRAM-SHA-256",
            ScramMechanism::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// `Hi` of RFC 5802: PBKDF2 with one block.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: i32) -> Vec<u8> {
        match self {
            ScramMechanism::Sha256 => salted(keyed::<Hmac<Sha256>>(password), salt, iterations),
            ScramMechanism::Sha512 => salted(keyed::<Hmac<Sha512>>(password), salt, iterations),
        }
    }

    /// The client key, which a client proves that it has.
    pub fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, &[b"Client Key"])
    }

    /// The stored key: the hash of the client key, which a server keeps to verify a client.
    pub fn stored_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hash(&self.client_key(salted_password))
    }

    /// The server key, with which a server authenticates itself.
    pub fn server_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, &[b"Server Key"])
    }

    /// The HMAC of the concatenated parts, with the mechanism's hash.
    pub fn hmac(self, key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
        match self {
            ScramMechanism::Sha256 => mac(keyed::<Hmac<Sha256>>(key), parts),
            ScramMechanism::Sha512 => mac(keyed::<Hmac<Sha512>>(key), parts),
        }
    }

    pub fn hash(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            ScramMechanism::Sha256 => Sha256::digest(bytes).to_vec(),
            ScramMechanism::Sha512 => Sha512::digest(bytes).to_vec(),
        }
    }
}

fn keyed<M: Mac + KeyInit>(key: &[u8]) -> M {
    <M as Mac>::new_from_slice(key).expect("HMAC takes keys of every length")
}

fn salted<M: Mac + Clone>(keyed: M, salt: &[u8], iterations: i32) -> Vec<u8> {
    let mut round = mac(keyed.clone(), &[salt, &[0, 0, 0, 1]]);
    let mut result = round.clone();
    for _ in 1..iterations {
        round = mac(keyed.clone(), &[&round]);
        for (byte, other) in result.iter_mut().zip(&round) {
            *byte ^= other;
        }
    }
    result
}

fn mac<M: Mac>(mut mac: M, parts: &[&[u8]]) -> Vec<u8> {
    for part in parts {
        mac.update(part);
    }
    mac.finalize().into_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_rfc_7677() {
        let salt = [
            0x5b, 0x6d, 0x99, 0x68, 0x9d, 0x12, 0x35, 0x8e, 0xec, 0xa0, 0x4b, 0x14, 0x12, 0x36,
            0xfa, 0x81,
        ];
        let mechanism = ScramMechanism::Sha256;
        let salted = mechanism.salted_password(b"pencil", &salt, 4096);
        let head = |bytes: Vec<u8>| bytes[..4].to_vec();
        assert_eq!(
            head(mechanism.stored_key(&salted)),
            [0x58, 0x6e, 0x5d, 0xf2]
        );
        assert_eq!(
            head(mechanism.server_key(&salted)),
            [0xc1, 0xf3, 0xcb, 0xc1]
        );
    }

    #[test]
    fn codes_and_names_match_kafka() {
        for mechanism in ScramMechanism::ALL {
            assert_eq!(ScramMechanism::from_id(mechanism.id()), Some(mechanism));
            assert_eq!(ScramMechanism::from_name(mechanism.name()), Some(mechanism));
        }
        assert_eq!(ScramMechanism::from_id(0), None);
    }
}
