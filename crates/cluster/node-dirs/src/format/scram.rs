//! `--add-scram`: a user's credential, with which the first controller begins. RFC 5802, Kafka class `ScramParser`.

use std::collections::BTreeMap;

use base64::engine::GeneralPurpose;
use base64::{Engine, alphabet};
use bytes::Bytes;
use milena_base::java::LENIENT_BASE64;
use milena_base::{Prng, ScramMechanism};
use milena_protocol::UserScramCredentialRecord;

use super::FormatError;

const ITERATIONS_DEFAULT: i32 = 4096;
const ITERATIONS_MIN: i32 = ScramMechanism::ITERATIONS_MIN;
const ITERATIONS_MAX: i32 = ScramMechanism::ITERATIONS_MAX;
const SALT_BYTES: usize = ScramMechanism::SALT_BYTES;

/// Parses `SCRAM-SHA-256=[name=alice,password=…]`. `iterations`, `salt` and `saltedpassword` (in base64) are optional.
/// Without a salt, a random one is used.
pub(super) fn credential(
    argument: &str,
    prng: &mut Prng,
) -> Result<UserScramCredentialRecord, FormatError> {
    let (mechanism, body) = split_mechanism(argument.trim())?;
    let mut parts = components(body)?;
    let Some(name) = parts.remove("name") else {
        return FormatError::reject("You must supply 'name' to add-scram");
    };
    let salt = match parts.remove("salt") {
        Some(salt) => Some(base64(&salt).ok_or_else(|| decode_error("salt", &salt))?),
        None => None,
    };
    let iterations = iterations(parts.remove("iterations"), mechanism)?;
    let password = parts.remove("password");
    let salted = match (&password, parts.remove("saltedpassword")) {
        (None, None) => {
            return FormatError::reject(
                "You must supply one of 'password' or 'saltedpassword' to add-scram",
            );
        }
        (None, Some(_)) if salt.is_none() => {
            return FormatError::reject(
                "You must supply 'salt' with 'saltedpassword' to add-scram",
            );
        }
        (None, Some(salted)) => {
            let decoded = base64(&salted);
            // The value is as secret as the password, so the error does not repeat it.
            Some(decoded.ok_or_else(|| decode_error("saltedPassword", "(not base64)"))?)
        }
        (Some(_), _) => None,
    };
    if !parts.is_empty() {
        let unknown: Vec<String> = parts.into_keys().collect();
        return FormatError::reject(format!(
            "Unknown SCRAM configurations: {}",
            unknown.join(", ")
        ));
    }
    let salt = salt.unwrap_or_else(|| random_salt(prng));
    let salted = salted.unwrap_or_else(|| {
        mechanism.salted_password(password.unwrap_or_default().as_bytes(), &salt, iterations)
    });
    Ok(UserScramCredentialRecord {
        name: name.into(),
        mechanism: mechanism.id(),
        salt: Bytes::from(salt),
        stored_key: Bytes::from(mechanism.stored_key(&salted)),
        server_key: Bytes::from(mechanism.server_key(&salted)),
        iterations,
    })
}

fn decode_error(field: &str, value: &str) -> FormatError {
    FormatError::Rejected(format!("Failed to decode given {field}: {value}"))
}

fn split_mechanism(argument: &str) -> Result<(ScramMechanism, &str), FormatError> {
    let Some((name, body)) = argument.split_once('=') else {
        // The argument may be a password.
        return FormatError::reject("Failed to find equals sign in SCRAM argument");
    };
    let Some(mechanism) = ScramMechanism::from_name(name) else {
        return FormatError::reject(format!("The add-scram mechanism {name} is not supported."));
    };
    let Some(body) = body.strip_prefix('[') else {
        return FormatError::reject("Expected configuration string to start with [");
    };
    match body.strip_suffix(']') {
        Some(body) => Ok((mechanism, body)),
        None => FormatError::reject("Expected configuration string to end with ]"),
    }
}

fn components(body: &str) -> Result<BTreeMap<String, String>, FormatError> {
    let mut parts = BTreeMap::new();
    for component in body.split(',') {
        let Some((key, value)) = component.split_once('=') else {
            return FormatError::reject("No equals sign found in a SCRAM component");
        };
        let value = value.strip_circumfix('"', '"').unwrap_or(value);
        parts.insert(key.to_owned(), value.to_owned());
    }
    Ok(parts)
}

