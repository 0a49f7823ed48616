//! The options of a log. The caller takes them from the topic's configuration.

use std::time::Duration;

use crate::proof::RetentionPermit;

/// The options of one partition's log, named after the topic's configuration keys.
#[derive(Clone, Debug, PartialEq)]
pub struct LogOptions {
    /// `segment.bytes`: the largest size of a segment.
    pub segment_bytes: u32,
    /// `segment.ms`: a segment is closed when its records span a longer time.
    pub segment_ms: i64,
    /// `preallocate`: a new segment's log file is created with a size of `segment_bytes`.
    pub preallocate: bool,
    /// `segment.jitter.ms`, as a random value: this log's segments are closed earlier by this time.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: a segment is closed when an index would become larger.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: the number of bytes between two index entries.
    pub index_interval_bytes: u32,
    /// `flush.messages`: a flush is due after this many records; 1 flushes each append.
    pub flush_messages: i64,
    /// `flush.ms`: a flush is due after this time; `None` leaves it to the operating system.
    pub flush_ms: Option<u64>,
    /// Whether each batch or marker of a transaction makes a flush due.
    pub flushes_transactions: bool,
    /// `retention.ms`; `None` keeps records of any age.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`; `None` sets no limit.
    pub retention_bytes: Option<u64>,
    /// `message.timestamp.type` is `LogAppendTime`.
    pub log_append_time: bool,
    /// `cleanup.policy`.
    pub cleanup: Cleanup,
    /// `min.cleanable.dirty.ratio`: a compacted log is cleaned when the share of its dirty bytes is larger.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: younger records are not compacted.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: a log with older dirty records is cleaned in any case.
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`: how long tombstones and transaction markers stay after their first cleaning.
    pub delete_retention_ms: i64,
    /// `file.delete.delay.ms`: when a file that was renamed to `.deleted` is removed.
    pub file_delete_delay: Duration,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// Whether only a mirror writes the log. Its end offset must then be the end of a batch, which followers can reach.
    pub is_mirror: bool,
    /// Set if `remote.storage.enable` applies to the log.
    pub tiering: Option<Tiering>,
    /// Whether the broker has remote storage, so that the log can be tiered the next time it is opened.
    pub may_be_tiered: bool,
    /// Without it, retention never raises the log start offset of a tiered log.
    pub retention_permit: Option<RetentionPermit>,
}

/// The options of a log whose older segments are in remote storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tiering {
    /// `local.retention.ms`; `None` keeps local segments of any age.
    pub local_retention_ms: Option<i64>,
    /// `local.retention.bytes`; `None` sets no limit.
    pub local_retention_bytes: Option<u64>,
    /// Whether no further segments are uploaded. With a [`RetentionPermit`], local segments then expire as in a log
    /// that is not tiered.
    pub is_copy_disabled: bool,
}

/// `cleanup.policy`. Retention does `delete`, and a [`Cleaning`](crate::Cleaning) does `compact`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cleanup {
    pub delete: bool,
    pub compact: bool,
}

impl Default for LogOptions {
    /// Kafka's defaults.
    fn default() -> LogOptions {
        LogOptions {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            preallocate: false,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            flush_messages: i64::MAX,
            flush_ms: None,
            flushes_transactions: false,
            retention_ms: Some(7 * 24 * 3_600_000),
            retention_bytes: None,
            log_append_time: false,
            cleanup: Cleanup {
                delete: true,
                compact: false,
            },
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: 24 * 3_600_000,
            file_delete_delay: Duration::from_mins(1),
            producer_id_expiration_ms: 24 * 3_600_000,
            is_mirror: false,
            tiering: None,
            may_be_tiered: false,
            retention_permit: None,
        }
    }
}
