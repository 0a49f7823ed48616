//! Records gaps: offsets that the source deleted before they were copied.
//!
//! If retention overtakes the mirror, stopping would only lose more records, but continuing silently would hide the
//! loss. So a partition continues once its gap is stored in the topic config `mirror.gaps`, where a promotion finds it
//! even if the source is gone. A compacted partition that already has records stops instead, because the gap may have
//! held tombstones for them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use milena_client::Client;
use milena_config::MIRROR_GAPS;
use milena_protocol::{Str, TopicPartition};
use milena_stored_json::to_text;
use tokio::time::sleep;

use crate::groups::Group;
use crate::replicator::{Progress, Side};
use crate::shared::Shared;
use crate::stored::{GapsJson, VERSION};
use crate::{Error, ledger, marks};

/// Older gaps of a partition are merged, together with the records between them.
const GAPS_PER_PARTITION_MAX: usize = 4;
/// A config value has at most 32,767 bytes.
const TEXT_BYTES_MAX: usize = 32_000;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Offsets of a partition whose records are missing in the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pub topic: Str,
    pub partition: i32,
    pub offsets: Range<i64>,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = &self.topic;
        let index = self.partition;
        let Range { start, end } = &self.offsets;
        let last = end - 1;
        write!(
            f,
            "{topic}-{index} has a gap: the source deleted offsets {start} to {last} before they were copied"
        )
    }
}

/// The gaps of a topic, by partition and in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gaps(BTreeMap<i32, Vec<Range<i64>>>);

impl Gaps {
    /// `None` if the format is unknown.
    pub fn parse(text: &str) -> Option<Gaps> {
        let stored: GapsJson = milena_stored_json::parse(text.as_bytes()).ok()?;
        let mut gaps = Gaps::default();
        for (partition, start, end) in stored.gaps {
            gaps.add(partition, start..end);
        }
        (stored.version == VERSION).then_some(gaps)
    }

    pub fn text(&self) -> String {
        let all = self
            .iter()
            .map(|(index, range)| (index, range.start, range.end));
        to_text(&GapsJson {
            gaps: all.collect(),
            version: VERSION,
        })
    }

    fn iter(&self) -> impl Iterator<Item = (i32, Range<i64>)> {
        let partitions = self.0.iter();
        partitions.flat_map(|(index, ranges)| ranges.iter().map(|range| (*index, range.clone())))
    }

    pub fn of_topic(&self, topic: &Str) -> impl Iterator<Item = Gap> {
        self.iter().map(|(partition, offsets)| Gap {
            topic: topic.clone(),
            partition,
            offsets,
        })
    }

    fn add(&mut self, partition: i32, range: Range<i64>) {
        let ranges = self.0.entry(partition).or_default();
        ranges.push(range);
        ranges.sort_by_key(|range| range.start);
        ranges.dedup_by(|next, previous| {
            let is_adjacent = next.start <= previous.end;
            if is_adjacent {
                previous.end = previous.end.max(next.end);
            }
            is_adjacent
        });
        if ranges.len() > GAPS_PER_PARTITION_MAX {
            let oldest = ranges.remove(0);
            ranges[0].start = oldest.start;
        }
    }

    pub fn merge(&mut self, other: &Gaps) {
        other
            .iter()
            .for_each(|(partition, range)| self.add(partition, range));
    }

    /// The end of the gap that contains this offset, or else the offset.
    fn skip(&self, partition: i32, offset: i64) -> i64 {
        let mut ranges = self.0.get(&partition).into_iter().flatten();
        ranges
            .find(|range| range.contains(&offset))
            .map_or(offset, |range| range.end)
    }
}

/// Describes each group that has yet to read offsets of a gap.
pub(crate) fn unread(gaps: &[Gap], groups: &[Group]) -> Vec<String> {
    let described = groups.iter().filter_map(|group| {
        let gap = gaps.iter().find(|gap| {
            let commit = group.commits.get(&(gap.topic.clone(), gap.partition));
            commit.is_some_and(|commit| commit.offset < gap.offsets.end)
        })?;
        Some(format!(
            "{gap}, and group {} had not read them. Move the group past the gap in the source, leave it out with \
             --groups, or promote with --force",
            group.id
        ))
    });
    described.collect()
}

/// The partitions of a topic that wait for a decision, each with the end of its gap.
type Undecided = Vec<(TopicPartition, i64)>;

