//! Finds the compacted topics whose copy may keep keys that the source has deleted.
//!
//! The source removes a tombstone `delete.retention.ms` after the older records of its key. So a copy has all tombstones
//! that it needs if it never takes longer than that to reach the source's end, counted from the last time or from its
//! start. Offsets that are copied later are *late*. A promotion is refused until `--verify` has passed beyond them.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_base::Timestamp;
use milena_client::{Client, now_millis};
use milena_protocol::Str;
use tokio::time::timeout;

use crate::notes::{self, Notes, Subject};
use crate::replicator::Progress;
use crate::shared::Shared;
use crate::{Error, Report};

/// How long a copy waits until its start is stored.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// How promptly one partition was copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timeliness {
    /// Everything that the source had at this time is copied.
    pub complete_at: Timestamp,
    /// The highest position that was seen.
    pub read_to: i64,
    /// The end of the last late offsets, or 0 if there are none to verify.
    pub late_end: i64,
    /// The smallest `delete.retention.ms` that was seen since `complete_at`. Raising it brings no tombstone back.
    pub retention_ms: Option<i64>,
    /// The source's last stable offset at a later time. A busy partition may never be without lag.
    pub goal: Option<(i64, Timestamp)>,
}

impl Timeliness {
    /// For a copy that begins at this time.
    pub fn starting_at(time: Timestamp) -> Timeliness {
        Timeliness {
            complete_at: time,
            ..Timeliness::default()
        }
    }

    /// The end of the late offsets, if the copy reaches `position` now. `retention_ms` is `None` without compaction.
    pub fn late_end_at(&self, position: i64, retention_ms: Option<i64>, now: Timestamp) -> i64 {
        let elapsed_ms = now.0.saturating_sub(self.complete_at.0);
        let retention_ms = retention_ms.map(|it| self.smaller_retention_ms(it));
        if position > self.read_to && retention_ms.is_some_and(|it| elapsed_ms > it) {
            position
        } else {
            self.late_end
        }
    }

    fn smaller_retention_ms(&self, current_ms: i64) -> i64 {
        self.retention_ms
            .map_or(current_ms, |it| it.min(current_ms))
    }

    pub fn observe(&mut self, partition: &Progress, retention_ms: Option<i64>, now: Timestamp) {
        let position = partition.copied.unwrap_or(0);
        self.late_end = self.late_end_at(position, retention_ms, now);
        self.read_to = self.read_to.max(position);

        let completed_before = self.complete_at;
        let latest = partition.source_stable.zip(partition.source_seen_at);
        for (end, time) in self.goal.take().into_iter().chain(latest) {
            if position < end {
                self.goal = Some((end, time));
                break;
            }
            self.complete_at = self.complete_at.max(time);
        }

        if self.complete_at > completed_before {
            self.retention_ms = retention_ms;
        } else if let Some(current_ms) = retention_ms {
            self.retention_ms = Some(self.smaller_retention_ms(current_ms));
        }
    }
}

pub(crate) fn is_verified(notes: &Notes, subject: &Subject, late_end: i64) -> bool {
    late_end <= notes.get(subject).copied().unwrap_or(0)
}

/// Explains what may be wrong with these topics, if there are any.
pub fn describe_late(topics: &BTreeSet<Str>) -> Option<String> {
    let names = Vec::from_iter(topics.iter().map(Str::as_str)).join(", ");
    (!topics.is_empty()).then(|| {
        format!(
            "the target may keep keys that the source has deleted in these topics, because their copy has fallen behind \
             by more than delete.retention.ms: {names}"
        )
    })
}

