//! Kafka's `Uuid`: 16 bytes, written as URL-safe base64 without padding (22 characters).

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use base64::display::Base64Display;
use base64::engine::GeneralPurpose;
use base64::{DecodeError, Engine, alphabet};

use crate::Prng;
use crate::java::LENIENT_BASE64;

static BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT_BASE64);

/// Topic ids, directory ids, incarnation ids. Ordered by its bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Uuid(pub [u8; 16]);

/// The derived order is the same, but it calls `memcmp` at each step of a partition lookup.
impl Ord for Uuid {
    #[inline]
    fn cmp(&self, other: &Uuid) -> Ordering {
        u128::from_be_bytes(self.0).cmp(&u128::from_be_bytes(other.0))
    }
}

impl PartialOrd for Uuid {
    #[inline]
    fn partial_cmp(&self, other: &Uuid) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Uuid {
    /// No id (also `DirectoryId.MIGRATING`).
    pub const ZERO: Uuid = Uuid([0; 16]);
    /// `Uuid.ONE_UUID`: `DirectoryId.UNASSIGNED` and the id of the metadata topic.
    pub const ONE: Uuid = Uuid::from_parts(0, 1);
    /// The id of `__cluster_metadata` (`Uuid.METADATA_TOPIC_ID`).
    pub const METADATA_TOPIC: Uuid = Uuid::ONE;
    /// `DirectoryId.MIGRATING`: a replica from before directories were assigned.
    pub const DIRECTORY_MIGRATING: Uuid = Uuid::from_parts(0, 0);
    /// `DirectoryId.UNASSIGNED`: the broker has not yet reported the replica's directory.
    pub const DIRECTORY_UNASSIGNED: Uuid = Uuid::from_parts(0, 1);
    /// `DirectoryId.LOST`: the directory is gone.
    pub const DIRECTORY_LOST: Uuid = Uuid::from_parts(0, 2);

    pub const fn from_parts(high: u64, low: u64) -> Uuid {
        Uuid((((high as u128) << 64) | low as u128).to_be_bytes())
    }

    pub fn is_zero(self) -> bool {
        self == Uuid::ZERO
    }

    /// Whether the id is reserved and does not identify a directory (`DirectoryId.reserved`).
    pub fn is_reserved_directory(self) -> bool {
        self < Uuid::from_parts(0, 100)
    }

    /// The form of RFC 9562, such as `123e4567-e89b-12d3-a456-426614174000`.
    pub fn hyphenated(self) -> String {
        let mut text = format!("{:032x}", u128::from_be_bytes(self.0));
        for at in [20, 16, 12, 8] {
            text.insert(at, '-');
        }
        text
    }

    /// The reverse of [`Uuid::hyphenated`]. Capital letters are accepted too.
    pub fn from_hyphenated(text: &str) -> Option<Uuid> {
        let number = u128::from_str_radix(&text.replace('-', ""), 16).ok()?;
        Some(Uuid(number.to_be_bytes())).filter(|id| id.hyphenated().eq_ignore_ascii_case(text))
    }

    /// A random (version 4) id that is not reserved and whose text does not begin with `-`, as Kafka draws them.
    pub fn random(prng: &mut Prng) -> Uuid {
        loop {
            let mut bytes = [0; 16];
            prng.fill(&mut bytes);
            bytes[6] = (bytes[6] & 0x0f) | 0x40;
            bytes[8] = (bytes[8] & 0x3f) | 0x80;
            let id = Uuid(bytes);
            if id > Uuid::from_parts(0, 99) && !id.to_string().starts_with('-') {
                return id;
            }
        }
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Base64Display::new(&self.0, &BASE64))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The text is not the base64 encoding of 16 bytes. The messages match Kafka's `Uuid.fromString`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UuidError(pub String);

impl fmt::Display for UuidError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = &self.0;
        if text.len() > 24 {
            let start: String = text.chars().take(24).collect();
            return write!(
                f,
                "Input string with prefix `{start}` is too long to be decoded as a base64 UUID"
            );
        }
        let digits = text.trim_end_matches('=').as_bytes();
        match BASE64.decode(digits) {
            Err(DecodeError::InvalidByte(_, digit)) => {
                write!(f, "Illegal base64 character {digit:x}")
            }
            _ => write!(
                f,
                "Input string `{text}` decoded as {} bytes, which is not equal to the expected 16 bytes of a base64-encoded UUID",
                digits.len() * 3 / 4
            ),
        }
    }
}

impl std::error::Error for UuidError {}

impl FromStr for Uuid {
    type Err = UuidError;

    fn from_str(text: &str) -> Result<Uuid, UuidError> {
        let mut bytes = [0; 16];
        match BASE64.decode_slice(text.trim_end_matches('='), &mut bytes) {
            Ok(16) => Ok(Uuid(bytes)),
            _ => Err(UuidError(text.chars().take(40).collect())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_ordered_by_their_bytes() {
        let ids = [(0, 1), (0, 256), (0, !0), (1, 0), (256, 0), (!0, 0)];
        let ids = ids.map(|(high, low)| Uuid::from_parts(high, low));
        assert!(ids.is_sorted_by(|a, b| a < b && a.0 < b.0));
    }

    #[test]
    fn text_forms_match_kafka() {
        assert_eq!(Uuid::ZERO.to_string(), "AAAAAAAAAAAAAAAAAAAAAA");
        assert_eq!(Uuid::ONE.to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAQ".parse(), Ok(Uuid::ONE));
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAR==".parse(), Ok(Uuid::ONE));
        assert!("A".repeat(23).parse::<Uuid>().is_err());
        let error_of = |text: &str| text.parse::<Uuid>().expect_err("it is no id").to_string();
        assert!(error_of("notauuid").starts_with("Input string `notauuid` decoded as 6 bytes"));
        assert_eq!(
            error_of("AAAAAAAAAAAAAAAAAAAA!Q"),
            "Illegal base64 character 21"
        );
        assert!(error_of(&"A".repeat(25)).contains("`AAAAAAAAAAAAAAAAAAAAAAAA` is too long"));
    }

    #[test]
    fn random_ids_round_trip_through_text() {
        let mut prng = Prng::new(1);
        for _ in 0..1000 {
            let id = Uuid::random(&mut prng);
            assert_eq!(id.to_string().parse(), Ok(id));
            assert_eq!(Uuid::from_hyphenated(&id.hyphenated()), Some(id));
            assert_eq!(id.0[6] >> 4, 4);
        }
    }
}
