//! The mark of a topic that `milena mirror` writes.
//!
//! The mark consists of three keys, because the controller has no compare-and-set for configs. Each is set once and
//! never changed, so a mirror that starts cannot undo a concurrent promotion.

use std::fmt;

use milena_base::{MirrorState, Uuid};

use crate::extension_keys::switch;

/// The topic that is copied, as a [`MirrorSource`]. Setting it makes the topic read-only.
pub const MIRROR_SOURCE: &str = "mirror.source";
/// Set once the topic was found empty while its leaders enforced the mark.
pub const MIRROR_STARTED: &str = "mirror.started";
/// Set by the promotion.
pub const MIRROR_PROMOTED: &str = "mirror.promoted";

/// The identity of a source topic, written as `CLUSTER-ID/TOPIC/TOPIC-ID`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorSource {
    pub cluster_id: String,
    pub topic: String,
    /// Zero if the source has no topic ids, as before Apache Kafka 2.8.
    pub topic_id: Uuid,
}

impl MirrorSource {
    pub fn parse(text: &str) -> Option<MirrorSource> {
        // Only the cluster id can contain a slash.
        let (rest, topic_id) = text.trim().rsplit_once('/')?;
        let (cluster_id, topic) = rest.rsplit_once('/')?;
        let source = MirrorSource {
            cluster_id: cluster_id.into(),
            topic: topic.into(),
            topic_id: topic_id.parse().ok()?,
        };
        (!topic.is_empty()).then_some(source)
    }

    /// Whether this id proves that the topic was recreated.
    pub fn is_other_topic(&self, id: Uuid) -> bool {
        !id.is_zero() && !self.topic_id.is_zero() && id != self.topic_id
    }
}

impl fmt::Display for MirrorSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.cluster_id, self.topic, self.topic_id)
    }
}

/// What the three keys of a topic amount to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorMark {
    /// `None` if the topic is unmarked.
    pub source: Option<MirrorSource>,
    pub state: MirrorState,
}

impl MirrorMark {
    /// Reads the mark from a topic's configs. `value` looks one up by its key.
    pub fn read<'a>(value: impl Fn(&str) -> Option<&'a str>) -> MirrorMark {
        let source = value(MIRROR_SOURCE).and_then(MirrorSource::parse);
        let is_set = |key| value(key).and_then(switch) == Some(true);
        let state = match source {
            None => MirrorState::Unmarked,
            Some(_) if is_set(MIRROR_PROMOTED) => MirrorState::Promoted,
            Some(_) if is_set(MIRROR_STARTED) => MirrorState::Started,
            Some(_) => MirrorState::Marked,
        };
        MirrorMark { source, state }
    }

    /// Whether the key is one of the mark's.
    pub fn has_key(key: &str) -> bool {
        [MIRROR_SOURCE, MIRROR_STARTED, MIRROR_PROMOTED].contains(&key)
    }

    /// Checks that setting a key of the mark, or deleting it (`None`), does not take the topic to an earlier state. Only
    /// a mark that has not started can be removed.
    ///
    /// # Errors
    /// The reason, as the end of a sentence that begins with the key.
    pub fn check_change(&self, key: &str, value: Option<&str>) -> Result<(), &'static str> {
        if key != MIRROR_SOURCE {
            return match (value.and_then(switch), &self.source) {
                (Some(true), Some(_)) => Ok(()),
                (Some(true), None) => Err("applies only to a topic that has mirror.source"),
                _ => Err("is permanent, and can only be set to true"),
            };
        }
        let source = value.and_then(MirrorSource::parse);
        let is_removable = source.is_none() && self.state == MirrorState::Marked;
        if self.source.is_none() || self.source == source || is_removable {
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
