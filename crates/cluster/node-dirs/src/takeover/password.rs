//! Passwords as brokers kept them in ZooKeeper: encrypted by a key that is made of `password.encoder.secret` (KIP-226, Kafka class
//! `PasswordEncoder`).

use std::collections::BTreeMap;

use aes::{Aes128, Aes192, Aes256};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cbc::Decryptor;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use milena_base::ScramMechanism;
use milena_config::Secret;

/// So many rounds take a second. Apache Kafka's brokers did 4,096.
const ITERATIONS_MAX: i32 = 1_000_000;
const CIPHER: &str = "AES/CBC/PKCS5Padding";

/// One of the secrets has to fit. What is no encrypted password is one that was never encrypted.
pub(super) fn decode(text: &str, secrets: &[Secret]) -> Result<String, String> {
    let fields = text.split(',').filter_map(|field| field.split_once(':'));
    let fields: BTreeMap<&str, &str> = fields.collect();
    if !fields.contains_key("encryptedPassword") {
        return Ok(text.to_owned());
    }
    if secrets.is_empty() {
        return Err(
            "the password is encrypted: the properties file has to name its password.encoder.secret"
                .into(),
        );
    }
    let encrypted = Encrypted::read(&fields)?;
    let mut tries = secrets.iter().filter_map(|secret| encrypted.decode(secret));
    tries.next().ok_or_else(|| {
        "the password can't be decrypted: password.encoder.secret is not the one that it was encrypted with".into()
    })
}

struct Encrypted {
    mechanism: ScramMechanism,
    salt: Vec<u8>,
    iterations: i32,
    key_bytes: usize,
    vector: Vec<u8>,
    password: Vec<u8>,
    /// Of the password, as Java counts it.
    length: usize,
}

impl Encrypted {
    fn read(fields: &BTreeMap<&str, &str>) -> Result<Encrypted, String> {
        let field = |name: &str| fields.get(name).copied().unwrap_or_default();
        let mechanism = match field("keyFactoryAlgorithm") {
            "PBKDF2WithHmacSHA256" => ScramMechanism::Sha256,
            "PBKDF2WithHmacSHA512" => ScramMechanism::Sha512,
            other => return Err(format!("a password's key by {other} can't be made here")),
        };
        let cipher = field("cipherAlgorithm");
        if cipher != CIPHER {
            return Err(format!("a password by {cipher} can't be decrypted here"));
        }
        let bytes = |name: &str| STANDARD.decode(field(name)).ok();
        let number = |name: &str| field(name).parse::<i32>().ok().filter(|n| *n > 0);
        let read = || {
            Some(Encrypted {
                mechanism,
                salt: bytes("salt")?,
                iterations: number("iterations").filter(|n| *n <= ITERATIONS_MAX)?,
                key_bytes: number("keyLength")? as usize / 8,
                vector: bytes("initializationVector")?,
                password: bytes("encryptedPassword")?,
                length: field("passwordLength").parse().ok()?,
            })
        };
        read().ok_or_else(|| "the encrypted password is damaged".into())
    }

    fn decode(&self, secret: &Secret) -> Option<String> {
        let secret = secret.reveal().as_bytes();
        let key = self.mechanism;
        let key = key.salted_password(secret, &self.salt, self.iterations);
        let key = key.get(..self.key_bytes)?;
        let plain = match self.key_bytes {
            16 => self.decrypt::<Aes128>(key),
            24 => self.decrypt::<Aes192>(key),
            32 => self.decrypt::<Aes256>(key),
            _ => None,
        }?;
        let plain = String::from_utf8(plain).ok()?;
        (plain.encode_utf16().count() == self.length).then_some(plain)
    }

    fn decrypt<C: BlockCipherDecrypt + KeyInit>(&self, key: &[u8]) -> Option<Vec<u8>> {
        let cipher = Decryptor::<C>::new_from_slices(key, &self.vector).ok()?;
        let mut plain = self.password.clone();
        let decrypted = cipher.decrypt_padded::<Pkcs7>(&mut plain).ok()?;
        Some(decrypted.to_vec())
    }
}
