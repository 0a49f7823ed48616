//! Counts the dead letters by origin, and finds those that cannot be sent. Its memory does not grow with their number.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use milena_cli::progress::Progress;
use milena_client::consumer::ConsumerRecord;
use milena_client::{Client, Error, dead_letter};
use milena_protocol::Str;

use super::flags::Command;
use super::position::SavedPosition;
use super::reader::{Reader, Source};
use super::{Offsets, dead_letters};

/// Forged headers can name any number of topics.
const ORIGINS_MAX: usize = 100;
/// The most ranges of offsets that are named for each defect.
const RANGES_MAX: usize = 200;

/// Why a dead letter is unusable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    NoOrigin,
    /// A share group copies no payload by default. In a compacted topic, a record without a value deletes its key.
    NoValue,
    TooLarge,
    InvalidHeader,
}

impl Defect {
    pub fn in_contents(record: &ConsumerRecord) -> Option<Defect> {
        if record.value.is_none() {
            return Some(Defect::NoValue);
        }
        let mut names = record
            .headers
            .iter()
            .map(|header| std::str::from_utf8(&header.key));
        names
            .any(|name| name.is_err())
            .then_some(Defect::InvalidHeader)
    }

    fn description(self) -> &'static str {
        match self {
            Defect::NoOrigin => "without an origin",
            Defect::NoValue => "without a value",
            Defect::TooLarge => "of more than 32 MiB",
            Defect::InvalidHeader => "with a header name that is not UTF-8",
        }
    }
}

pub struct OriginCounts {
    pub position: Result<SavedPosition, Error>,
    /// Those that an earlier run has sent or skipped.
    pub done: u64,
    pub pending: u64,
    pub unusable: u64,
}

impl OriginCounts {
    fn is_done(&self, record: &ConsumerRecord) -> bool {
        self.position
            .as_ref()
            .is_ok_and(|it| record.offset < it.offsets[&record.partition])
    }
}

#[derive(Default)]
pub struct Survey {
    pub origins: BTreeMap<Str, OriginCounts>,
    /// The dead letters of the origins beyond the limit.
    pub of_further_origins: u64,
    unusable: BTreeMap<Defect, OffsetRanges>,
}

impl Survey {
    /// Reads from `starts` to the end. With `only`, the dead letters of other origins are ignored.
    pub async fn take(
        client: &mut Client,
        command: &Command,
        source: &Source,
        starts: &Offsets,
        only: Option<&Str>,
    ) -> Result<Survey, Error> {
        let progress = Progress::counting("Reading", "offsets");
        let mut reader = Reader::new(command, source, starts)?;
        let total = reader.remaining_offsets;
        let mut survey = Survey::default();
        while !reader.is_at_end() {
            progress.set(total - reader.remaining_offsets, total);
            let Some(record) = reader.poll().await? else {
                continue;
            };
            let Some(origin) = dead_letter::origin(&record) else {
                let defect = record
                    .omitted_bytes
                    .map_or(Defect::NoOrigin, |_| Defect::TooLarge);
                survey.unusable.entry(defect).or_default().add(&record);
                continue;
            };
            if only.is_some_and(|only| *only != origin.topic) {
                continue;
            }

            if !survey.origins.contains_key(origin.topic) && survey.origins.len() < ORIGINS_MAX {
                let name = Str::copy(origin.topic);
                let position = SavedPosition::load(client, command, source, &name).await;
                survey.origins.insert(
                    name,
                    OriginCounts {
                        position,
                        done: 0,
                        pending: 0,
                        unusable: 0,
                    },
                );
            }
            survey.count(&record, origin.topic);
        }
        Ok(survey)
    }

    fn count(&mut self, record: &ConsumerRecord, origin: &str) {
        match (self.origins.get_mut(origin), Defect::in_contents(record)) {
            (None, _) => self.of_further_origins += 1,
            (Some(counts), _) if counts.is_done(record) => counts.done += 1,
            (Some(counts), None) => counts.pending += 1,
            (Some(counts), Some(defect)) => {
                counts.unusable += 1;
                self.unusable.entry(defect).or_default().add(record);
            }
        }
    }

    pub fn has_unusable(&self) -> bool {
        !self.unusable.is_empty()
    }

    pub fn describe_unusable(&self) -> String {
        let mut text = String::new();
        for (defect, ranges) in &self.unusable {
            let _ = writeln!(
                text,
                "{} {} cannot be sent:",
                dead_letters(ranges.records),
                defect.description()
            );
            text += &ranges.describe();
        }
        text
    }
}

#[derive(Default)]
struct OffsetRanges {
    /// The first and last offsets, by partition.
    ranges: BTreeMap<i32, Vec<(i64, i64)>>,
    range_count: usize,
    records: u64,
    unnamed_records: u64,
}

impl OffsetRanges {
    fn add(&mut self, record: &ConsumerRecord) {
        let offset = record.offset;
        self.records += 1;
        match self
            .ranges
            .get_mut(&record.partition)
            .and_then(|it| it.last_mut())
        {
            Some((_, last)) if *last + 1 == offset => *last = offset,
            _ if self.range_count == RANGES_MAX => self.unnamed_records += 1,
            _ => {
                self.range_count += 1;
                self.ranges
                    .entry(record.partition)
                    .or_default()
                    .push((offset, offset));
            }
        }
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
        for (partition, ranges) in &self.ranges {
            let offsets = Vec::from_iter(ranges.iter().map(range)).join(", ");
            let _ = writeln!(text, "  partition {partition}, offsets {offsets}");
        }
        if self.unnamed_records > 0 {
            let _ = writeln!(text, "  and {} more", self.unnamed_records);
        }
        text
    }
}
