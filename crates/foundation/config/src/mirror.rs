//! The mark of a topic that `milena mirror` writes.
//!
//! The mark consists of three keys, because the controller has no compare-and-set for configs. Each is set once and
//! never changed, so a mirror that starts cannot undo a concurrent promotion. Three more keys hold the mirror's own
//! notes about the topic, which brokers store without reading them.

use std::fmt;

use milena_base::{MirrorState, Uuid};

use crate::extension_keys::switch;

/// The topic that is copied, as a [`MirrorSource`]. Setting it makes the topic read-only.
pub const MIRROR_SOURCE: &str = "mirror.source";
/// Set once the topic was found empty while its leaders enforced the mark.
pub const MIRROR_STARTED: &str = "mirror.started";
/// Set by the promotion.
pub const MIRROR_PROMOTED: &str = "mirror.promoted";
/// The mode and the selection with which the topic is mirrored.
pub const MIRROR_SETTINGS: &str = "mirror.settings";
/// The topic configs that the mirror has set, as opposed to those of the operator.
pub const MIRROR_CONFIGS: &str = "mirror.configs";
/// The offsets that the source deleted before they were copied.
pub const MIRROR_GAPS: &str = "mirror.gaps";
const NOTES: [&str; 3] = [MIRROR_SETTINGS, MIRROR_CONFIGS, MIRROR_GAPS];

/// A set of partitions as hexadecimal digits. The first digit has partitions 0 to 3, with partition 0 in its lowest
/// bit, and trailing zeros are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionSet(String);

impl PartitionSet {
    pub fn new(partitions: impl IntoIterator<Item = usize>) -> PartitionSet {
        let mut digits: Vec<u8> = Vec::new();
        for partition in partitions {
            digits.resize(digits.len().max(partition / 4 + 1), 0);
            digits[partition / 4] |= 1 << (partition % 4);
        }
        let digits = digits.into_iter();
        let digits = digits.filter_map(|digit| char::from_digit(digit.into(), 16));
        PartitionSet(digits.collect())
    }

    fn parse(text: &str) -> Option<PartitionSet> {
        let is_valid = text.bytes().all(|digit| digit.is_ascii_hexdigit());
        is_valid.then(|| PartitionSet(text.into()))
    }

    fn contains(&self, partition: usize) -> bool {
        let digit = self.0.as_bytes().get(partition / 4);
        let bits = digit.and_then(|digit| char::from(*digit).to_digit(16));
        bits.is_some_and(|bits| bits & (1 << (partition % 4)) != 0)
    }
}

/// A source topic. Version 2 is written as `v2:TRIMMED-PARTITIONS:CLUSTER-ID/TOPIC/TOPIC-ID`, and version 1 as
/// `CLUSTER-ID/TOPIC/TOPIC-ID`. The version is a prefix, so a release that knows only version 1 reads it as a part of
/// the cluster id, and keeps the topic read-only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorSource {
    pub cluster_id: String,
    pub topic: String,
    /// Zero if the source has no topic ids, as before Apache Kafka 2.8.
    pub topic_id: Uuid,
    /// The partitions whose log start offset was above 0 when the topic was marked. `None` in version 1.
    pub trimmed_partitions: Option<PartitionSet>,
}

/// Separates the digits of a `vN:` prefix from the rest.
fn split_version(text: &str) -> Option<(&str, &str)> {
    let (version, rest) = text.strip_prefix('v')?.split_once(':')?;
    let is_number = !version.is_empty() && version.bytes().all(|digit| digit.is_ascii_digit());
    is_number.then_some((version, rest))
}

