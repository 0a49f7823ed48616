//! The SCRAM users in the local metadata log. Controllers that authenticate to each other with SCRAM need them before
//! there is a leader, and thus before the committed offset is known.

use bytes::Bytes;
use milena_base::Offset;
use milena_metadata::{Image, Security};
use milena_protocol::MetadataRecord;
use milena_raft::{Fault, ReplicatedLog, walk};

const READ_BYTES: usize = 1 << 20;

/// The credentials from the latest snapshot and all records after it.
pub fn scram_users(log: &dyn ReplicatedLog) -> Result<Security, Fault> {
    let mut image = Image::default();
    let mut next = log.start_offset();
    if let Some(id) = log.latest_snapshot() {
        replay(log.read_whole_snapshot(id)?, &mut image)?;
        next = next.max(id.offset);
    }
    while next < log.end_offset() {
        let last = replay(log.read(next, READ_BYTES)?, &mut image)?;
        match last.filter(|last| *last >= next) {
            Some(last) => next = last + 1,
            None => break,
        }
    }
    Ok(image.security)
}

/// Replays the batches and returns the offset of the last record.
fn replay(bytes: Bytes, image: &mut Image) -> Result<Option<Offset>, Fault> {
    let mut last = None;
    for batch in walk(bytes) {
        let batch = batch?;
        for value in &batch.values {
            let record = MetadataRecord::decode(value);
            let record = record.map_err(|error| Fault::corrupt(error.to_string()))?;
            let is_user = matches!(
                record,
                MetadataRecord::UserScramCredential(_)
                    | MetadataRecord::RemoveUserScramCredential(_)
            );
            if is_user {
                let replayed = image.replay(&record);
                replayed.map_err(|error| Fault::corrupt(error.to_string()))?;
            }
        }
        last = Some(batch.last_offset);
    }
    Ok(last)
}
