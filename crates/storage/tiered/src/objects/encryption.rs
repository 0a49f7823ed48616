//! The plugin's encryption: AES-256-GCM with a key for each segment, which is wrapped with an RSA key of the operator.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_stored_json::OrDefault;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rsa::pkcs8::{DecodePrivateKey, DecodePublicKey};
use rsa::rand_core::{TryCryptoRng, TryRng};
use rsa::{PrivateKey, PublicKey};
use sha3::Sha3_512;

use super::json::{EncryptionJson, KeyJson};
use super::{Invalid, invalid};
use crate::store::Runtime;

const TAG_BYTES: usize = 16;
const KEY_BYTES: usize = 32;
/// The bytes that encryption adds to a chunk.
pub(crate) const SEAL_BYTES: u32 = (NONCE_LEN + TAG_BYTES) as u32;

/// Why the configured keys cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyRingError {
    #[error("the public key of the pair {0} is not an RSA key in X.509 PEM format")]
    PublicKey(String),
    #[error("the private key of the pair {0} is not an unencrypted RSA key in PKCS#8 PEM format")]
    PrivateKey(String),
    #[error("the public and private keys of the pair {0} do not belong together")]
    Mismatch(String),
    #[error("the active key pair {0} is not among the key pairs")]
    UnknownActive(String),
}

/// The contents of the two files of a key pair.
pub struct KeyPairPem {
    pub id: String,
    pub public: String,
    pub private: String,
}

/// RSA key pairs by id. The active one encrypts new segments, and all of them decrypt.
#[derive(Clone)]
pub struct KeyRing {
    active: String,
    pairs: BTreeMap<String, PrivateKey>,
}

/// A data key as a manifest stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WrappedKey {
    pair: String,
    key: Vec<u8>,
    aad: Vec<u8>,
}

/// The key of one segment or blob.
pub(crate) struct DataKey {
    key: LessSafeKey,
    aad: Vec<u8>,
}

impl KeyRing {
    pub fn new(active: &str, pairs: &[KeyPairPem]) -> Result<KeyRing, KeyRingError> {
        let mut ring = KeyRing {
            active: active.to_owned(),
            pairs: BTreeMap::new(),
        };
        for pair in pairs {
            let id = || pair.id.clone();
            let public = der(&pair.public).and_then(|it| PublicKey::from_public_key_der(&it).ok());
            let public = public.ok_or_else(|| KeyRingError::PublicKey(id()))?;
            let private = der(&pair.private).and_then(|it| PrivateKey::from_pkcs8_der(&it).ok());
            let private = private.ok_or_else(|| KeyRingError::PrivateKey(id()))?;
            // Otherwise segments would be uploaded that can never be read.
            if *private.as_public_key() != public {
                return Err(KeyRingError::Mismatch(id()));
            }
            ring.pairs.insert(id(), private);
        }
        if !ring.pairs.contains_key(active) {
            return Err(KeyRingError::UnknownActive(active.to_owned()));
        }
        Ok(ring)
    }

    /// Creates a data key, and wraps it with the active pair.
    pub(crate) fn new_key(&self, runtime: &dyn Runtime) -> Result<(DataKey, WrappedKey), Invalid> {
        let mut key = [0; KEY_BYTES];
        let mut aad = vec![0; 32];
        runtime.fill_random(&mut key);
        runtime.fill_random(&mut aad);
        let pair = self.active.clone();
        let public = self.pairs[&self.active].as_public_key();
        let wrapped = public.oaep_encrypt_with_rng::<Sha3_512, _>(&mut Random(runtime), &key);
        let wrapped = wrapped
            .or_else(|error| invalid(format!("the key pair {pair} cannot encrypt: {error}")))?;
        let data_key = DataKey::new(&key, aad.clone())?;
        let key = wrapped;
        Ok((data_key, WrappedKey { pair, key, aad }))
    }

    pub(crate) fn has(&self, wrapped: &WrappedKey) -> bool {
        self.pairs.contains_key(&wrapped.pair)
    }

