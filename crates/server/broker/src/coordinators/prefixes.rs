//! Decides whether a coordinator needs more than the prefix of a large record in its internal topic.

use bytes::Bytes;
use milena_coordinator::{KeyValue, PREFIX_BYTES};
use milena_protocol::{
    DecodeError, GroupCoordinatorKey, GroupCoordinatorValue, ShareCoordinatorKey,
    ShareCoordinatorValue, TransactionCoordinatorKey, TransactionCoordinatorValue,
};

use crate::view::topics;

/// Whether parsing reaches the end of the key or the value. Otherwise the prefix has the same result as the whole
/// record, because trailing bytes are ignored.
pub(super) fn is_truncated(topic: &str, prefix: &KeyValue) -> bool {
    let (field, error) = match (parse_key(topic, &prefix.key), &prefix.value) {
        (Err(error), _) => (&prefix.key, Some(error)),
        (Ok(type_id), Some(value)) => (value, parse_value(topic, type_id, value).err()),
        (Ok(_), None) => return false,
    };
    // A shorter field is complete already.
    field.len() >= PREFIX_BYTES && matches!(error, Some(DecodeError::Truncated { .. }))
}

/// Returns the record type.
fn parse_key(topic: &str, key: &Bytes) -> Result<i16, DecodeError> {
    Ok(match topic {
        topics::TRANSACTION_STATE => TransactionCoordinatorKey::decode(key)?.type_id(),
        topics::SHARE_GROUP_STATE => ShareCoordinatorKey::decode(key)?.type_id(),
        _ => GroupCoordinatorKey::decode(key)?.type_id(),
    })
}

fn parse_value(topic: &str, type_id: i16, value: &Bytes) -> Result<(), DecodeError> {
    match topic {
        topics::TRANSACTION_STATE => TransactionCoordinatorValue::decode(type_id, value).map(drop),
        topics::SHARE_GROUP_STATE => ShareCoordinatorValue::decode(type_id, value).map(drop),
        _ => GroupCoordinatorValue::decode(type_id, value).map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_prefix_that_ends_within_a_valid_record_is_truncated() {
        let check = |topic, key: &[u8], value: &[u8]| {
            let key = key.to_vec().into();
            let value = Some(value.to_vec().into());
            is_truncated(topic, &KeyValue { key, value })
        };
        let zeros = vec![0; PREFIX_BYTES];
        // The record type with an array, the position of its length in a value of version 0, and a large length.
        for (topic, type_id, position, length) in [
            (topics::CONSUMER_OFFSETS, 2, 12, [1, 0, 0, 0]),
            (topics::TRANSACTION_STATE, 0, 17, [1, 0, 0, 0]),
            (topics::SHARE_GROUP_STATE, 1, 18, [0xff, 0xff, 0xff, 1]),
        ] {
            let mut key = [0; 100];
            let mut long_array = zeros.clone();
            key[1] = type_id;
            long_array[position..][..4].copy_from_slice(&length);
            assert!(check(topic, &key, &long_array), "{topic}");
            assert!(!check(topic, &key, &long_array[..100]), "{topic}");
            assert!(!check(topic, &key, &zeros), "{topic}");
            assert!(!check(topic, b"unknown type", &long_array), "{topic}");
            assert!(!check(topic, b"", &long_array), "{topic}");
        }
    }
}
