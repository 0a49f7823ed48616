//! The log start offsets at a clean shutdown, with a checksum. `log/proven_start.rs` explains their use.
//!
//! They are valid only until the next process deletes a record. So they are a field of the clean shutdown file, which
//! every process removes before it opens a log. Apache Kafka and Milena 0.5.0 ignore the field, and write the file
//! without it.
//!
//! The value is `CHECKSUM VERSION ENTRY…`, and an entry is `TOPIC:PARTITION:LOG_START:LOCAL_START`. The checksum is the
//! CRC-32C of the text after the first space.

use std::collections::BTreeMap;

use milena_base::{Offset, TopicPartition};
use milena_records::crc32c;

use crate::error::Malformed;

const FIELD_START: &str = ",\"milenaLogStarts\":\"";
const VERSION: &str = "1";

/// Where a log began at a clean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedStart {
    pub(crate) log_start: Offset,
    /// The first offset on the disk. It is higher if the first records are only in remote storage.
    pub(crate) local_start: Offset,
}

pub(crate) type RecordedStarts = BTreeMap<TopicPartition, RecordedStart>;

/// The value of the field. JSON escapes no character of a topic name, so the file contains exactly this text.
pub(crate) fn format(starts: &RecordedStarts) -> String {
    let mut value = VERSION.to_owned();
    for (name, start) in starts {
        value += &format!(
            " {}:{}:{}:{}",
            name.topic, name.partition, start.log_start, start.local_start
        );
    }
    format!("{} {value}", crc32c(value.as_bytes()))
}

/// The starts in a clean shutdown file. There are none if it lacks the field.
pub(crate) fn parse(object: &str) -> Result<RecordedStarts, Malformed> {
    let Some((_, rest)) = object.split_once(FIELD_START) else {
        return Ok(RecordedStarts::new());
    };
    let value = checked_value(rest).ok_or_else(|| Malformed("their checksum is wrong".into()))?;

    let mut words = value.split(' ');
    let starts = match words.next() {
        Some(VERSION) => words.map(parse_entry).collect(),
        _ => None,
    };
    starts.ok_or_else(|| Malformed("their format is unknown".into()))
}

fn checked_value(text: &str) -> Option<&str> {
    let (field, _) = text.split_once('"')?;
    let (checksum, value) = field.split_once(' ')?;
    (checksum.parse() == Ok(crc32c(value.as_bytes()))).then_some(value)
}

fn parse_entry(entry: &str) -> Option<(TopicPartition, RecordedStart)> {
    let [topic, partition, log_start, local_start] = Vec::from_iter(entry.split(':'))[..] else {
        return None;
    };
    let start = RecordedStart {
        log_start: Offset(log_start.parse().ok()?),
        local_start: Offset(local_start.parse().ok()?),
    };
    Some((TopicPartition::new(topic, partition.parse().ok()?), start))
}