    pub(crate) fn is_active(&self, wrapped: &WrappedKey) -> bool {
        self.active == wrapped.pair
    }

    pub(crate) fn unwrap_key(
        &self,
        wrapped: &WrappedKey,
        runtime: &dyn Runtime,
    ) -> Result<DataKey, Invalid> {
        let key = self.pairs.get(&wrapped.pair).and_then(|private| {
            let key =
                private.oaep_decrypt_with_rng::<Sha3_512, _>(&mut Random(runtime), &wrapped.key);
            key.ok()
        });
        match key {
            Some(key) => DataKey::new(&key, wrapped.aad.clone()),
            None => invalid(format!(
                "the key pair {} does not decrypt its data key",
                wrapped.pair()
            )),
        }
    }
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.pairs.keys()).finish()
    }
}

/// The contents of the first PEM block. Like Java's readers, this accepts lines of any length.
fn der(pem: &str) -> Option<Vec<u8>> {
    let (_, rest) = pem.split_once("-----BEGIN ")?;
    let body = rest.split("-----").nth(1)?;
    STANDARD
        .decode(body.split_whitespace().collect::<String>())
        .ok()
}

impl WrappedKey {
    /// The id of the key pair, made safe for messages.
    pub fn pair(&self) -> String {
        self.pair.escape_debug().take(100).collect()
    }

    pub fn to_json(&self) -> OrDefault<KeyJson> {
        OrDefault(KeyJson {
            aad: STANDARD.encode(&self.aad),
            data_key: format!("{}:{}", self.pair, STANDARD.encode(&self.key)),
        })
    }

    /// Parses the value of `encryption`, which is null or absent for objects that are not encrypted.
    pub fn from_json(json: &EncryptionJson) -> Result<Option<WrappedKey>, Invalid> {
        let Some(OrDefault(json)) = json else {
            return Ok(None);
        };

        let parse = || {
            let (pair, key) = json.data_key.rsplit_once(':')?;
            Some(WrappedKey {
                pair: pair.to_owned(),
                key: STANDARD.decode(key).ok()?,
                aad: STANDARD.decode(&json.aad).ok()?,
            })
        };
        match parse() {
            None => invalid("its data key is malformed"),
            key => Ok(key),
        }
    }
}

impl DataKey {
    fn new(key: &[u8], aad: Vec<u8>) -> Result<DataKey, Invalid> {
        let key = UnboundKey::new(&AES_256_GCM, key);
        let key = LessSafeKey::new(key.or_else(|_| invalid("its data key is not an AES-256 key"))?);
        Ok(DataKey { key, aad })
    }

    /// Returns the nonce, the ciphertext and the tag. `context` is authenticated but not stored.
    pub fn seal(&self, mut bytes: Vec<u8>, context: &[u8], runtime: &dyn Runtime) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        runtime.fill_random(&mut nonce);
        bytes.reserve_exact(SEAL_BYTES as usize);
        let aad = Aad::from([&self.aad, context].concat());
        self.key
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut bytes)
            .expect("a chunk is far below the size limit of AES-GCM");
        bytes.splice(..0, nonce);
        bytes
    }

    /// Decrypts in place, and returns the plaintext.
    pub fn open<'a>(&self, sealed: &'a mut [u8], context: &[u8]) -> Result<&'a [u8], Invalid> {
        let opened = sealed.split_first_chunk_mut().and_then(|(nonce, rest)| {
            let aad = Aad::from([&self.aad, context].concat());
            let nonce = Nonce::assume_unique_for_key(*nonce);
            self.key.open_in_place(nonce, aad, rest).ok()
        });
        match opened {
            Some(plain) => Ok(plain),
            None => invalid("it cannot be decrypted"),
        }
    }
}

struct Random<'a>(&'a dyn Runtime);

impl TryRng for Random<'_> {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        self.try_next_u64().map(|value| value as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        let mut bytes = [0; 8];
        self.0.fill_random(&mut bytes);
        Ok(u64::from_le_bytes(bytes))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.0.fill_random(bytes);
        Ok(())
    }
}

impl TryCryptoRng for Random<'_> {}
