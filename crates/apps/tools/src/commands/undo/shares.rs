//! Finds the start offsets of share groups. The state of a share partition omits transaction markers, aborted records
//! and compacted offsets, so these look like unfinished records until the log is read.

use std::collections::BTreeMap;
use std::ops::Range;

use milena_backup::restore::{GroupOffsets, ShareProgress};
use milena_base::list_offsets::EARLIEST;
use milena_client::consumer::{Fetched, list_offsets};
use milena_client::{Client, Error, Target};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{FetchRequest, Records, Str, TopicPartition};

const READ_COMMITTED: i8 = 1;
const FETCH_BYTES: i32 = 64 << 10;
/// A read from remote storage can take this long.
const FETCH_WAIT_MS: i32 = 5_000;

/// Moves each start offset past the finished records that no unfinished one precedes in the copy.
pub(super) async fn skip_finished(
    copy: &mut Client,
    topic: &Str,
    offsets: &mut GroupOffsets,
) -> Result<(), Error> {
    for (index, progress) in offsets.shares.values_mut().flatten() {
        let ShareProgress { start, finished } = progress;
        for range in finished.iter() {
            if has_record(copy, &(topic.clone(), *index), *start..range.start).await? {
                break;
            }
            *start = range.end.max(*start);
        }
    }
    Ok(())
}

/// Whether a committed record has one of these offsets. The restored topic has no other records.
async fn has_record(
    copy: &mut Client,
    key: &TopicPartition,
    mut offsets: Range<i64>,
) -> Result<bool, Error> {
    while !offsets.is_empty() {
        let first = offsets.start;
        let read = async |copy: &mut Client| read_from(copy, key, first).await;
        match copy.retry("fetch", read).await? {
            Found::Record(offset) => return Ok(offset < offsets.end),
            Found::NothingBelow(offset) => offsets.start = offset,
        }
    }
    Ok(false)
}

/// The result of one fetch.
enum Found {
    Record(i64),
    NothingBelow(i64),
}

async fn read_from(copy: &mut Client, key: &TopicPartition, offset: i64) -> Result<Found, Error> {
    let (topic, index) = key;
    let topics = std::slice::from_ref(topic);
    if copy.leader(topic, *index).is_err() {
        copy.metadata_once(Some(topics), false).await?;
    }
    let data = match fetch(copy, key, offset, FETCH_WAIT_MS).await {
        Ok(data) => data,
        Err(error) => {
            // The leader may have changed, or the offset may lie below the log start offset.
            copy.metadata_once(Some(topics), false).await?;
            let starts =
                list_offsets(copy, &BTreeMap::from([(key.clone(), EARLIEST)]), false).await?;
            return match starts.get(key) {
                Some((log_start, _)) if *log_start > offset => Ok(Found::NothingBelow(*log_start)),
                _ => Err(error),
            };
        }
    };
    if offset >= data.high_watermark {
        return Ok(Found::NothingBelow(i64::MAX));
    }
    let records = match data.records {
        Some(Records::Bytes(bytes)) => bytes,
        _ => Default::default(),
    };
    let aborted = data.aborted_transactions.as_deref();
    let mut fetched = Fetched::new(key.clone(), records, offset, aborted, true);
    fetched.record_bytes_max = FETCH_BYTES as usize;
    if let Some(record) = fetched.next_record()? {
        return Ok(Found::Record(record.offset));
    }
    if fetched.next_offset == offset {
        let reason = format!("remote storage has not returned offset {offset} yet");
        return Err(Error::NotKnown(reason));
    }
    Ok(Found::NothingBelow(fetched.next_offset))
}

pub(super) async fn fetch(
    copy: &mut Client,
    (topic, index): &TopicPartition,
    offset: i64,
    max_wait_ms: i32,
) -> Result<PartitionData, Error> {
    let partition = FetchPartition {
        partition: *index,
        fetch_offset: offset,
        partition_max_bytes: FETCH_BYTES,
        ..FetchPartition::default()
    };
    let request = FetchRequest {
        replica_id: -1,
        max_wait_ms,
        min_bytes: 1,
        isolation_level: READ_COMMITTED,
        session_epoch: -1,
        topics: vec![FetchTopic {
            topic: topic.clone(),
            topic_id: copy.topic(topic).map(|it| it.id).unwrap_or_default(),
            partitions: vec![partition],
        }],
        ..FetchRequest::default()
    };
    let leader = Target::Node(copy.leader(topic, *index)?.node);
    let response = copy.call_once(leader, &request).await?;
    Error::check(response.error_code, None)?;
    let mut partitions = response.responses.into_iter().flat_map(|it| it.partitions);
    let data = partitions
        .next()
        .ok_or_else(|| Error::NotKnown(format!("the response lacks {topic}-{index}")))?;
    Error::check(data.error_code, None)?;
    Ok(data)
}
