//! The timestamps that have a special meaning in a ListOffsets request.

/// The end of the log: the high watermark or last stable offset for a consumer, and the log end offset for a replica.
pub const LATEST: i64 = -1;
/// The log start offset.
pub const EARLIEST: i64 = -2;
/// The record with the largest timestamp.
pub const MAX_TIMESTAMP: i64 = -3;
/// The first offset on the broker's disk.
pub const EARLIEST_LOCAL: i64 = -4;
/// The last offset in remote storage.
pub const LATEST_TIERED: i64 = -5;
/// The first offset that is not uploaded yet.
pub const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The first version of ListOffsets that supports a timestamp.
pub const fn version_min(timestamp: i64) -> i16 {
    match timestamp {
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_timestamps_require_the_version_that_introduced_them() {
        let versions = [1_000, -1, -2, -3, -4, -5, -6].map(version_min);
        assert_eq!(versions, [0, 0, 0, 7, 8, 9, 11]);
    }
}