impl Shared<'_> {
    /// Stores that the copies of these topics, with their numbers of partitions, begin now. Another process would otherwise
    /// take the first records for late ones. That is only cautious, so a failure does not stop the copy.
    pub async fn store_starts(
        &self,
        target: &mut Client,
        topics: impl Iterator<Item = (&Str, i32)>,
    ) {
        let keys = topics.flat_map(|(name, count)| (0..count).map(|index| (name.clone(), index)));
        let keys = Vec::from_iter(keys);
        if keys.is_empty() {
            return;
        }
        let store = async {
            self.load_ledger(target).await?;
            let start = Timeliness::starting_at(Timestamp(now_millis()));
            self.ledger.borrow_mut().begin(keys, &start);
            self.write_ledger(target).await
        };
        timeout(START_TIMEOUT, store).await.ok();
    }

    /// The mirrored topics with late offsets.
    pub fn late_topics(&self) -> BTreeSet<Str> {
        let ledger = self.ledger.borrow();
        let topics = self.topics.borrow();
        let late = ledger.late_partitions().map(|((name, _), _)| name);
        late.filter(|name| topics.get(*name).is_some_and(|it| !it.is_promoted))
            .cloned()
            .collect()
    }

    pub fn late_warning(&self) -> Option<String> {
        describe_late(&self.late_topics()).map(|text| text + ". A promotion needs --verify first")
    }

    /// Brings [`Shared::late_topics`] up to date with the positions and the verifications.
    pub async fn check_timeliness(&self, target: &mut Client) -> Result<(), Error> {
        self.load_ledger(target).await?;
        self.note_positions();
        if self.late_topics().is_empty() {
            return Ok(());
        }

        let notes = notes::load(target).await?;
        let topics = self.topics.borrow();
        self.ledger
            .borrow_mut()
            .clear_late(|(name, index), late_end| {
                let subject = topics
                    .get(name)
                    .map(|it| Subject::Verified(it.target_id, *index));
                subject.is_some_and(|it| is_verified(&notes, &it, late_end))
            });
        Ok(())
    }

    /// Stores how far the late topics have passed this verification.
    pub async fn note_verified(&self, target: &mut Client, report: &Report) -> Result<(), Error> {
        let is_compacted = |it: &Progress| {
            self.topic(&it.topic)
                .is_some_and(|it| it.delete_retention_ms.is_some() && !it.is_promoted)
        };
        if !report.partitions.iter().any(is_compacted) {
            return Ok(());
        }

        self.check_timeliness(target).await?;
        let late = self.late_topics();
        let passed = report
            .partitions
            .iter()
            .filter(|it| it.verified.is_some() && late.contains(&it.topic));
        let changes = passed.filter_map(|it| {
            let subject = Subject::Verified(self.topic(&it.topic)?.target_id, it.partition);
            let source_end = it.source_end.filter(|_| it.lag_records() == Some(0));
            Some((subject, Some(it.copied.max(source_end)?)))
        });
        notes::store(self.config, changes.collect()).await
    }

    /// Whether the offsets that are not copied yet will be late.
    pub fn will_be_late(&self, partition: &Progress) -> bool {
        let retention_ms = self
            .topic(&partition.topic)
            .and_then(|it| it.delete_retention_ms);
        let ledger = self.ledger.borrow();
        let entry = ledger
            .entries
            .get(&(partition.topic.clone(), partition.partition));
        let both = entry
            .and_then(|it| it.timeliness.as_ref())
            .zip(partition.source_stable);
        both.is_some_and(|(it, end)| {
            it.late_end_at(end, retention_ms, Timestamp(now_millis())) > it.late_end
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the time, the position and the source's end of each observation. Tombstones stay for 10 ms.
    fn late_end(observations: &[(i64, i64, i64)]) -> i64 {
        late_end_with(observations, |_| 10)
    }

    fn late_end_with(observations: &[(i64, i64, i64)], retention_ms_at: fn(i64) -> i64) -> i64 {
        let mut timeliness = Timeliness::starting_at(Timestamp(0));
        for &(time, position, end) in observations {
            let mut partition = Progress::new("t".into(), 0);
            partition.copied = Some(position);
            partition.source_stable = Some(end);
            partition.source_seen_at = Some(Timestamp(time));
            timeliness.observe(&partition, Some(retention_ms_at(time)), Timestamp(time));
        }
        timeliness.late_end
    }

    #[test]
    fn a_constant_lag_or_an_outage_without_records_is_not_late() {
        assert_eq!(late_end(&[(4, 1, 2), (8, 2, 3), (12, 3, 4), (16, 4, 5)]), 0);
        assert_eq!(late_end(&[(1, 5, 5), (99, 5, 5), (100, 6, 6)]), 0);
    }

    #[test]
    fn a_raised_retention_applies_only_after_the_copy_has_caught_up() {
        let raised = |time| if time < 99 { 10 } else { 1000 };
        let observations = [(1, 5, 5), (99, 5, 8), (100, 8, 8), (200, 9, 9)];
        assert_eq!(late_end_with(&observations, raised), 8);
    }

    #[test]
    fn a_slow_first_copy_and_the_records_of_an_outage_are_late() {
        assert_eq!(
            late_end(&[(1, 1, 9), (8, 5, 9), (16, 9, 9), (17, 10, 10)]),
            9
        );
        assert_eq!(
            late_end(&[(1, 5, 5), (99, 5, 8), (100, 8, 8), (101, 9, 9)]),
            8
        );
    }
}