impl MirrorSource {
    /// Returns `None` if the text is invalid or has an unknown version.
    pub fn parse(text: &str) -> Option<MirrorSource> {
        let text = text.trim();
        let (trimmed_partitions, identity) = match split_version(text) {
            None => (None, text),
            Some(("2", rest)) => {
                let (partitions, identity) = rest.split_once(':')?;
                (Some(PartitionSet::parse(partitions)?), identity)
            }
            Some(_) => return None,
        };
        // Only the cluster id can contain a slash.
        let (rest, topic_id) = identity.rsplit_once('/')?;
        let (cluster_id, topic) = rest.rsplit_once('/')?;
        let source = MirrorSource {
            cluster_id: cluster_id.into(),
            topic: topic.into(),
            topic_id: topic_id.parse().ok()?,
            trimmed_partitions,
        };
        (!topic.is_empty()).then_some(source)
    }

    /// Whether the partition is known to have begun at offset 0 when the topic was marked, or was added later.
    pub fn began_at_zero(&self, partition: i32) -> bool {
        let trimmed = self.trimmed_partitions.as_ref();
        trimmed.is_some_and(|trimmed| !trimmed.contains(partition as usize))
    }

    /// Whether this id proves that the topic was recreated.
    pub fn is_other_topic(&self, id: Uuid) -> bool {
        !id.is_zero() && !self.topic_id.is_zero() && id != self.topic_id
    }
}

impl fmt::Display for MirrorSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(PartitionSet(digits)) = &self.trimmed_partitions {
            write!(f, "v2:{digits}:")?;
        }
        write!(f, "{}/{}/{}", self.cluster_id, self.topic, self.topic_id)
    }
}

/// What the three keys of a topic amount to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorMark {
    /// `None` if the topic is unmarked, or if a key has a value in an unknown format.
    pub source: Option<MirrorSource>,
    pub state: MirrorState,
    /// Whether the topic has no other key than `mirror.source`.
    is_removable: bool,
}

