//! Decrypts the private keys of a JCEKS store, which uses Java's proprietary PBEWithMD5AndTripleDES.

use cbc::Decryptor;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt, KeyIvInit};
use des::TdesEde3;
use md5::{Digest, Md5};

use crate::der::{INTEGER, OCTET_STRING, SEQUENCE, take};
use crate::error::FormatError;
use crate::store::OpenError;

/// Java's limit, which bounds the time for key derivation.
const ITERATIONS_MAX: u64 = 5_000_000;
const SALT_BYTES: usize = 8;
const KEY_BYTES: usize = 24;

/// Decrypts a key to PKCS#8.
pub fn decrypt(protected: &[u8], password: &str) -> Result<Vec<u8>, OpenError> {
    let unsupported = || OpenError::Format(FormatError::UnsupportedEncryption);
    let (salt, iterations, encrypted) = parts(protected).ok_or_else(unsupported)?;
    // Each half of the salt yields half of the derived bytes, which are the key followed by the IV.
    let mut derived = Vec::with_capacity(2 * Md5::output_size());
    for half in salt.chunks(SALT_BYTES / 2) {
        let mut mixed = half.to_vec();
        for _ in 0..iterations {
            let digest = Md5::new().chain_update(&mixed).chain_update(password);
            mixed = digest.finalize().to_vec();
        }
        derived.extend(mixed);
    }
    let (key, iv) = derived.split_at(KEY_BYTES);
    let cipher = Decryptor::<TdesEde3>::new_from_slices(key, iv);
    let cipher = cipher.expect("two MD5 digests are as long as a key and an IV");
    let mut plain = encrypted.to_vec();
    let plain = cipher.decrypt_padded::<Pkcs7>(&mut plain);
    // A wrong password yields valid padding once in 256 times, so the structure is checked too.
    let key = plain
        .ok()
        .filter(|key| take(&mut &**key, SEQUENCE).is_some());
    key.map(<[u8]>::to_vec).ok_or(OpenError::KeyPassword)
}

/// Returns the salt, the iteration count and the ciphertext.
fn parts(protected: &[u8]) -> Option<(&[u8], u64, &[u8])> {
    let mut fields = take(&mut &*protected, SEQUENCE)?;
    let mut algorithm = take(&mut fields, SEQUENCE)?;
    take(&mut algorithm, 0x06)?;
    let mut parameters = take(&mut algorithm, SEQUENCE)?;
    let salt = take(&mut parameters, OCTET_STRING)?;
    let digits = take(&mut parameters, INTEGER)?.iter();
    let count = digits
        .take(8)
        .fold(0, |sum, digit| sum << 8 | u64::from(*digit));
    let encrypted = take(&mut fields, OCTET_STRING)?;
    let is_supported = salt.len() == SALT_BYTES && count <= ITERATIONS_MAX;
    is_supported.then_some((salt, count, encrypted))
}
