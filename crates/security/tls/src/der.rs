//! The few DER structures that no dependency reads or writes for us.

use rustls::pki_types::PrivatePkcs8KeyDer;

pub const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
const OBJECT_IDENTIFIER: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;
/// `[0]` and `[1]`, constructed.
pub const CONTEXT: [u8; 2] = [0xa0, 0xa1];

/// 1.2.840.113549.1.7.1
const PKCS7_DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x07, 0x01];
/// 1.2.840.113549.1.12.10.1.2
const SHROUDED_KEY_BAG: &[u8] = &[
    0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x0c, 0x0a, 0x01, 0x02,
];

/// Encodes an element with this tag whose contents are the concatenated parts.
fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut bytes = vec![tag];
    match u8::try_from(length) {
        Ok(short @ ..0x80) => bytes.push(short),
        _ => {
            let long = length.to_be_bytes();
            let long = &long[long.iter().take_while(|byte| **byte == 0).count()..];
            bytes.push(0x80 | long.len() as u8);
            bytes.extend_from_slice(long);
        }
    }
    for part in parts {
        bytes.extend_from_slice(part);
    }
    bytes
}

/// Removes the first element from `bytes`, and returns its contents if it has this tag.
pub fn take<'a>(bytes: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    let (found, rest) = bytes.split_first()?;
    let (first, rest) = rest.split_first()?;
    let (length, rest) = match *first {
        short @ ..0x80 => (usize::from(short), rest),
        long => {
            let (digits, rest) = rest.split_at_checked(usize::from(long & 0x7f))?;
            let fits = (1..=4).contains(&digits.len());
            let length = digits
                .iter()
                .fold(0, |sum, digit| sum << 8 | usize::from(*digit));
            (fits.then_some(length)?, rest)
        }
    };
    let (contents, rest) = rest.split_at_checked(length)?;
    *bytes = rest;
    (*found == tag).then_some(contents)
}

/// Wraps an encrypted PKCS#8 key in a PKCS12 store.
pub fn store_of_encrypted_key(encrypted: &[u8]) -> Vec<u8> {
    let data = |contents: &[u8]| {
        let kind = element(OBJECT_IDENTIFIER, &[PKCS7_DATA]);
        let contents = element(CONTEXT[0], &[&element(OCTET_STRING, &[contents])]);
        element(SEQUENCE, &[&kind, &contents])
    };
    let kind = element(OBJECT_IDENTIFIER, &[SHROUDED_KEY_BAG]);
    let bag = element(SEQUENCE, &[&kind, &element(CONTEXT[0], &[encrypted])]);
    let safe = data(&element(SEQUENCE, &[&bag]));
    let version = element(INTEGER, &[&[3]]);
    element(SEQUENCE, &[&version, &data(&element(SEQUENCE, &[&safe]))])
}

/// Adds the public key to an elliptic-curve private key: Java omits it, and ring requires it. Returns `None` for other
/// key types.
pub fn with_public_key(
    key: &PrivatePkcs8KeyDer<'_>,
    public: &[u8],
) -> Option<PrivatePkcs8KeyDer<'static>> {
    let mut fields = take(&mut key.secret_pkcs8_der(), SEQUENCE)?;
    take(&mut fields, INTEGER)?;
    let algorithm = take(&mut fields, SEQUENCE)?;
    let mut inner = take(&mut take(&mut fields, OCTET_STRING)?, SEQUENCE)?;
    take(&mut inner, INTEGER)?;
    let secret = take(&mut inner, OCTET_STRING)?;
    let public = element(CONTEXT[1], &[&element(BIT_STRING, &[&[0], public])]);
    let secret = element(OCTET_STRING, &[secret]);
    let inner = element(SEQUENCE, &[&element(INTEGER, &[&[1]]), &secret, &public]);
    let whole = [
        &element(INTEGER, &[&[0]])[..],
        &element(SEQUENCE, &[algorithm]),
        &element(OCTET_STRING, &[&inner]),
    ];
    Some(element(SEQUENCE, &whole).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_round_trip_and_truncated_ones_are_rejected() {
        for length in [0, 1, 127, 128, 255, 256, 70_000] {
            let contents = vec![7; length];
            let whole = element(SEQUENCE, &[&contents]);
            let mut rest = &whole[..];
            assert_eq!(take(&mut rest, SEQUENCE), Some(&contents[..]));
            assert!(rest.is_empty());
            assert_eq!(take(&mut &whole[..whole.len() - 1], SEQUENCE), None);
            assert_eq!(take(&mut &whole[..], INTEGER), None);
        }
        assert_eq!(take(&mut &[SEQUENCE, 0x89][..], SEQUENCE), None);
    }
}
