//! The keys of control records, and transaction markers. The other values are messages of the crate `protocol`.

use bytes::Bytes;
use milena_base::Timestamp;

use crate::{BatchBuilder, BuildError, Codec, NO_SEQUENCE, NewRecord, ValidBatch};

/// The type of a control record (Kafka's `ControlRecordType`): the second int16 of its key, after the version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i16)]
pub enum ControlType {
    Abort = 0,
    Commit = 1,
    LeaderChange = 2,
    SnapshotHeader = 3,
    SnapshotFooter = 4,
    KRaftVersion = 5,
    KRaftVoters = 6,
}

const KEY_VERSION: i16 = 0;
/// Version of `EndTxnMarker`, the value of a marker.
const MARKER_VERSION: i16 = 0;

impl ControlType {
    const ALL: [ControlType; 7] = [
        ControlType::Abort,
        ControlType::Commit,
        ControlType::LeaderChange,
        ControlType::SnapshotHeader,
        ControlType::SnapshotFooter,
        ControlType::KRaftVersion,
        ControlType::KRaftVoters,
    ];

    /// The type from the key of a control record; `None` for a type of a later release, or for a damaged key.
    pub fn of_key(key: &[u8]) -> Option<ControlType> {
        let [v0, v1, t0, t1] = *key.first_chunk::<4>()?;
        if i16::from_be_bytes([v0, v1]) < KEY_VERSION {
            return None;
        }
        let id = usize::try_from(i16::from_be_bytes([t0, t1])).ok()?;
        ControlType::ALL.get(id).copied()
    }
}

/// The key of a control record: version 0, then the type.
pub fn control_record_key(control: ControlType) -> Bytes {
    let mut key = Vec::with_capacity(4);
    key.extend_from_slice(&KEY_VERSION.to_be_bytes());
    key.extend_from_slice(&(control as i16).to_be_bytes());
    key.into()
}

/// The control batch with a transaction marker (Kafka's `MemoryRecords.withEndTransactionMarker`). `kind` is `Commit`
/// or `Abort`. Fails if the timestamp is invalid.
pub fn marker_batch(
    kind: ControlType,
    producer_id: i64,
    producer_epoch: i16,
    coordinator_epoch: i32,
    timestamp: Timestamp,
) -> Result<ValidBatch, BuildError> {
    let key = control_record_key(kind);
    let mut value = MARKER_VERSION.to_be_bytes().to_vec();
    value.extend_from_slice(&coordinator_epoch.to_be_bytes());
    let mut builder = BatchBuilder::new(Codec::NONE)
        .producer(producer_id, producer_epoch, NO_SEQUENCE)
        .transactional(true)
        .control(true);
    builder.append(NewRecord {
        timestamp,
        key: Some(&key),
        value: Some(&value),
        headers: &[],
    })?;
    Ok(builder.build())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_control_record_has_its_type() {
        for control in ControlType::ALL {
            assert_eq!(
                ControlType::of_key(&control_record_key(control)),
                Some(control)
            );
        }
        assert_eq!(ControlType::of_key(&[0, 0, 0, 7]), None);
        assert_eq!(ControlType::of_key(&[0, 0, 0]), None);
    }
}
