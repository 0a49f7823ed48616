//! Finds out whether a range of the source's offsets has a committed record.
//!
//! `target_losses.rs` needs this to decide whether the target lacks data or only offsets. ListOffsets cannot show it,
//! because it also counts transaction markers and aborted records, which are never copied. So the range is fetched as
//! by a `read_committed` consumer, up to the first matching record.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::{ControlFlow, Range};

use milena_base::list_offsets::EARLIEST;
use milena_base::{ErrorCode, Offset};
use milena_client::consumer::list_offsets;
use milena_client::{Client, Error as ClientError, Target};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{FetchRequest, Records, TopicPartition};
use milena_records::{AbortedFilter, BatchError, Limits, Record, batches};

use crate::Error;

/// A read from remote storage can take this long.
const FETCH_WAIT_MS: i32 = 5_000;
const FETCH_BYTES_MAX: i32 = 1 << 20;
const READ_COMMITTED: i8 = 1;
/// After a real loss, the search for newer records would otherwise read the whole log.
const SEARCH_BYTES_MAX: u64 = 32 << 20;

/// Breaks with the offset of a record, or continues with the next offset to read.
type Step = ControlFlow<i64, i64>;

/// The first of these offsets that has a committed record. With `since`, its timestamp must be at least that.
pub(crate) async fn first_committed(
    source: &mut Client,
    key: &TopicPartition,
    offsets: Range<i64>,
    since: Option<i64>,
) -> Result<Option<i64>, Error> {
    let timestamp = since.map_or(EARLIEST, |since| since.max(0));
    let start = look_up(source, key, timestamp)
        .await
        .map_err(Error::in_source)?;
    let start = start.map_or(offsets.end, |start| start.max(offsets.start));
    find(source, key, start..offsets.end, |record| {
        Some(record.timestamp.0) >= since
    })
    .await
}

/// Like [`first_committed`], but without the records that compaction can remove from a log that ends at `end`: tombstones,
/// and those for which a newer record with the same key is found.
pub(crate) async fn first_current(
    source: &mut Client,
    key: &TopicPartition,
    offsets: Range<i64>,
    since: Option<i64>,
    end: i64,
) -> Result<Option<i64>, Error> {
    // With a known hash function, a producer could choose a key that hides the loss of another key's record.
    let hasher = RandomState::new();
    let mut current = BTreeMap::new();
    let mut bytes_read = 0;
    let is_last = |record: &Record| {
        let hash = hasher.hash_one(&record.key);
        let is_in_range = offsets.contains(&record.offset.0);
        if is_in_range && record.value.is_some() && Some(record.timestamp.0) >= since {
            current.insert(hash, record.offset.0);
        } else {
            current.remove(&hash);
        }
        bytes_read += u64::from(record.size);
        if current.is_empty() {
            !is_in_range
        } else {
            bytes_read > SEARCH_BYTES_MAX
        }
    };
    find(source, key, offsets.start..end.max(offsets.end), is_last).await?;
    Ok(current.into_values().min())
}

/// The offset of the first committed record that matches.
async fn find(
    source: &mut Client,
    key: &TopicPartition,
    offsets: Range<i64>,
    matches: impl FnMut(&Record) -> bool,
) -> Result<Option<i64>, Error> {
    search_all(source, key, offsets, matches)
        .await
        .map_err(Error::in_source)
}

/// Like [`find`], in either cluster.
pub(crate) async fn search_all(
    source: &mut Client,
    key: &TopicPartition,
    offsets: Range<i64>,
    mut matches: impl FnMut(&Record) -> bool,
) -> Result<Option<i64>, ClientError> {
    let mut next = offsets.start;
    while next < offsets.end {
        let step =
            async |source: &mut Client| search(source, key, next..offsets.end, &mut matches).await;
        match source.retry("fetch", step).await? {
            Step::Break(offset) => return Ok(Some(offset)),
            Step::Continue(offset) => next = offset,
        }
    }
    Ok(None)
}

