//! The dead letters that cannot be sent, and why.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use milena_client::consumer::ConsumerRecord;
use milena_client::replay::Defect;

use super::dead_letters;

/// The most ranges of offsets that are named for each defect.
const NAMED_RANGES_MAX: usize = 200;

fn description(defect: Defect) -> &'static str {
    match defect {
        Defect::NoOrigin => "without an origin",
        Defect::NoValue => "without a value",
        Defect::TooLargeToRead => "of more than 32 MiB",
        Defect::InvalidHeader => "with a header name that is not UTF-8",
        Defect::Aborted => "whose original was aborted",
        Defect::Repeated => "with the same original and contents as an earlier one",
        Defect::TooLargeForTarget => "above the size limit",
        Defect::NoKey => "without the key that a compacted target requires",
        Defect::RejectedTimestamp => "with a timestamp that the target rejects",
    }
}

fn remedy(defect: Defect) -> Option<&'static str> {
    match defect {
        Defect::NoOrigin => Some(
            "Kafka Connect writes the origin only with errors.deadletterqueue.context.headers.enable=true. To send \
                 records without such headers, add --default-origin TOPIC.",
        ),
        Defect::Repeated => Some("With --skip-unusable, each of these records is sent once."),
        Defect::TooLargeForTarget => Some(
            "Set compression.type in --command-config, or raise the target's max.message.bytes. Its segment.bytes \
                 and the property max.request.size are limits too.",
        ),
        Defect::RejectedTimestamp => {
            Some("Omit --keep-timestamps, or raise the target's message.timestamp.*.max.ms.")
        }
        _ => None,
    }
}

/// A run skips exactly these. Checking again while sending could give another result, as when the origin goes offline.
#[derive(Default)]
pub struct Unusable(BTreeMap<Defect, OffsetRanges>);

impl Unusable {
    /// The records of a partition must be added in the order of their offsets.
    pub fn add(&mut self, defect: Defect, record: &ConsumerRecord) {
        self.0.entry(defect).or_default().add(record);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, record: &ConsumerRecord) -> bool {
        self.0.values().any(|ranges| ranges.contains(record))
    }

    pub fn describe(&self) -> String {
        let mut text = String::new();
        for (defect, ranges) in &self.0 {
            let _ = writeln!(
                text,
                "{} {} cannot be sent:",
                dead_letters(ranges.records),
                description(*defect)
            );
            text += &ranges.describe();
            if let Some(remedy) = remedy(*defect) {
                let _ = writeln!(text, "  {remedy}");
            }
        }
        text
    }
}

#[derive(Default)]
struct OffsetRanges {
    /// The first and last offsets, by partition.
    ranges: BTreeMap<i32, Vec<(i64, i64)>>,
    records: u64,
}

impl OffsetRanges {
    fn add(&mut self, record: &ConsumerRecord) {
        let offset = record.offset;
        let ranges = self.ranges.entry(record.partition).or_default();
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == offset => *last = offset,
            _ => ranges.push((offset, offset)),
        }
        self.records += 1;
    }

    fn contains(&self, record: &ConsumerRecord) -> bool {
        self.ranges.get(&record.partition).is_some_and(|ranges| {
            let index = ranges.partition_point(|(_, last)| *last < record.offset);
            ranges
                .get(index)
                .is_some_and(|(first, _)| *first <= record.offset)
        })
    }

    fn describe(&self) -> String {
        let range = |(first, last): &(i64, i64)| {
            if first == last {
                first.to_string()
            } else {
                format!("{first}-{last}")
            }
        };
        let mut text = String::new();
        let mut unnamed_records = self.records;
        let mut room = NAMED_RANGES_MAX;
        for (partition, ranges) in &self.ranges {
            let named = &ranges[..ranges.len().min(room)];
            if named.is_empty() {
                break;
            }
            room -= named.len();
            unnamed_records -= named
                .iter()
                .map(|(first, last)| last.abs_diff(*first) + 1)
                .sum::<u64>();
            let offsets = Vec::from_iter(named.iter().map(range)).join(", ");
            let _ = writeln!(text, "  partition {partition}, offsets {offsets}");
        }
        if unnamed_records > 0 {
            let _ = writeln!(text, "  and {unnamed_records} more");
        }
        text
    }
}
