//! Record versions for older brokers. While a ZooKeeper migration can be rolled back, the old brokers must be able to
//! read `__consumer_offsets`: one unknown value version makes them lose all groups of that partition.
//!
//! | Apache Kafka | `OffsetCommitValue` | `GroupMetadataValue` |
//! |---|---|---|
//! | 1.0, 1.1, 2.0 | 1 | 1 |
//! | 2.1, 2.2 | 3 | 2 |
//! | 2.3 to 3.9 | 3 | 3 |
//!
//! The old brokers' release is inferred from the records that they wrote to the partition.

use milena_coordinator::KeyValue;
use milena_protocol::OffsetCommitValue;

use super::{GROUP_METADATA_VERSION, OFFSET_COMMIT_VERSION};

/// The version that every release since 0.11 reads.
const OLDEST_VALUE_VERSION: i16 = 1;

/// The versions in which values are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValueVersions {
    pub offset_version: i16,
    pub group_version: i16,
    /// Brokers before 2.1 delete an offset at the expiry time in its record, regardless of `offsets.retention.minutes`.
    pub offset_retention_ms: i64,
}

impl ValueVersions {
    pub(super) const CURRENT: ValueVersions = ValueVersions {
        offset_version: OFFSET_COMMIT_VERSION,
        group_version: GROUP_METADATA_VERSION,
        offset_retention_ms: 0,
    };

    pub(super) fn expire_timestamp(self, value: &OffsetCommitValue) -> i64 {
        match value.expire_timestamp {
            -1 => value
                .commit_timestamp
                .saturating_add(self.offset_retention_ms),
            time => time,
        }
    }
}

/// The largest versions of values that a partition holds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SeenVersions {
    offset_version: i16,
    group_version: i16,
}

impl SeenVersions {
    pub(crate) fn observe(&mut self, record: &KeyValue) {
        let version_of = |bytes: &[u8]| {
            bytes
                .first_chunk()
                .map(|prefix| i16::from_be_bytes(*prefix))
        };
        let value = record.value.as_deref().and_then(version_of);
        let (Some(kind), Some(version)) = (version_of(&record.key), value) else {
            return;
        };
        match kind {
            0 | 1 => self.offset_version = self.offset_version.max(version),
            2 => self.group_version = self.group_version.max(version),
            _ => {}
        }
    }

    /// The versions that the brokers that wrote them can read.
    pub(crate) fn compatible_versions(self, offset_retention_ms: i64) -> ValueVersions {
        let is_since_2_1 = self.offset_version.max(self.group_version) > OLDEST_VALUE_VERSION;
        ValueVersions {
            offset_version: if is_since_2_1 {
                3
            } else {
                OLDEST_VALUE_VERSION
            },
            group_version: if is_since_2_1 {
                self.group_version.clamp(2, 3)
            } else {
                OLDEST_VALUE_VERSION
            },
            offset_retention_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::GroupMetadataValue;

    use super::*;
    use crate::record::{GroupRecord, OffsetKey};

    fn records() -> [GroupRecord; 2] {
        let offset = OffsetCommitValue {
            offset: 42,
            leader_epoch: 7,
            commit_timestamp: 1_000,
            ..OffsetCommitValue::default()
        };
        let group = OffsetKey::new("g", "t", 0).group;
        [
            GroupRecord::Offset {
                key: OffsetKey::new("g", "t", 0),
                value: Some(offset),
            },
            GroupRecord::Classic {
                group,
                value: Some(GroupMetadataValue::default()),
            },
        ]
    }

    /// The versions to use when appending after an old broker's values.
    fn versions_after(old: &[(u8, u8)]) -> [i16; 2] {
        let mut seen = SeenVersions::default();
        for (kind, version) in old {
            seen.observe(&KeyValue {
                key: vec![0, *kind].into(),
                value: Some(vec![0, *version].into()),
            });
        }
        records().map(|record| {
            let written = record
                .encode_with_versions(seen.compatible_versions(500))
                .expect("it is written");
            let value = written.value.expect("there is one");
            i16::from_be_bytes([value[0], value[1]])
        })
    }

    #[test]
    fn values_have_the_versions_that_the_old_brokers_read() {
        assert_eq!(versions_after(&[]), [1, 1]);
        assert_eq!(versions_after(&[(1, 1), (2, 1)]), [1, 1]);
        assert_eq!(versions_after(&[(1, 3), (2, 2)]), [3, 2]);
        assert_eq!(versions_after(&[(2, 3)]), [3, 3]);
        assert_eq!(versions_after(&[(1, 3), (10, 9)]), [3, 2]);
        let current = records().map(|record| record.encode().expect("it is written"));
        let versions = current.map(|written| written.value.expect("there is one")[1]);
        assert_eq!(versions, [4, 3]);
    }

    #[test]
    fn values_for_brokers_before_2_1_have_an_expiry_time() {
        let [offset, _] = records();
        let old = SeenVersions::default().compatible_versions(500);
        let written = offset.encode_with_versions(old).expect("it is written");
        let read = GroupRecord::decode(written).expect("it is read");
        let Some(GroupRecord::Offset {
            value: Some(value), ..
        }) = read
        else {
            panic!("it is an offset");
        };
        assert_eq!((value.offset, value.expire_timestamp), (42, 1_500));
    }
}
