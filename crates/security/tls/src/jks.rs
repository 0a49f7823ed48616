//! Reads Java's JKS and JCEKS stores.

use sha1::{Digest, Sha1};

use crate::der::{self, OCTET_STRING, SEQUENCE};
use crate::error::FormatError;
use crate::jceks;
use crate::store::OpenError;

/// The first bytes of a JKS file.
pub const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// The first bytes of a JCEKS file, which differs from JKS in how it encrypts keys.
pub const JCEKS_MAGIC: [u8; 4] = [0xce; 4];

/// Java includes this constant in the digest of a store.
const STORE_SALT: &[u8] = b"Mighty Aphrodite";
const DIGEST_BYTES: usize = 20;

/// The entries of a store, borrowed from the file.
#[derive(Default)]
pub struct Jks<'a> {
    pub keys: Vec<ProtectedKey<'a>>,
    pub trusted: Vec<&'a [u8]>,
}

/// A private key that is encrypted with its own password.
pub struct ProtectedKey<'a> {
    is_jceks: bool,
    protected: &'a [u8],
    /// Starts with the leaf certificate.
    pub chain: Vec<&'a [u8]>,
}

/// Reads a store. As in Java, its integrity is checked only if a password is given.
pub fn read<'a>(file: &'a [u8], password: Option<&str>) -> Result<Jks<'a>, OpenError> {
    let corrupt = || OpenError::Format(FormatError::CorruptJks);
    let (contents, digest) = file
        .split_last_chunk::<DIGEST_BYTES>()
        .ok_or_else(corrupt)?;
    if let Some(password) = password {
        let mut sha1 = Sha1::new();
        sha1.update(utf16(password));
        sha1.update(STORE_SALT);
        sha1.update(contents);
        if sha1.finalize()[..] != digest[..] {
            return Err(OpenError::StorePassword);
        }
    }
    let is_jceks = file.starts_with(&JCEKS_MAGIC);
    let mut reader = Reader(contents.get(MAGIC.len()..).ok_or_else(corrupt)?);
    entries(&mut reader, is_jceks).ok_or_else(corrupt)
}

fn entries<'a>(reader: &mut Reader<'a>, is_jceks: bool) -> Option<Jks<'a>> {
    let has_type_names = reader.u32()? >= 2;
    let mut store = Jks::default();
    for _ in 0..reader.u32()? {
        let kind = reader.u32()?;
        reader.text()?;
        reader.bytes(8)?; // The creation time.
        match kind {
            1 => {
                let protected = reader.long_bytes()?;
                let mut chain = Vec::new();
                for _ in 0..reader.u32()? {
                    chain.push(reader.certificate(has_type_names)?);
                }
                store.keys.push(ProtectedKey {
                    is_jceks,
                    protected,
                    chain,
                });
            }
            2 => store.trusted.push(reader.certificate(has_type_names)?),
            _ => return None,
        }
    }
    Some(store)
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let (bytes, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        let bytes = self.bytes(4)?.try_into().ok()?;
        Some(u32::from_be_bytes(bytes))
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = self.bytes(2)?.try_into().ok()?;
        self.bytes(usize::from(u16::from_be_bytes(length)))
    }

    fn long_bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()? as usize;
        self.bytes(length)
    }

    fn certificate(&mut self, has_type_names: bool) -> Option<&'a [u8]> {
        if has_type_names {
            self.text()?;
        }
        self.long_bytes()
    }
}

impl ProtectedKey<'_> {
    /// Decrypts the key to PKCS#8. JKS XORs the key with a stream of SHA-1 digests and appends a digest of the plain
    /// key.
    pub fn decrypt(&self, password: &str) -> Result<Vec<u8>, OpenError> {
        if self.is_jceks {
            return jceks::decrypt(self.protected, password);
        }
        let unsupported = || OpenError::Format(FormatError::UnsupportedEncryption);
        let mut fields = der::take(&mut &*self.protected, SEQUENCE).ok_or_else(unsupported)?;
        der::take(&mut fields, SEQUENCE).ok_or_else(unsupported)?;
        let protected = der::take(&mut fields, OCTET_STRING).ok_or_else(unsupported)?;
        let (salt, rest) = protected
            .split_at_checked(DIGEST_BYTES)
            .ok_or_else(unsupported)?;
        let (encrypted, check) = rest
            .split_last_chunk::<DIGEST_BYTES>()
            .ok_or_else(unsupported)?;
        let password = utf16(password);
        let digest = |bytes: &[u8]| {
            Sha1::new()
                .chain_update(&password)
                .chain_update(bytes)
                .finalize()
        };
        let mut key = Vec::with_capacity(encrypted.len());
        let mut stream = digest(salt);
        for piece in encrypted.chunks(DIGEST_BYTES) {
            key.extend(piece.iter().zip(stream).map(|(byte, other)| byte ^ other));
            stream = digest(&stream);
        }
        if digest(&key)[..] == check[..] {
            Ok(key)
        } else {
            Err(OpenError::KeyPassword)
        }
    }
}

/// Encodes a password as Java stores do.
fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}
