//! Finds the remote segments that are missing at the start or the end of a tiered log.
//!
//! A missing segment in the middle leaves a visible gap, but one at either end only makes the log look shorter.
//! Leftover objects prove nothing either, because an abandoned upload and an interrupted deletion also leave some. So
//! the bucket is compared with the backup of `__remote_log_metadata`. A segment is expected if that records its upload
//! as finished and no deletion, and if it has not expired. If a deletion after the last backup can explain its absence,
//! the result is a warning instead of a loss.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{Epoch, Offset, Timestamp, Uuid};
use milena_config::{Layers, NodeConfig, TopicSettings};
use milena_log::LeaderEpochs;
use milena_metadata::{ConfigResource, Image};
use milena_tiered::SegmentMetadata;
use milena_tiered::plan::Retention;

use super::plan::Findings;

/// The size of the records that are not uploaded yet is unknown. This many segments allow for it.
const LOCAL_SEGMENTS: u64 = 2;

/// A segment according to the backup of `__remote_log_metadata`.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordedSegment {
    id: Uuid,
    start: Offset,
    /// The last offset, inclusive.
    end: Offset,
    last_epoch: Epoch,
    /// The time from which retention counts at the earliest.
    time: Timestamp,
    pub is_finished: bool,
}

impl RecordedSegment {
    pub fn new(segment: &SegmentMetadata) -> RecordedSegment {
        let time = match segment.max_timestamp {
            Timestamp(..=0) => segment.event_timestamp,
            newest => newest.min(segment.event_timestamp),
        };
        RecordedSegment {
            id: segment.id.id,
            start: segment.start_offset,
            end: segment.end_offset,
            last_epoch: segment.last_epoch(),
            time,
            is_finished: false,
        }
    }
}

/// What retention can have deleted since the last backup.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RetentionBounds {
    /// Segments up to this time have expired.
    expired_until: Option<Timestamp>,
    /// A log with this many bytes in remote storage may have exceeded `retention.bytes`.
    full_bytes_min: Option<u64>,
}

impl RetentionBounds {
    pub fn for_topic(
        image: &Image,
        topic: &str,
        config: &NodeConfig,
        now: Timestamp,
    ) -> RetentionBounds {
        let overrides = configs(image, &ConfigResource::topic(topic));
        let (settings, _) = TopicSettings::resolve_lenient(config, &overrides);
        let Retention { ms, bytes } = Retention::of(&settings);
        let local_bytes = LOCAL_SEGMENTS * settings.segment_size().max(0) as u64;
        RetentionBounds {
            expired_until: ms.map(|ms| Timestamp(now.0.saturating_sub(ms))),
            full_bytes_min: bytes.map(|bytes| bytes.saturating_sub(local_bytes)),
        }
    }

    fn has_expired(self, segment: &RecordedSegment) -> bool {
        self.expired_until.is_some_and(|it| segment.time <= it)
    }
}

/// The new node's configuration with the backup's cluster-wide configs. The original brokers' files are not known.
pub(super) fn with_cluster_configs(config: &NodeConfig, image: &Image) -> NodeConfig {
    let cluster = configs(image, &ConfigResource::default_broker());
    let (layers, _) = Layers::new(config.clone()).with_dynamic(&cluster, &BTreeMap::new());
    layers.current().clone()
}

fn configs(image: &Image, resource: &ConfigResource) -> BTreeMap<String, String> {
    let values = image.configs.get(resource);
    let pairs = values.iter().map(|(k, v)| (k.to_string(), v.to_string()));
    pairs.collect()
}

/// A partition's recorded segments, and what the bucket has of them.
pub(super) struct Comparison<'a> {
    /// `TOPIC-PARTITION`.
    pub name: String,
    /// The finished uploads without a recorded deletion.
    pub recorded: Vec<RecordedSegment>,
    /// The segments that have at least one object.
    pub stored_ids: &'a BTreeSet<Uuid>,
    /// The size of the intact segments.
    pub stored_bytes: u64,
    pub log_start: Offset,
    pub retention: RetentionBounds,
    /// Whether the operator returns to an earlier time. A later deletion is then a loss.
    pub is_earlier_time: bool,
}

