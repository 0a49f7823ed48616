//! Creates JSON Web Token signatures with a private key in PEM format.

use rustls::SignatureScheme;

use crate::der::{INTEGER, SEQUENCE, take};
use crate::error::Error;
use crate::{keys, store};

/// The length of each of the two integers in a P-256 signature.
const NUMBER_BYTES: usize = 32;

/// Signs a message with `RS256` or `ES256`.
pub fn sign(
    algorithm: &str,
    pem: &str,
    passphrase: Option<&str>,
    message: &[u8],
) -> Result<Vec<u8>, Error> {
    let scheme = match algorithm {
        "RS256" => SignatureScheme::RSA_PKCS1_SHA256,
        "ES256" => SignatureScheme::ECDSA_NISTP256_SHA256,
        _ => return Err(Error::UnsupportedAlgorithm(algorithm.to_owned())),
    };
    let key = store::private_key(pem, passphrase)?;
    let provider = keys::provider(&|_| None)?;
    let key = provider.key_provider.load_private_key(key);
    let key = key.map_err(Error::InvalidKey)?;
    let signer = key.choose_scheme(&[scheme]);
    let signer = signer.ok_or_else(|| Error::WrongKeyType(algorithm.to_owned()))?;
    let signature = signer.sign(message).map_err(Error::Crypto)?;
    match scheme {
        SignatureScheme::RSA_PKCS1_SHA256 => Ok(signature),
        _ => Ok(numbers(&signature).expect("rustls encodes ECDSA signatures in DER")),
    }
}

/// Converts an ECDSA signature from DER to the two fixed-length integers of RFC 7518, section 3.4.
fn numbers(mut der: &[u8]) -> Option<Vec<u8>> {
    let mut inner = take(&mut der, SEQUENCE)?;
    let mut numbers = Vec::with_capacity(2 * NUMBER_BYTES);
    for _ in 0..2 {
        let number = take(&mut inner, INTEGER)?;
        let zeros = number.len().saturating_sub(NUMBER_BYTES);
        let number = &number[zeros..];
        numbers.resize(numbers.len() + NUMBER_BYTES - number.len(), 0);
        numbers.extend_from_slice(number);
    }
    Some(numbers)
}
