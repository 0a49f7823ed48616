//! Writes one record with the user's login.

use std::collections::BTreeMap;

use milena_base::ErrorCode;
use milena_client::producer::{ProducerConfig, Record, WrittenBatch};
use milena_client::{Error, Producer};
use milena_records::{Codec, Compression};

use crate::memory::RECORD_BYTES_MAX;
use crate::page::new_client;
use crate::page_error::PageError;
use crate::session::Session;

const PRODUCER_PROPERTIES: [(&str, &str); 4] = [
    ("linger.ms", "0"),
    ("delivery.timeout.ms", "15000"),
    ("request.timeout.ms", "10000"),
    ("max.block.ms", "10000"),
];
/// The producer overestimates the size of a record.
const REQUEST_BYTES_MAX: usize = 2 * RECORD_BYTES_MAX;

/// Returns the record's partition and offset.
pub async fn write(session: &Session, record: Record) -> Result<(i32, i64), PageError> {
    let is_too_large = |error: &Error| error.code() == Some(ErrorCode::MessageTooLarge);
    let mut result = write_with(session, record.clone(), Codec::NONE).await;
    if result.as_ref().is_err_and(is_too_large) {
        // A topic's limit applies after compression. Only gzip is built into every client.
        result = write_with(session, record, Codec::of(Compression::Gzip)).await;
    }
    if result.as_ref().is_err_and(is_too_large) {
        return Err(PageError::bad_request(
            "The record exceeds the topic's max.message.bytes, even after compression.",
        ));
    }
    let written = result?
        .ok_or_else(|| PageError::new(502, "The broker did not return the record's offset."))?;
    Ok((written.partition, written.base_offset))
}

pub fn producer_config(codec: Codec) -> Result<ProducerConfig, Error> {
    let properties = PRODUCER_PROPERTIES.map(|(key, value)| (key.to_owned(), value.to_owned()));
    Ok(ProducerConfig {
        codec,
        request_bytes_max: REQUEST_BYTES_MAX,
        buffer_bytes_max: REQUEST_BYTES_MAX,
        ..ProducerConfig::new(&BTreeMap::from(properties))?
    })
}

async fn write_with(
    session: &Session,
    record: Record,
    codec: Codec,
) -> Result<Option<WrittenBatch>, Error> {
    let config = producer_config(codec)?;
    let mut producer = Producer::new(new_client(session), config).with_receipts();
    producer.append(record).await?;
    producer.flush().await?;
    match producer.take_failed().pop() {
        Some(failed) => Err(failed.error),
        None => Ok(producer.take_written().pop()),
    }
}