impl Comparison<'_> {
    /// Reports the segments before `start`, where the restored log begins.
    pub fn check_start(&self, start: Offset, epochs: &LeaderEpochs, findings: &mut Findings) {
        // If the last segment's epochs do not cover an offset, that offset was deleted before its upload.
        let is_deleted = epochs.epoch_for(start - 1).is_none();
        if start > self.log_start && (self.is_earlier_time || !is_deleted) {
            let missing = self.unexpired(|it| {
                let is_in_history = |epoch| epoch == it.last_epoch;
                let epoch = epochs.epoch_for(it.end);
                it.start < start && epoch.map_or(self.is_earlier_time, is_in_history)
            });
            self.report_first(&missing, start - 1, findings);
        }
    }

    /// Reports the segments of a log that has no intact one.
    pub fn check_empty(&self, findings: &mut Findings) {
        self.report_first(&self.unexpired(|_| true), Offset::MAX, findings);
    }

    /// Reports the segments after the last intact one. Deletions proceed from the start, so they cannot explain these.
    pub fn check_end(&self, last: &SegmentMetadata, findings: &mut Findings) {
        // A later offset in an earlier epoch was truncated by an unclean election.
        let missing =
            self.unexpired(|it| it.end > last.end_offset && it.last_epoch >= last.last_epoch());
        if let Some(end) = missing.iter().map(|it| it.end).max() {
            let first = self.log_start.max(last.end_offset + 1);
            findings.losses.push(self.describe_loss(first, end));
        }
    }

    /// The matching segments that the log should still have, in ascending order.
    fn unexpired(&self, matches: impl Fn(&RecordedSegment) -> bool) -> Vec<&RecordedSegment> {
        let mut segments = Vec::from_iter(&self.recorded);
        segments.retain(|it| it.end >= self.log_start && matches(it));
        segments.sort_by_key(|it| it.start);
        // Retention stops at the first segment that has not expired.
        segments
            .into_iter()
            .skip_while(|it| !self.is_earlier_time && self.retention.has_expired(it))
            .collect()
    }

    /// Reports missing segments at the start of a log. An unrecorded deletion after the last backup would have removed
    /// all objects of the first one, unless it was interrupted just there. So leftover objects indicate a loss.
    fn report_first(&self, missing: &[&RecordedSegment], bound: Offset, findings: &mut Findings) {
        let Some((oldest, end)) = missing.first().zip(missing.iter().map(|it| it.end).max()) else {
            return;
        };
        let first = oldest.start.max(self.log_start);
        let last = end.min(bound);
        let full_bytes_min = self.retention.full_bytes_min;
        let may_be_full = full_bytes_min.is_some_and(|bytes| self.stored_bytes >= bytes);
        if self.is_earlier_time || self.stored_ids.contains(&oldest.id) && !may_be_full {
            findings.losses.push(self.describe_loss(first, last));
        } else {
            findings.warnings.push(format!(
                "No intact segment holds the offsets {first} to {last} of {}. They may have been deleted after the \
                 last backup.",
                self.name
            ));
        }
    }

    fn describe_loss(&self, first: Offset, last: Offset) -> String {
        format!(
            "{} has a gap: no intact segment holds the offsets {first} to {last}, although their upload had finished.",
            self.name
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::segments::tests::segment;
    use super::*;

    /// Returns the lost offset ranges and the number of warnings, if the segments in `stored` have leftover objects.
    /// Four segments are recorded: segment `n` has the id `n`, the offsets `10n` to `10n + 9`, the time `n` and the
    /// epoch 1.
    fn compare(
        stored: &[u8],
        adjust: impl FnOnce(&mut Comparison),
        check: impl FnOnce(&Comparison, &mut Findings),
    ) -> (Vec<String>, usize) {
        let recorded = |n: u8| RecordedSegment {
            id: Uuid([n; 16]),
            time: Timestamp(n.into()),
            ..RecordedSegment::new(&segment(10 * i64::from(n), 10 * i64::from(n) + 9, 1))
        };
        let mut comparison = Comparison {
            name: "t-0".into(),
            recorded: (0..4).map(recorded).collect(),
            stored_ids: &stored.iter().map(|n| Uuid([*n; 16])).collect(),
            stored_bytes: 100,
            log_start: Offset::ZERO,
            retention: RetentionBounds::default(),
            is_earlier_time: false,
        };
        adjust(&mut comparison);
        let mut findings = Findings::default();
        check(&comparison, &mut findings);
        let offsets = |loss: &String| {
            let (_, rest) = loss.split_once("offsets ")?;
            Some(rest.split_once(',')?.0.to_owned())
        };
        (
            findings.losses.iter().filter_map(offsets).collect(),
            findings.warnings.len(),
        )
    }

    fn loss(offsets: &str) -> (Vec<String>, usize) {
        (vec![offsets.into()], 0)
    }

    const NO_FINDINGS: (Vec<String>, usize) = (Vec::new(), 0);
    const WARNING: (Vec<String>, usize) = (Vec::new(), 1);

    /// The restored log starts at offset 20, and its epochs at `epoch_start`.
    fn start_check(epoch_start: i64) -> impl FnOnce(&Comparison, &mut Findings) {
        let mut epochs = LeaderEpochs::default();
        epochs.assign(Epoch(1), Offset(epoch_start));
        move |it, findings| it.check_start(Offset(20), &epochs, findings)
    }

    #[test]
    fn missing_first_segments_are_a_loss_unless_a_deletion_explains_them() {
        let expire = |n| move |it: &mut Comparison| it.retention.expired_until = Some(Timestamp(n));
        let limit = |n| move |it: &mut Comparison| it.retention.full_bytes_min = Some(n);
        let delete = |n| move |it: &mut Comparison| it.log_start = Offset(n);
        assert_eq!(compare(&[0, 1], |_| {}, start_check(0)), loss("0 to 19"));
        assert_eq!(compare(&[1], |_| {}, start_check(0)), WARNING);
        assert_eq!(compare(&[1], expire(0), start_check(0)), loss("10 to 19"));
        assert_eq!(compare(&[1], expire(1), start_check(0)), NO_FINDINGS);
        assert_eq!(compare(&[0, 1], limit(100), start_check(0)), WARNING);
        assert_eq!(
            compare(&[0, 1], limit(101), start_check(0)),
            loss("0 to 19")
        );
        assert_eq!(compare(&[1], delete(15), start_check(0)), loss("15 to 19"));
        assert_eq!(compare(&[1], delete(20), start_check(0)), NO_FINDINGS);
        assert_eq!(compare(&[0, 1], |_| {}, start_check(20)), NO_FINDINGS);
        let earlier = |it: &mut Comparison| it.is_earlier_time = true;
        assert_eq!(compare(&[], earlier, start_check(20)), loss("0 to 19"));
    }

    #[test]
    fn a_log_without_an_intact_segment_is_a_loss_only_if_objects_remain() {
        let empty = |it: &Comparison, findings: &mut Findings| it.check_empty(findings);
        assert_eq!(compare(&[0], |_| {}, empty), loss("0 to 39"));
        assert_eq!(compare(&[], |_| {}, empty), WARNING);
        let earlier = |it: &mut Comparison| it.is_earlier_time = true;
        assert_eq!(compare(&[], earlier, empty), loss("0 to 39"));
    }

    #[test]
    fn missing_last_segments_are_a_loss_unless_they_were_truncated() {
        let end = |end, epoch| {
            move |it: &Comparison, findings: &mut Findings| {
                it.check_end(&segment(10, end, epoch), findings)
            }
        };
        assert_eq!(compare(&[], |_| {}, end(19, 1)), loss("20 to 39"));
        assert_eq!(compare(&[], |_| {}, end(19, 2)), NO_FINDINGS);
        assert_eq!(compare(&[], |_| {}, end(39, 1)), NO_FINDINGS);
    }
}
