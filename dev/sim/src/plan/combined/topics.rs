//! The *mixed* topics, each of which has its own combination of features.
//!
//! A mixed topic is *lossy* if it may have one replica, `min.insync.replicas=1` or unclean elections. The others must
//! keep all committed records, whatever happens.

use milena_base::Prng;

use super::pick;
use crate::plan::Shape;
use crate::plan::tiered::one_of;

// `Kind::Io` hits the topics whose names begin with "t".
const SAFE_NAMES: [&str; 4] = ["t-safe0", "t-safe1", "t-safe2", "t-safe3"];
const LOSSY_NAMES: [&str; 4] = ["t-lossy0", "t-lossy1", "t-lossy2", "t-lossy3"];

/// A key and its value.
pub type Setting = (&'static str, &'static str);

pub fn is_mixed(topic: &str) -> bool {
    topic.starts_with("t-")
}

pub fn is_lossy(topic: &str) -> bool {
    topic.starts_with("t-lossy")
}

#[derive(Clone, Debug)]
pub struct MixedTopic {
    pub name: &'static str,
    pub replicas: i16,
    /// Whether it may have a short retention, which also removes the evidence of a bug.
    expires: bool,
    /// Whether it may be compacted.
    compacts: bool,
    pub may_elect_uncleanly: bool,
    pub has_transactions: bool,
    pub configs: Vec<Setting>,
}

impl MixedTopic {
    /// Makes it start as a compacted topic with short-lived tombstones, if it may be one.
    pub(super) fn purge_early(&mut self) {
        for (key, value) in self.configs.iter_mut().filter(|_| self.compacts) {
            match (*key, *value) {
                ("delete.retention.ms", _) => *value = "100",
                ("cleanup.policy", "delete") => *value = "compact",
                _ => {}
            }
        }
    }

    /// Draws a value for each setting that an operator may change.
    pub fn draw_settings(&self, prng: &mut Prng) -> Vec<Setting> {
        let mut choices: Vec<(&str, &[&str])> = vec![
            ("internal.segment.bytes", &["250", "500", "1000"]),
            ("delete.retention.ms", &["100", "300", "1500", "86400000"]),
        ];
        if self.expires {
            choices.push(("retention.ms", &["-1", "4000"]));
            choices.push(("retention.bytes", &["-1", "2000"]));
        }
        if self.compacts {
            choices.push((
                "cleanup.policy",
                &[
                    "delete",
                    "compact",
                    "compact",
                    "compact,delete",
                    "compact,delete",
                    "compact,delete",
                    "compact,delete",
                ],
            ));
        }
        if self.may_elect_uncleanly {
            choices.push(("unclean.leader.election.enable", &["false", "true", "true"]));
        }
        if is_lossy(self.name) {
            choices.push(("min.insync.replicas", &["1", "1", "1", "2"]));
        } else {
            choices.push(("min.insync.replicas", &["2", "2", "2", "3"]));
        }
        choices
            .into_iter()
            .map(|(key, values)| (key, *pick(values, prng)))
            .collect()
    }
}

pub(super) fn draw(shape: &Shape, prng: &mut Prng) -> Vec<MixedTopic> {
    let count = 3 + prng.below(2) as usize;
    (0..count).map(|index| topic(index, shape, prng)).collect()
}

fn topic(index: usize, shape: &Shape, prng: &mut Prng) -> MixedTopic {
    let (name, replicas) = if prng.chance(3, 4) {
        (LOSSY_NAMES[index], one_of([1, 2, 2, 3], prng))
    } else {
        (SAFE_NAMES[index], one_of([2, 3, 3], prng))
    };
    let tiered = shape.tiered.filter(|_| prng.chance(1, 2));
    // A transaction that has lost its marker would stop the uploads until an operator aborts it.
    let allows_transactions = tiered.is_none() || !is_lossy(name);
    let mut topic = MixedTopic {
        name,
        replicas,
        expires: prng.chance(1, 4),
        compacts: tiered.is_none() && prng.chance(4, 5),
        may_elect_uncleanly: is_lossy(name) && prng.chance(1, 2),
        has_transactions: allows_transactions && prng.chance(1, 2),
        configs: vec![("min.cleanable.dirty.ratio", "0")],
    };

    topic.configs.extend(topic.draw_settings(prng));
    if !topic.expires {
        topic.configs.push(("retention.ms", "-1"));
    }
    if shape.flushed || prng.chance(1, 3) {
        topic.configs.push(("flush.messages", "1"));
    }
    if let Some(tiered) = tiered {
        topic.configs.push(("remote.storage.enable", "true"));
        topic
            .configs
            .push(("local.retention.bytes", tiered.local_retention_bytes));
    }
    topic
}
