//! How a broker's console proves to every broker that it connects on behalf of a user at another address.
//!
//! Each broker process has an Ed25519 key, and the incarnation id in its registration is a hash of the public key. Only
//! principals with CLUSTER_ACTION can register a broker, so the metadata identifies the keys of the cluster's nodes
//! without holding a secret or needing a field that Apache Kafka's controllers would drop.
//!
//! A claim is valid for one user and expires, which limits its use to an eavesdropper who can log in as that user.
//!
//! Format 0, big-endian: version (1 byte), broker id (4), expiry in milliseconds since the epoch (8), IPv6 or
//! IPv4-mapped address (16), public key (32), user name (any length), signature of all preceding bytes (64).

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use bytes::{Buf, BufMut, Bytes};
use milena_base::{BrokerId, Timestamp, Uuid};
use ring::digest::{SHA256, digest};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

const VERSION: u8 = 0;
const KEY_BYTES: usize = 32;
const HEADER_BYTES: usize = 1 + 4 + 8 + 16 + KEY_BYTES;
const SIGNATURE_BYTES: usize = 64;
/// A claim is used at once, so this is mostly the tolerated difference between two brokers' clocks.
const LIFETIME_MS: i64 = 15 * 60 * 1000;
/// The leading bytes of an incarnation id are random, because a process may register more than once.
const NONCE_BYTES: usize = 4;

/// The user on whose behalf a console connects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedClient {
    pub address: IpAddr,
    /// The name of the principal, without its type.
    pub user: String,
}

/// Why a broker rejects a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidClaim {
    Malformed,
    /// The key is not that of a registered broker, or the signature is wrong.
    NotFromBroker,
    Expired,
}

impl fmt::Display for InvalidClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            InvalidClaim::Malformed => "it is malformed",
            InvalidClaim::NotFromBroker => "it is not signed by a registered broker",
            InvalidClaim::Expired => "it has expired; check the clocks of the brokers",
        })
    }
}

/// The key with which this process signs claims.
pub struct ForwardingKey(Ed25519KeyPair);

impl fmt::Debug for ForwardingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ForwardingKey")
    }
}

impl ForwardingKey {
    /// `seed` must be secret and unpredictable.
    pub fn new(seed: [u8; 32]) -> ForwardingKey {
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed);
        ForwardingKey(pair.expect("any 32 bytes are a seed"))
    }

    /// Turns a random id into an incarnation id that identifies this key.
    pub fn incarnation(&self, random: Uuid) -> Uuid {
        incarnation(self.0.public_key().as_ref(), random)
    }

    /// Returns the claim that the broker `node` connects on behalf of `client`.
    pub fn sign(&self, node: BrokerId, client: &ForwardedClient, now: Timestamp) -> Bytes {
        let address = match client.address {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        let mut claim = vec![VERSION];
        claim.put_i32(node.0);
        claim.put_i64(now.0.saturating_add(LIFETIME_MS));
        claim.put_u128(address.to_bits());
        claim.put_slice(self.0.public_key().as_ref());
        claim.put_slice(client.user.as_bytes());
        let signature = self.0.sign(&claim);
        claim.put_slice(signature.as_ref());
        claim.into()
    }
}

impl ForwardedClient {
    /// Verifies a claim. `registered` returns the incarnation id of a registered broker.
    pub fn verify(
        claim: &[u8],
        registered: impl FnOnce(BrokerId) -> Option<Uuid>,
        now: Timestamp,
    ) -> Result<ForwardedClient, InvalidClaim> {
        if claim.len() < HEADER_BYTES + SIGNATURE_BYTES || claim[0] != VERSION {
            return Err(InvalidClaim::Malformed);
        }
        let (signed, signature) = claim.split_at(claim.len() - SIGNATURE_BYTES);
        let mut fields = &signed[1..];
        let node = BrokerId(fields.get_i32());
        let expiry = Timestamp(fields.get_i64());
        let address = Ipv6Addr::from_bits(fields.get_u128()).to_canonical();
        let (key, user) = fields.split_at(KEY_BYTES);
        let is_registered = registered(node).is_some_and(|id| incarnation(key, id) == id);
        let key = UnparsedPublicKey::new(&ED25519, key);
        if !is_registered || key.verify(signed, signature).is_err() {
            return Err(InvalidClaim::NotFromBroker);
        }
        if expiry <= now {
            return Err(InvalidClaim::Expired);
        }
        let user = String::from_utf8(user.to_vec()).map_err(|_| InvalidClaim::Malformed)?;
        Ok(ForwardedClient { address, user })
    }
}

