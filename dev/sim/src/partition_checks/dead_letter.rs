//! Recognizes the dead letters of share groups among the committed records.

use milena_records::Record;

use super::value_of;

/// A committed dead letter.
#[derive(Debug)]
pub struct DeadLetter {
    /// The name of the original's partition.
    pub partition: String,
    pub offset: i64,
    pub value: Option<u64>,
}

impl DeadLetter {
    /// Returns `None` for any other record.
    pub fn from_record(record: &Record) -> Option<DeadLetter> {
        let header = |key: &str| {
            let header = record.headers.iter().find(|h| h.key == key.as_bytes())?;
            std::str::from_utf8(header.value.as_ref()?).ok()
        };
        let topic = header("__dlq.errors.topic")?;
        Some(DeadLetter {
            partition: format!("{topic}-{}", header("__dlq.errors.partition")?),
            offset: header("__dlq.errors.offset")?.parse().ok()?,
            value: value_of(record.value.as_ref()),
        })
    }
}
