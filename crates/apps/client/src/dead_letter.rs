//! Reads the headers that frameworks add to a record that could not be processed, and copies such a record.

use milena_config::alter::check_topic_name;
use milena_protocol::Str;
use milena_records::Header;

use crate::consumer::ConsumerRecord;
use crate::producer::Record;

/// Each is followed by `topic`, `partition` and `offset`. Spring writes binary numbers, and the others decimal text.
const ORIGIN_PREFIXES: [&str; 5] = [
    "kafka_dlt-original-", // Spring's DeadLetterPublishingRecoverer
    "kafka_original-",     // Spring's retry topics
    "__connect.errors.",   // KIP-298
    "__streams.errors.",   // KIP-1034
    "__dlq.errors.",       // share groups, KIP-1191
];
/// Spring's binary numbers. The timestamps of retry topics have only as many bytes as they need.
const NUMBER_HEADERS: [&str; 10] = [
    "kafka_dlt-original-partition",
    "kafka_dlt-original-offset",
    "kafka_dlt-original-timestamp",
    "kafka_original-partition",
    "kafka_original-offset",
    "kafka_original-timestamp",
    "kafka_deliveryAttempt",
    "retry_topic-attempts",
    "retry_topic-backoff-timestamp",
    "retry_topic-original-timestamp",
];
const ERROR_TEXT_SUFFIXES: [&str; 4] = [
    "stacktrace",
    "exception-message",
    "exception.message",
    "errors.message",
];

/// The position of the record that failed.
#[derive(Debug)]
pub struct Origin<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
}

/// A record that has failed repeatedly has several sets of headers. The last one describes the latest failure.
pub fn origin(record: &ConsumerRecord) -> Option<Origin<'_>> {
    let prefix = record.headers.iter().rev().find_map(|header| {
        let prefix = header.key.strip_suffix(b"topic")?;
        ORIGIN_PREFIXES
            .into_iter()
            .find(|known| known.as_bytes() == prefix)
    })?;
    let last_value = |suffix: &str| {
        let name = format!("{prefix}{suffix}");
        let header = record
            .headers
            .iter()
            .rfind(|it| it.key == name.as_bytes())?;
        header.value.as_deref()
    };
    let position = |suffix: &str| {
        let name = format!("{prefix}{suffix}");
        let value = last_value(suffix)?;
        let number = decimal(value).or_else(|| binary_number(name.as_bytes(), value));
        number.filter(|number| *number >= 0)
    };
    let topic = std::str::from_utf8(last_value("topic")?).ok()?;
    check_topic_name(topic).ok()?;
    Some(Origin {
        topic,
        partition: position("partition")?.try_into().ok()?,
        offset: position("offset")?,
    })
}

/// A record with the same key, value and headers, or `None` if the name of a header is not UTF-8. It gets a new
/// timestamp, because retention could delete an old one at once.
pub fn copy(record: &ConsumerRecord, target: &Str) -> Option<Record> {
    let headers = record.headers.iter().map(|header| {
        let name = std::str::from_utf8(&header.key).ok()?;
        Some((Str::copy(name), header.value.clone()))
    });
    Some(Record {
        topic: target.clone(),
        key: record.key.clone(),
        value: record.value.clone(),
        headers: headers.collect::<Option<_>>()?,
        ..Record::default()
    })
}

/// The value of a header that is known to be a binary number.
pub fn header_number(header: &Header) -> Option<i64> {
    binary_number(&header.key, header.value.as_deref()?)
}

/// Whether it is an exception's text. That often quotes the malformed record, so it can contain control characters.
pub fn is_error_text(header: &Header) -> bool {
    ERROR_TEXT_SUFFIXES
        .iter()
        .any(|suffix| header.key.ends_with(suffix.as_bytes()))
}

/// `None` if the value has already been converted to text.
fn binary_number(name: &[u8], value: &[u8]) -> Option<i64> {
    let is_number = NUMBER_HEADERS.iter().any(|known| known.as_bytes() == name);
    signed_big_endian(value).filter(|_| is_number && decimal(value).is_none())
}

/// Reads a number of one to eight bytes.
pub fn signed_big_endian(bytes: &[u8]) -> Option<i64> {
    let (first, rest) = bytes.split_first()?;
    let append = |number: i64, byte: &u8| number << 8 | i64::from(*byte);
    let number = || rest.iter().fold(first.cast_signed().into(), append);
    (bytes.len() <= size_of::<i64>()).then(number)
}

fn decimal(value: &[u8]) -> Option<i64> {
    std::str::from_utf8(value).ok()?.parse().ok()
}