fn incarnation(public_key: &[u8], Uuid(mut id): Uuid) -> Uuid {
    let (nonce, rest) = id.split_at_mut(NONCE_BYTES);
    let hash = digest(&SHA256, &[&*nonce, public_key].concat());
    rest.copy_from_slice(&hash.as_ref()[..16 - NONCE_BYTES]);
    Uuid(id)
}

/// What a console needs from the broker in whose process it runs.
pub trait LocalBroker: fmt::Debug + Send + Sync {
    /// Returns a claim for a connection that is about to be opened.
    fn sign_claim(&self, client: &ForwardedClient) -> Bytes;

    /// Returns the SASL mechanism to try for this user and password, if the listener has one that uses passwords.
    fn mechanism_for(&self, listener: &str, user: &str, password: &str) -> Option<&'static str>;

    /// The user of an OAuth token, if the listener accepts it.
    fn token_subject(&self, listener: &str, token: &str) -> Option<String>;

    /// The node's audit log, if it has one.
    fn audit_log(&self) -> Option<std::sync::Arc<crate::AuditLog>>;

    /// The time on the node's clocks.
    fn now(&self) -> milena_base::Now;

    /// Whether every other active broker has this listener at an address that is usable from this broker.
    fn reaches_every_broker(&self, listener: &str) -> bool;

    /// Returns the current value of a listener's TLS setting. This includes dynamic changes and the current contents
    /// of a file that a config provider refers to, and fails if that file cannot be read.
    fn tls_setting(&self, listener: &str, key: &str) -> Result<Option<String>, String>;
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: BrokerId = BrokerId(3);
    const NOW: Timestamp = Timestamp(1_700_000_000_000);

    fn bob(address: &str) -> ForwardedClient {
        ForwardedClient {
            address: address.parse().expect("an address"),
            user: "bob".into(),
        }
    }

    fn broker_key() -> ForwardingKey {
        ForwardingKey::new([1; 32])
    }

    fn verify(claim: &[u8], now: Timestamp) -> Result<ForwardedClient, InvalidClaim> {
        let id = broker_key().incarnation(Uuid([9; 16]));
        ForwardedClient::verify(claim, |node| (node == NODE).then_some(id), now)
    }

    #[test]
    fn a_claim_of_a_registered_broker_is_valid_until_it_expires() {
        for client in [bob("192.0.2.7"), bob("2001:db8::7")] {
            let claim = broker_key().sign(NODE, &client, NOW);
            assert_eq!(verify(&claim, NOW), Ok(client));
            let late = Timestamp(NOW.0 + LIFETIME_MS);
            assert_eq!(verify(&claim, late), Err(InvalidClaim::Expired));
        }
    }

    #[test]
    fn a_claim_with_another_key_or_broker_is_rejected() {
        let client = bob("192.0.2.7");
        for claim in [
            ForwardingKey::new([2; 32]).sign(NODE, &client, NOW),
            broker_key().sign(BrokerId(4), &client, NOW),
        ] {
            assert_eq!(verify(&claim, NOW), Err(InvalidClaim::NotFromBroker));
        }
    }

    #[test]
    fn a_changed_or_truncated_claim_is_rejected() {
        let claim = broker_key().sign(NODE, &bob("192.0.2.7"), NOW);
        for at in 0..claim.len() {
            let mut changed = claim.to_vec();
            changed[at] ^= 1;
            assert!(verify(&changed, NOW).is_err(), "byte {at}");
            assert!(verify(&claim[..at], NOW).is_err(), "{at} bytes");
        }
    }

    #[test]
    fn one_key_has_many_incarnation_ids() {
        let ids = [1, 2].map(|byte| broker_key().incarnation(Uuid([byte; 16])));
        assert_ne!(ids[0], ids[1]);
    }
}
