//! What nobody can guess.

use std::fs::File;
use std::io::{self, Read};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

fn bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// 144 bits, as text that can stand in an address.
pub fn token() -> io::Result<String> {
    Ok(URL_SAFE_NO_PAD.encode(bytes::<18>()?))
}

/// Spreads a client's connections; not for secrets.
pub fn seed() -> io::Result<u64> {
    bytes().map(u64::from_le_bytes)
}