impl MirrorMark {
    /// Reads the mark from a topic's configs. `value` looks one up by its key.
    ///
    /// If a value has an unknown format, neither producers nor a mirror can write, unless the topic is promoted.
    pub fn read<'a>(value: impl Fn(&str) -> Option<&'a str>) -> MirrorMark {
        let Some(source) = value(MIRROR_SOURCE) else {
            return MirrorMark::default();
        };
        let [is_started, is_promoted] =
            [MIRROR_STARTED, MIRROR_PROMOTED].map(|key| value(key).map_or(Some(false), switch));
        let source = is_started.and(is_promoted).and(MirrorSource::parse(source));
        let state = match (is_started, is_promoted) {
            (_, Some(true)) => MirrorState::Promoted,
            (Some(true), _) if source.is_some() => MirrorState::Started,
            _ => MirrorState::Marked,
        };
        MirrorMark {
            source,
            state,
            is_removable: [is_started, is_promoted] == [Some(false); 2],
        }
    }

    /// Whether a value has a format that this release cannot read.
    pub fn is_unknown(&self) -> bool {
        self.source.is_none() && self.state != MirrorState::Unmarked
    }

    /// Whether the key is one of the mark's, or one of the mirror's notes.
    pub fn has_key(key: &str) -> bool {
        [MIRROR_SOURCE, MIRROR_STARTED, MIRROR_PROMOTED].contains(&key) || NOTES.contains(&key)
    }

    /// Checks that setting a key of the mark, or deleting it (`None`), does not take the topic to an earlier state. Only
    /// a mark that has not started can be removed.
    ///
    /// # Errors
    /// The reason, as the end of a sentence that begins with the key.
    pub fn check_change(&self, key: &str, value: Option<&str>) -> Result<(), &'static str> {
        if key == MIRROR_SOURCE && value.is_none() && self.is_removable {
            return Ok(());
        }
        if self.is_unknown() {
            return Err(
                "cannot be changed: the topic's mark has a format that needs a later release",
            );
        }
        if NOTES.contains(&key) {
            return Ok(());
        }
        if key != MIRROR_SOURCE {
            return match (value.and_then(switch), &self.source) {
                (Some(true), Some(_)) => Ok(()),
                (Some(true), None) => Err("applies only to a topic that has mirror.source"),
                _ => Err("is permanent, and can only be set to true"),
            };
        }
        let source = value.map(|value| MirrorSource::parse(value).ok_or("has an unknown format"));
        let source = source.transpose()?;
        if self.source.is_none() || self.source == source {
            Ok(())
        } else {
            Err("cannot be changed: use milena mirror --promote to make the topic writable")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "a/b/orders/AAAAAAAAAAAAAAAAAAAAAQ";

    fn mark(keys: &[&str]) -> MirrorMark {
        let value = |key: &str| if key == MIRROR_SOURCE { SOURCE } else { "true" };
        MirrorMark::read(|key| keys.contains(&key).then(|| value(key)))
    }

    #[test]
    fn a_source_round_trips_through_text() {
        let source = MirrorSource::parse(SOURCE).unwrap();
        assert_eq!(
            (&source.cluster_id[..], &source.topic[..]),
            ("a/b", "orders")
        );
        assert_eq!(source.to_string(), SOURCE);
        assert_eq!(MirrorSource::parse("a/orders"), None);
    }

    #[test]
    fn only_version_2_records_which_partitions_began_at_zero() {
        let version_1 = MirrorSource::parse(SOURCE).unwrap();
        assert!(!version_1.began_at_zero(0));
        let version_2 = MirrorSource {
            trimmed_partitions: Some(PartitionSet::new([9, 1, 3])),
            ..version_1
        };
        assert_eq!(version_2.to_string(), format!("v2:a02:{SOURCE}"));
        let parsed = MirrorSource::parse(&version_2.to_string()).unwrap();
        assert_eq!(parsed, version_2);
        let trimmed = (0..20).filter(|partition| !parsed.began_at_zero(*partition));
        assert_eq!(trimmed.collect::<Vec<_>>(), [1, 3, 9]);
    }

    #[test]
    fn a_mark_in_an_unknown_format_admits_no_writer_and_no_change() {
        let future = format!("v3::{SOURCE}");
        for (source, started, promoted) in [
            (&future[..], "true", "false"),
            ("{}", "true", "false"),
            (SOURCE, "v2:true", "false"),
            (SOURCE, "true", "v2:pending"),
        ] {
            let mark = MirrorMark::read(|key| match key {
                MIRROR_SOURCE => Some(source),
                MIRROR_STARTED => Some(started),
                _ => Some(promoted),
            });
            assert_eq!((mark.state, mark.is_unknown()), (MirrorState::Marked, true));
            for (key, value) in [
                (MIRROR_SOURCE, None),
                (MIRROR_SOURCE, Some(SOURCE)),
                (MIRROR_STARTED, Some("true")),
                (MIRROR_PROMOTED, Some("true")),
            ] {
                assert!(mark.check_change(key, value).is_err(), "{source} {key}");
            }
        }
        assert!(
            mark(&[])
                .check_change(MIRROR_SOURCE, Some(&future))
                .is_err()
        );
    }

    #[test]
    fn only_a_mark_that_has_not_started_can_be_removed() {
        assert!(
            mark(&[MIRROR_SOURCE])
                .check_change(MIRROR_SOURCE, None)
                .is_ok()
        );
        for key in [MIRROR_STARTED, MIRROR_PROMOTED] {
            let marked = mark(&[MIRROR_SOURCE, key]);
            assert!(marked.check_change(MIRROR_SOURCE, Some(SOURCE)).is_ok());
            assert!(
                marked
                    .check_change(MIRROR_SOURCE, Some(&SOURCE[2..]))
                    .is_err()
            );
            assert!(marked.check_change(MIRROR_SOURCE, None).is_err());
            assert!(marked.check_change(key, Some("false")).is_err());
            assert!(marked.check_change(key, None).is_err());
            assert!(mark(&[]).check_change(key, Some("true")).is_err());
        }
    }
}
