//! The public keys of an issuer (RFC 7517), and the verification of signatures.

use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};
use serde_json::{Map, Value};

use super::jwt::{Jwt, decode};
use super::{OAuthError, json};

/// Issuers have only a few keys. A token without a key id is checked against each of them, which costs time.
const KEYS_MAX: usize = 100;
const POINT_UNCOMPRESSED: u8 = 4;
/// The members of a key that are used.
const MEMBERS: [&str; 10] = [
    "kty", "use", "key_ops", "kid", "alg", "crv", "n", "e", "x", "y",
];

#[derive(Default)]
pub struct KeySet(Vec<Key>);

struct Key {
    id: Option<String>,
    /// If set, the only algorithm that the key may be used with.
    algorithm: Option<String>,
    public: Public,
}

enum Public {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// The name of a curve, and a point on it.
    Point(&'static str, Vec<u8>),
}

/// A signature algorithm. Only public-key algorithms are supported: with `none` or HMAC, knowing the public key would
/// be enough to forge a token.
enum Algorithm {
    Rsa(&'static RsaParameters),
    Curve(&'static str, &'static dyn VerificationAlgorithm),
}

impl Algorithm {
    fn from_name(name: &str) -> Option<Algorithm> {
        Some(match name {
            "RS256" => Algorithm::Rsa(&RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Algorithm::Rsa(&RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Algorithm::Rsa(&RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Algorithm::Rsa(&RSA_PSS_2048_8192_SHA256),
            "PS384" => Algorithm::Rsa(&RSA_PSS_2048_8192_SHA384),
            "PS512" => Algorithm::Rsa(&RSA_PSS_2048_8192_SHA512),
            "ES256" => Algorithm::Curve("P-256", &ECDSA_P256_SHA256_FIXED),
            "ES384" => Algorithm::Curve("P-384", &ECDSA_P384_SHA384_FIXED),
            "EdDSA" => Algorithm::Curve("Ed25519", &ED25519),
            _ => return None,
        })
    }
}

/// Why a token's signature is rejected.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum SignatureError {
    #[error("the issuer's signing keys have not been loaded yet")]
    NoKeys,
    #[error("the token is not signed with a supported public-key algorithm")]
    Algorithm,
    /// No key has the token's key id and fits its algorithm.
    #[error("the issuer has no matching signing key")]
    UnknownKey,
    #[error("the token's signature is invalid")]
    Signature,
}

impl KeySet {
    /// Parses a JSON Web Key Set. Keys of unsupported types, and keys that are not meant for verifying, are skipped.
    pub fn parse(document: &[u8]) -> Result<KeySet, OAuthError> {
        let mut keys = Vec::new();
        let mut add = |key: Map<String, Value>| {
            keys.extend(Key::parse(&key));
            if keys.len() > KEYS_MAX {
                return Err(serde_core::de::Error::custom(format!(
                    "there are more than {KEYS_MAX} keys"
                )));
            }
            Ok(())
        };
        match json::each_in_list(document, "keys", &MEMBERS, &mut add) {
            Err(error) => Err(OAuthError::InvalidKeySet(error.to_string())),
            Ok(false) => Err(OAuthError::InvalidKeySet("it has no list of keys".into())),
            Ok(true) if keys.is_empty() => Err(OAuthError::NoSigningKey),
            Ok(true) => Ok(KeySet(keys)),
        }
    }

    pub fn check(&self, token: &Jwt<'_>) -> Result<(), SignatureError> {
        let name = token.header("alg").unwrap_or_default();
        let algorithm = Algorithm::from_name(name).ok_or(SignatureError::Algorithm)?;
        let id = token.header("kid");
        let fits = |key: &&Key| {
            (id.is_none() || key.id.as_deref() == id)
                && key.algorithm.as_deref().is_none_or(|only| only == name)
                && key.public.fits(&algorithm)
        };
        let mut candidates = self.0.iter().filter(fits).peekable();
        if candidates.peek().is_none() {
            return Err(SignatureError::UnknownKey);
        }
        let signed = token.signed.as_bytes();
        let signature = &token.signature;
        if candidates.any(|key| key.public.has_signed(&algorithm, signed, signature)) {
            Ok(())
        } else {
            Err(SignatureError::Signature)
        }
    }
}

impl Key {
    fn parse(key: &Map<String, Value>) -> Option<Key> {
        let text = |name: &str| key.get(name).and_then(Value::as_str);
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let may_verify = match key.get("key_ops") {
            None | Some(Value::Null) => true,
            Some(Value::Array(operations)) => {
                operations.iter().any(|operation| operation == "verify")
            }
            Some(_) => false,
        };
        if !may_verify {
            return None;
        }
        let bytes = |name: &str| text(name).and_then(decode);
        let public = match text("kty")? {
            "RSA" => Public::Rsa {
                modulus: without_zeros(bytes("n")?),
                exponent: without_zeros(bytes("e")?),
            },
            "EC" => {
                let (curve, length) = match text("crv")? {
                    "P-256" => ("P-256", 32),
                    "P-384" => ("P-384", 48),
                    _ => return None,
                };
                let mut point = vec![POINT_UNCOMPRESSED];
                for coordinate in [bytes("x")?, bytes("y")?] {
                    point.resize(
                        point.len() + length.max(coordinate.len()) - coordinate.len(),
                        0,
                    );
                    point.extend(coordinate);
                }
                Public::Point(curve, point)
            }
            "OKP" if text("crv")? == "Ed25519" => Public::Point("Ed25519", bytes("x")?),
            _ => return None,
        };
        Some(Key {
            id: text("kid").map(str::to_owned),
            algorithm: text("alg").map(str::to_owned),
            public,
        })
    }
}

fn without_zeros(number: Vec<u8>) -> Vec<u8> {
    number.into_iter().skip_while(|byte| *byte == 0).collect()
}

impl Public {
    fn fits(&self, algorithm: &Algorithm) -> bool {
        match (self, algorithm) {
            (Public::Rsa { .. }, Algorithm::Rsa(_)) => true,
            (Public::Point(curve, _), Algorithm::Curve(expected, _)) => curve == expected,
            _ => false,
        }
    }

    fn has_signed(&self, algorithm: &Algorithm, signed: &[u8], signature: &[u8]) -> bool {
        match (self, algorithm) {
            (Public::Rsa { modulus, exponent }, Algorithm::Rsa(parameters)) => {
                let n = modulus;
                let e = exponent;
                let key = RsaPublicKeyComponents { n, e };
                key.verify(parameters, signed, signature).is_ok()
            }
            (Public::Point(_, point), Algorithm::Curve(_, verifier)) => {
                let key = UnparsedPublicKey::new(*verifier, point);
                key.verify(signed, signature).is_ok()
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_rsa_signature_from_openssl_is_verified() {
        // Created with `openssl dgst -sha256 -sign`.
        let modulus = "mAgExsuTvsbf_fJabrfbLWVuo-BSPdJl23tqCX5PSHWZ5Qnwlf-AL1KiqrkPL01BGSAwpCBx4v25_aA1mxA0zQDPSyEB0ocza4itSBdeV5kDZH0iZloA6eTggVN_NbbYfCtOoLaFwweTWbEwJ5VqVZzJcaj8GuPuQ2EZdDkMkTQFh_vPIVEZkzgysUdnwTbktFRhizaGnrKK2gtAt0xVPbbRezNHV_PkszaY3umrJY3EjEVpu4MCXy42noQAML9aunKYht18N9_nI5_cwniPJ_YPrt67T4-JC8AhGn17UPzWoK5LhveptZ8lA199kJR16cDNgmQ1WkSw8_bU7zNBBQ";
        let token = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJqb2UifQ.SGwBruyYWfzs77XSZdiQQ-TJKhFGofOBwf11QXDVJA7nOX7ZINYx1gcPZHbome0DAKBO7SAjwl0lkcLVerLxKwwA95AubhwWrtQtizvViF9GlpuyPriL0MUhWOF_PW1DvuBNSFE-SniGiZwerB7uWRkOQkQqHH6jQXvjJMnIzRCvcLYra39As69GL65GkZ2SvZSX6fpEKmfDUd1Fr7ZAHJeVaQphvOdDqwer7QnJPKLq9WMKk1HVXQ9awKB2c-A1GtNPGs8xvVOpGkRWvdWg22eM3VDndnwiFztQ21nffWHZFWnZl3xFJulkSYp4S2vQzgAV3lwtlV5fZ7n1-2Bj1g";
        let keys = json!({"keys": [{"kty": "RSA", "n": modulus, "e": "AQAB"}]});
        let keys = KeySet::parse(keys.to_string().as_bytes()).unwrap();
        let check = |token| keys.check(&Jwt::parse(token).unwrap());
        assert_eq!(check(token), Ok(()));
        let other = token.replace("eyJzdWIiOiJqb2UifQ", "eyJzdWIiOiJqb24ifQ");
        assert_eq!(check(&other), Err(SignatureError::Signature));
    }

    #[test]
    fn a_key_must_be_meant_for_verifying_signatures() {
        for (member, value, is_used) in [
            ("key_ops", json!(["encrypt"]), false),
            ("key_ops", json!(["sign"]), false),
            ("key_ops", json!([]), false),
            ("key_ops", json!("verify"), false),
            ("key_ops", json!(["sign", "verify"]), true),
            ("use", json!("enc"), false),
            ("use", json!("sig"), true),
        ] {
            let keys = json!({"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB", member: value}]});
            let error = KeySet::parse(keys.to_string().as_bytes()).err();
            assert_eq!(
                error,
                (!is_used).then_some(OAuthError::NoSigningKey),
                "{keys}"
            );
        }
    }
}
