//! Configuration keys of ours for groups and topics. Apache Kafka's controllers refuse every change of a group or topic that has a key which
//! they don't know, so these keys are stored among those of all brokers, as `KEY:GROUP` and `KEY:TOPIC-ID`. A topic's id is not used again,
//! unlike its name: a new topic starts without the keys of the old one.

use crate::key::Type;
use crate::value::Invalid;

/// What a key belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    Group,
    Topic,
}

/// The values that a key can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Takes {
    Millis,
    Factor,
    Switch,
}

/// A key, with its default and what it is for.
#[derive(Debug)]
pub struct OwnKey {
    pub name: &'static str,
    pub owner: Owner,
    takes: Takes,
    pub default: &'static str,
    pub documentation: &'static str,
}

pub(crate) const DELAY: &str = "share.release.delay.ms";
pub(crate) const MULTIPLIER: &str = "share.release.delay.multiplier";
pub(crate) const DELAY_MAX: &str = "share.release.delay.max.ms";
pub(crate) const NOT_BEFORE_MAX: &str = "share.not.before.max.ms";
/// Whether a topic gives up its oldest segments where the disk is full.
pub const RETENTION_ON_FULL: &str = "retention.on.full";

static KEYS: [OwnKey; 5] = [
    OwnKey {
        name: DELAY,
        owner: Owner::Group,
        takes: Takes::Millis,
        default: "0",
        documentation: "How long a released record is held back before it is delivered again; 0: not at all.",
    },
    OwnKey {
        name: MULTIPLIER,
        owner: Owner::Group,
        takes: Takes::Factor,
        default: "1",
        documentation: "By how much each further delivery makes that longer.",
    },
    OwnKey {
        name: DELAY_MAX,
        owner: Owner::Group,
        takes: Takes::Millis,
        default: "3600000",
        documentation: "The longest that a released record is held back.",
    },
    OwnKey {
        name: NOT_BEFORE_MAX,
        owner: Owner::Group,
        takes: Takes::Millis,
        default: "0",
        documentation: "How long a record may ask to be held back by its header not-before; 0: the header means nothing.",
    },
    OwnKey {
        name: RETENTION_ON_FULL,
        owner: Owner::Topic,
        takes: Takes::Switch,
        default: "false",
        documentation: "Whether the oldest segments are dropped where the disk is full; otherwise records are refused then.",
    },
];

impl OwnKey {
    /// The key of this name that groups, or topics, have beside Kafka's.
    pub fn of(owner: Owner, name: &str) -> Option<&'static OwnKey> {
        let mut keys = OwnKey::all(owner);
        keys.find(|key| key.name == name)
    }

    /// All keys that groups, or topics, have beside Kafka's.
    pub fn all(owner: Owner) -> impl Iterator<Item = &'static OwnKey> {
        KEYS.iter().filter(move |key| key.owner == owner)
    }

    /// The key of a name among those of all brokers, and the group or the id of the topic.
    pub fn parse_stored(stored: &str) -> Option<(&'static OwnKey, &str)> {
        let (name, of) = stored.split_once(':')?;
        let key = KEYS.iter().find(|key| key.name == name)?;
        Some((key, of))
    }

    /// The name among the keys of all brokers, for a group or the id of a topic.
    pub fn stored(&self, of: &str) -> String {
        format!("{}:{of}", self.name)
    }

    pub fn kind(&self) -> Type {
        match self.takes {
            Takes::Millis => Type::Long,
            Takes::Factor => Type::Double,
            Takes::Switch => Type::Boolean,
        }
    }

    /// # Errors
    /// Where the key can't have the value.
    pub fn check(&self, value: &str) -> Result<(), Invalid> {
        let (fits, wanted) = match self.takes {
            Takes::Millis => (
                millis(value).is_some(),
                "it is a number of milliseconds, and not negative",
            ),
            Takes::Factor => (
                number(value).is_some_and(|factor| (1.0..=1000.0).contains(&factor)),
                "it is a number from 1 to 1000",
            ),
            Takes::Switch => (switch(value).is_some(), "it is true or false"),
        };
        match fits {
            true => Ok(()),
            false => Err(Invalid(format!(
                "Invalid value {value} for configuration {}: {wanted}",
                self.name
            ))),
        }
    }
}

pub(crate) fn millis(value: &str) -> Option<u64> {
    let millis = value.trim().parse::<u64>().ok()?;
    (millis <= i64::MAX as u64 / 1_000_000).then_some(millis)
}

pub(crate) fn number(value: &str) -> Option<f64> {
    let number: f64 = value.trim().parse().ok()?;
    number.is_finite().then_some(number)
}

/// The value of a key that is on or off, as Kafka reads those.
pub fn switch(value: &str) -> Option<bool> {
    let value = value.trim().to_ascii_lowercase();
    value.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_may_have_any_name() {
        let delay = OwnKey::of(Owner::Group, DELAY).expect("it is ours");
        let stored = delay.stored("a:b c");
        let (key, group) = OwnKey::parse_stored(&stored).expect("it is ours");
        assert_eq!((key.name, group), (DELAY, "a:b c"));
        assert!(OwnKey::parse_stored("log.retention.ms:g").is_none());
        assert!(OwnKey::of(Owner::Topic, DELAY).is_none());
    }

    #[test]
    fn values_that_do_not_fit_are_refused() {
        for (name, wrong) in [
            (DELAY, "-1"),
            (DELAY, "1s"),
            (MULTIPLIER, "0.5"),
            (MULTIPLIER, "NaN"),
            (RETENTION_ON_FULL, "yes"),
        ] {
            let key = KEYS.iter().find(|key| key.name == name).expect("ours");
            assert!(key.check(wrong).is_err(), "{name}={wrong}");
            assert!(key.check(key.default).is_ok(), "{name}");
        }
    }
}
