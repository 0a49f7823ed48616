//! `log` keeps one partition's records in Kafka's files: segments with offset, time and transaction indexes, producer
//! snapshots, leader epochs and checkpoints. It also manages the log directory that holds all partitions.
//!
//! It decides where a batch goes, whether a producer can append it, what survives a crash, and which segments are too
//! old. It does not decide which replica leads, what is committed, or what a client can read: the caller passes those
//! offsets and leader epochs as arguments. It opens no socket, starts no thread and reads no clock.
//!
//! # One writer, many readers
//!
//! A [`Log`] is the only writer of its files. `replica` keeps it behind a mutex, which this crate calls *the
//! partition's lock*. Any number of [`LogReader`]s work without that lock, on the segments and offsets that the writer
//! has published. Start at [`Log::open`], [`Log::append_as_leader`] and [`LogReader::read`]. A [`LogDir`] is one
//! directory of `log.dirs`.
//!
//! Slow work would block producers if it held the lock, so it is a separate value that the caller runs without it:
//! - A [`Flush`] syncs files to disk.
//! - A [`Cleaning`] compacts segments step by step. The caller takes the lock to replace the old segments
//!   ([`Log::replace_segments`]).
//! - A [`Verifier`] finds [`Damage`] in a segment and its indexes. [`LogReader::scan_segment`] runs one in steps. The
//!   damage that is known in a log forms its *findings* ([`LogReader::findings`]), which a [`SegmentCheck`] confirms or
//!   clears.
//! - A [`SegmentRepair`] builds a damaged segment again, with batches from another replica.
//!
//! # File formats
//!
//! Tools can read the files without opening a log: [`parse_offset_index`], [`parse_time_index`], [`parse_txn_index`],
//! [`parse_snapshot`], [`checkpoint`], [`partition_metadata`], [`meta_properties`], [`clean_shutdown`].
#![forbid(unsafe_code)]

pub mod checkpoint;
mod checkpoint_files;
mod checkpoint_offsets;
pub mod clean_shutdown;
mod cleaner;
mod damage;
mod epochs;
mod error;
mod extent;
mod failed_sync;
mod folded_names;
mod invalid_bytes;
mod log;
mod log_dir;
mod loss_file;
mod marker;
pub mod meta_properties;
pub mod names;
mod options;
pub mod partition_metadata;
mod producers;
mod proof;
mod reader;
mod recorded_starts;
mod segment;
mod text_files;
mod verify;

pub use cleaner::{CleanError, CleanStats, CleanStep, Cleanable, CleanerOptions, Cleaning};
pub use damage::{Damage, DamageKind, MANUAL_PAGE};
pub use epochs::{EpochEntry, LeaderEpochs};
pub use error::{AppendError, Fault, Malformed, ReadError};
pub use extent::ReadExtent;
pub use failed_sync::{FAILED_SYNC_FILE, record_failed_sync};
pub use invalid_bytes::InvalidBytes;
pub use log::kept_tails::{KeptTail, RemovedRecords};
pub use log::{
    CheckOutcome, Closed, ClosedSegment, Dropped, FileSwap, Flush, Log, LogAppended, OpenHints,
    Opened, RemoteState, RepairError, RepairStep, RetentionResult, SegmentCheck, SegmentRemoval,
    SegmentRepair, SegmentScan, SegmentSummary, TopicIdStep, Unsynced,
};
pub use log_dir::{LogDir, PartitionDir};
pub use loss_file::LossFile;
pub use options::{Cleanup, LogOptions, Tiering};
pub use producers::{
    AppendOrigin, BATCHES_REMEMBERED, BatchCheck, BatchMetadata, CompletedTxn, EndMarker,
    ProducerBatch, ProducerEntry, ProducerState, format_snapshot, parse_snapshot,
    parse_snapshot_entries,
};
pub use proof::{
    DeletionRequest, DisablingProof, LogStartProof, RetentionPermit, RetentionProof,
    SourceLogStart, UploadProof,
};
pub use reader::{FoundOffset, LogReader, Slice};
pub use recorded_starts::RecordedStart;
pub use segment::{
    AbortedTxn, OFFSET_ENTRY_BYTES, OffsetEntry, TIME_ENTRY_BYTES, TXN_ENTRY_BYTES, TimeEntry,
    parse_offset_index, parse_time_index, parse_txn_index, remove_files,
};
pub use verify::{RebuiltIndex, SegmentContext, Verified, Verifier};
