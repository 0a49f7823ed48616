//! Decrypts passwords that brokers stored in ZooKeeper, with a key derived from `password.encoder.secret` (KIP-226,
//! Kafka class `PasswordEncoder`).

use std::collections::BTreeMap;

use aes::{Aes128, Aes192, Aes256};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cbc::Decryptor;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use milena_base::ScramMechanism;
use milena_config::Secret;

/// This many iterations take about a second. Apache Kafka's default was 4,096.
const ITERATIONS_MAX: i32 = 1_000_000;
const CIPHER: &str = "AES/CBC/PKCS5Padding";

/// Decrypts with any of the secrets. Text that is not in the encrypted format is a plaintext password.
pub(super) fn decode(text: &str, secrets: &[Secret]) -> Result<String, String> {
    let fields = text.split(',').filter_map(|field| field.split_once(':'));
    let fields: BTreeMap<&str, &str> = fields.collect();
    if !fields.contains_key("encryptedPassword") {
        return Ok(text.to_owned());
    }
    if secrets.is_empty() {
        return Err(
            "the password is encrypted: set password.encoder.secret in the properties file".into(),
        );
    }
    let encrypted = Encrypted::read(&fields)?;
    let mut attempts = secrets.iter().filter_map(|secret| encrypted.decode(secret));
    attempts.next().ok_or_else(|| {
        "the password can't be decrypted: it was encrypted with a different password.encoder.secret".into()
    })
}

struct Encrypted {
    mechanism: ScramMechanism,
    salt: Vec<u8>,
    iterations: i32,
    key_bytes: usize,
    vector: Vec<u8>,
    password: Vec<u8>,
    /// The password's length in UTF-16 units.
    length: usize,
}

impl Encrypted {
    fn read(fields: &BTreeMap<&str, &str>) -> Result<Encrypted, String> {
        let field = |name: &str| fields.get(name).copied().unwrap_or_default();
        let mechanism = match field("keyFactoryAlgorithm") {
            "PBKDF2WithHmacSHA256" => ScramMechanism::Sha256,
            "PBKDF2WithHmacSHA512" => ScramMechanism::Sha512,
            other => {
                return Err(format!(
                    "the key derivation algorithm {other} is not supported"
                ));
            }
        };
        let cipher = field("cipherAlgorithm");
        if cipher != CIPHER {
            return Err(format!("the password cipher {cipher} is not supported"));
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