/// The result of ListOffsets for one partition, if it has a match.
pub(crate) async fn look_up(
    client: &mut Client,
    key: &TopicPartition,
    timestamp: i64,
) -> Result<Option<i64>, ClientError> {
    let attempt = async |client: &mut Client| {
        client
            .metadata_once(Some(std::slice::from_ref(&key.0)), false)
            .await?;
        list_offsets(client, &BTreeMap::from([(key.clone(), timestamp)]), false).await
    };
    let found = client.retry("listOffsets", attempt).await?;
    Ok(found
        .get(key)
        .map(|(offset, _)| *offset)
        .filter(|offset| *offset >= 0))
}

/// Searches the response to one fetch. It fails unless it advances, because an empty response proves nothing.
async fn search(
    source: &mut Client,
    key: &TopicPartition,
    offsets: Range<i64>,
    matches: impl FnMut(&Record) -> bool,
) -> Result<Step, ClientError> {
    let (topic, index) = key;
    let start = offsets.start;
    let data = fetch(source, key, start).await?;
    let step = if data.error_code == ErrorCode::OffsetOutOfRange.code() {
        // The source has just deleted these offsets too.
        Step::Continue(look_up(source, key, EARLIEST).await?.unwrap_or(start))
    } else {
        ClientError::check(data.error_code, None)?;
        scan(&data, offsets, matches).map_err(|error| {
            ClientError::Config(format!("{topic}-{index} has an invalid batch: {error}"))
        })?
    };
    match step {
        Step::Continue(next) if next <= start => Err(ClientError::NotKnown(format!(
            "{topic}-{index} returns no records for offset {start}"
        ))),
        step => Ok(step),
    }
}

fn scan(
    data: &PartitionData,
    offsets: Range<i64>,
    mut matches: impl FnMut(&Record) -> bool,
) -> Result<Step, BatchError> {
    let mut next = offsets.start;
    let Some(Records::Bytes(bytes)) = &data.records else {
        return Ok(Step::Continue(next));
    };
    let aborted = data.aborted_transactions.iter().flatten();
    let aborted = aborted.map(|it| (it.producer_id, Offset(it.first_offset)));
    let mut aborted = AbortedFilter::new(aborted.collect());
    for batch in batches(bytes.clone()) {
        let batch = batch?;
        next = batch.header().next_offset().0;
        if aborted.skips(&batch) {
            continue;
        }
        for record in batch.records(Limits::default()) {
            let record = record?;
            if record.offset.0 >= offsets.end {
                return Ok(Step::Continue(offsets.end));
            }
            if record.offset.0 >= offsets.start && matches(&record) {
                return Ok(Step::Break(record.offset.0));
            }
        }
    }
    Ok(Step::Continue(next))
}

async fn fetch(
    source: &mut Client,
    (topic, index): &TopicPartition,
    offset: i64,
) -> Result<PartitionData, ClientError> {
    source
        .metadata_once(Some(std::slice::from_ref(topic)), false)
        .await?;
    let partition = FetchPartition {
        partition: *index,
        fetch_offset: offset,
        partition_max_bytes: FETCH_BYTES_MAX,
        ..FetchPartition::default()
    };
    let request = FetchRequest {
        replica_id: -1,
        max_wait_ms: FETCH_WAIT_MS,
        min_bytes: 1,
        isolation_level: READ_COMMITTED,
        session_epoch: -1,
        topics: vec![FetchTopic {
            topic: topic.clone(),
            topic_id: source.topic(topic).map(|it| it.id).unwrap_or_default(),
            partitions: vec![partition],
        }],
        ..FetchRequest::default()
    };
    let leader = Target::Node(source.leader(topic, *index)?.node);
    let response = source.call_once(leader, &request).await?;
    ClientError::check(response.error_code, None)?;
    let mut partitions = response.responses.into_iter().flat_map(|it| it.partitions);
    Ok(partitions.next().unwrap_or_default())
}