impl Shared<'_> {
    /// Decides the gaps that the replicator finds. A command that changes nothing only reports them.
    pub async fn decide_gaps(&self) -> Infallible {
        let mut target = self.config.client(Side::Target);
        loop {
            sleep(CHECK_INTERVAL).await;
            let waiting: Vec<Progress> = self.driver.read(|replicator| {
                let all = replicator.progress();
                all.filter(|partition| partition.gap.is_some())
                    .cloned()
                    .collect()
            });
            let result = self.decide(&mut target, &waiting).await;
            let error = result
                .err()
                .map(|error| format!("cannot record a gap: {error}"));
            self.set_errors("gaps", error.clone());
            if error.is_some() {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Decides for each waiting partition whether it continues after its gap, and stores the new gaps first.
    async fn decide(&self, target: &mut Client, waiting: &[Progress]) -> Result<(), Error> {
        if waiting.is_empty() {
            return Ok(());
        }

        // Without the ledger, offsets that an earlier process has read count as a part of the gap.
        let ledger = ledger::load(target).await;
        let mut changed = BTreeMap::<Str, Gaps>::new();
        let mut undecided = BTreeMap::<Str, Undecided>::new();
        for partition in waiting {
            let key = (partition.topic.clone(), partition.partition);
            let (Some(gap), Some(topic)) = (&partition.gap, self.topic(&key.0)) else {
                continue;
            };
            let entry = ledger.as_ref().ok().and_then(|entries| entries.get(&key));
            let entry = entry.filter(|entry| Some(entry.target_end) == partition.target_end);
            let start = topic.gaps.skip(
                key.1,
                gap.start.max(entry.map_or(0, |entry| entry.position)),
            );

            // A range that is already read or stored needs no new entry. Any other is stored, or stops the partition.
            let has_records = partition.target_start < partition.target_end;
            if start >= gap.end {
                self.driver.decide_gap(&key, gap.end, true);
            } else if !(topic.is_compacted && has_records) {
                changed
                    .entry(key.0.clone())
                    .or_insert(topic.gaps)
                    .add(key.1, start..gap.end);
                undecided
                    .entry(key.0.clone())
                    .or_default()
                    .push((key, gap.end));
            } else if !ledger.as_ref().is_err_and(Error::is_retriable) {
                self.driver.decide_gap(&key, gap.end, false);
            }
        }

        // Store the gaps of each topic, if they fit into a config.
        let values = changed
            .iter()
            .map(|(name, gaps)| (name.clone(), gaps.text()));
        let values: BTreeMap<Str, String> = values
            .filter(|(_, text)| text.len() <= TEXT_BYTES_MAX)
            .collect();
        let stored = values.iter().filter(|_| self.writes);
        let stored = stored.map(|(name, text)| (name.clone(), Some(text.clone())));
        let mut failures = marks::set(target, MIRROR_GAPS, stored).await?;

        // A partition stops if its gaps did not fit, and keeps waiting if the request has failed.
        for (name, partitions) in undecided
            .iter()
            .filter(|(name, _)| !failures.contains_key(*name))
        {
            let is_recorded = values.contains_key(name);
            if is_recorded && let Some(topic) = self.topics.borrow_mut().get_mut(name) {
                topic.gaps.merge(&changed[name]);
            }
            for (key, end) in partitions {
                self.driver.decide_gap(key, *end, is_recorded);
            }
        }
        failures
            .pop_first()
            .map_or(Ok(()), |(_, error)| Err(Error::in_target(error)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_merged_but_never_forgotten() {
        let mut gaps = Gaps::default();
        for range in [10..12, 12..15, 20..21, 30..31, 40..41, 20..21] {
            gaps.add(3, range);
        }
        assert_eq!(gaps.0[&3], [10..15, 20..21, 30..31, 40..41]);
        assert_eq!([9, 10, 15].map(|offset| gaps.skip(3, offset)), [9, 15, 15]);
        gaps.add(3, 50..51);
        assert_eq!(gaps.0[&3], [10..21, 30..31, 40..41, 50..51]);
        assert_eq!(Gaps::parse(&gaps.text()), Some(gaps));
        assert_eq!(Gaps::parse(r#"{"version":2,"gaps":[]}"#), None);
    }

    #[test]
    fn gaps_keep_the_format_of_release_0_3() {
        let text = r#"{"gaps":[[0,5,9],[3,10,15]],"version":1}"#;
        let gaps = Gaps::parse(text).unwrap();
        assert_eq!(Vec::from_iter(gaps.iter()), [(0, 5..9), (3, 10..15)]);
        assert_eq!(gaps.text(), text);

        assert_eq!(Gaps::parse(&text.replace('{', r#"{"new":1,"#)), Some(gaps));
        for required in ["gaps", "version"] {
            assert_eq!(
                Gaps::parse(&text.replace(required, "other")),
                None,
                "{required}"
            );
        }
    }
}