fn iterations(value: Option<String>, mechanism: ScramMechanism) -> Result<i32, FormatError> {
    let Some(text) = value else {
        return Ok(ITERATIONS_DEFAULT);
    };
    let name = mechanism.name().replace('-', "_");
    match text.parse::<i32>() {
        Err(_) => FormatError::reject(format!("Failed to parse iterations count: {text}")),
        Ok(count) if count < ITERATIONS_MIN => FormatError::reject(format!(
            "The 'iterations' value must be >= {ITERATIONS_MIN} for add-scram using {name}"
        )),
        Ok(count) if count > ITERATIONS_MAX => FormatError::reject(format!(
            "The 'iterations' value must be <= {ITERATIONS_MAX} for add-scram using {name}"
        )),
        Ok(count) => Ok(count),
    }
}

/// A random salt of letters and digits, as Kafka's.
fn random_salt(prng: &mut Prng) -> Vec<u8> {
    const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let digit = |_| DIGITS[prng.below(36) as usize];
    (0..SALT_BYTES).map(digit).collect()
}

fn base64(text: &str) -> Option<Vec<u8>> {
    GeneralPurpose::new(&alphabet::STANDARD, LENIENT_BASE64)
        .decode(text)
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(argument: &str) -> Result<UserScramCredentialRecord, String> {
        credential(argument, &mut Prng::new(1)).map_err(|error| error.to_string())
    }

    // Apache Kafka 4.4.0 wrote these values for the same arguments.
    #[test]
    fn derived_scram_keys_are_kafkas() {
        let admin = parse(r#"SCRAM-SHA-256=[name=admin,password=secret,salt="MTIzNDU2Nzg5MA=="]"#);
        let admin = admin.unwrap();
        assert_eq!(admin.mechanism, 1);
        assert_eq!(&admin.salt[..], b"1234567890");
        let stored = base64("/YBUJrGa5qi7OqvaYQVwlvJYP3wkzU2PzdNY1RC5N7c=").unwrap();
        let server = base64("biw000a7uQtoXDZ0G+OnM3fepwNF7mHoNe3I2rsgkb4=").unwrap();
        assert_eq!(&admin.stored_key[..], stored);
        assert_eq!(&admin.server_key[..], server);
        let bob = parse(
            r#"SCRAM-SHA-512=[name=bob,iterations=8192,salt="MTIzNDU2Nzg5MA==",saltedpassword="MTIzNDU2Nzg5MA=="]"#,
        );
        let bob = bob.unwrap();
        let stored = "dppsFrVGYoAVcVpq9abMa1mm9D2A893w8Ge8NwtTN0SJ5kmfg+kVcgwvh/23TVfL6hDbfMl+ae34Jn2oXGMnHQ==";
        assert_eq!(&bob.stored_key[..], base64(stored).unwrap());
        assert_eq!((bob.mechanism, bob.iterations), (2, 8192));
    }

    #[test]
    fn invalid_arguments_are_rejected_without_repeating_secrets() {
        for (argument, word) in [
            ("SCRAM-SHA-256", "equals sign"),
            ("MD5=[name=a,password=hush]", "not supported"),
            ("SCRAM-SHA-256=name=a,password=hush", "start with ["),
            ("SCRAM-SHA-256=[name=a,password=hush", "end with ]"),
            ("SCRAM-SHA-256=[password=hush]", "'name'"),
            ("SCRAM-SHA-256=[name=a]", "'password' or 'saltedpassword'"),
            ("SCRAM-SHA-256=[name=a,saltedpassword=hush]", "'salt'"),
            ("SCRAM-SHA-256=[name=a,password=hush,salt=!]", "salt"),
            (
                "SCRAM-SHA-256=[name=a,password=hush,iterations=1]",
                ">= 4096",
            ),
            (
                "SCRAM-SHA-256=[name=a,password=hush,iterations=20000]",
                "<= 16384",
            ),
            ("SCRAM-SHA-256=[name=a,password=hush,color=red]", "color"),
            ("SCRAM-SHA-256=[name=a,hush]", "No equals sign"),
        ] {
            let error = parse(argument).unwrap_err();
            assert!(error.contains(word), "{argument}: {error}");
            assert!(!error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn a_random_salt_is_used_if_none_is_given() {
        let record = parse("SCRAM-SHA-256=[name=a,password=hush]").unwrap();
        assert_eq!(record.salt.len(), SALT_BYTES);
        assert_eq!(record.iterations, ITERATIONS_DEFAULT);
    }
}
