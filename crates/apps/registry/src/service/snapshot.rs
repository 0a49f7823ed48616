//! What a node knows after replaying the topic up to some offset.

use std::collections::VecDeque;
use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher};

use milena_base::Uuid;
use milena_records::{Batch, Limits, increment_sequence};
use serde::{Deserialize, Serialize};

use super::topic::PRODUCER_ID;
use crate::rules::{Options, Record, State};

/// Other registries skip a `NOOP` record.
const WRITER_KEY: &[u8] = br#"{"keytype":"NOOP","subject":"__milena_writer","magic":0}"#;
/// A restore or a quorum recovery advances each leader epoch by at least this much, which elections never do.
pub const RECOVERY_EPOCHS: i32 = 1_000_000;
/// The ids that are skipped for each such step, because the lost end of the topic may have assigned them.
const RECOVERY_IDS: i32 = 100_000;
/// Replay skips a record that decompresses to more than this. A batch of 19 KB can hold one of 600 MiB.
pub const RECORD_BYTES_MAX: usize = 32 << 20;
const RECEIPTS_MAX: usize = 256;
/// Further skipped records are logged at the debug level.
const WARNINGS_MAX: u64 = 100;

/// The node that appends to the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Writer {
    /// Random for each start of a registry.
    pub id: String,
    pub url: String,
}

/// The value of the record with [`WRITER_KEY`].
#[derive(Deserialize, Serialize)]
struct WriterJson {
    #[serde(skip_deserializing)]
    version: u32,
    writer: String,
    url: String,
}

impl Writer {
    pub fn record(&self) -> Record {
        let value = WriterJson {
            version: 1,
            writer: self.id.clone(),
            url: self.url.clone(),
        };
        Record {
            key: WRITER_KEY.into(),
            value: Some(milena_stored_json::to_bytes(&value)),
        }
    }

    fn parse(value: &[u8]) -> Option<Writer> {
        let stored: WriterJson = milena_stored_json::parse(value).ok()?;
        Some(Writer {
            id: stored.writer,
            url: stored.url,
        })
    }
}

/// Identifies a batch that a Milena registry appended.
#[derive(Debug, Clone, Copy)]
pub struct Receipt {
    pub sequence: i32,
    pub digest: u64,
    /// False if replay skipped one of its records.
    pub is_applied: bool,
}

/// Cloning is cheap, so a slow request keeps its snapshot while replay continues.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    pub state: State,
    /// `None` until the topic has been found.
    pub topic: Option<Uuid>,
    pub next_offset: i64,
    /// The sequence number that the brokers expect in the next batch.
    pub next_sequence: i32,
    pub writer: Option<Writer>,
    pub receipts: VecDeque<Receipt>,
    /// The timestamp of the last record of Redpanda's registry.
    pub redpanda_write_ms: Option<i64>,
    pub skipped: u64,
    leader_epoch: i32,
}

pub fn digest(records: &[Record]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for record in records {
        hash_record(&record.key, record.value.as_deref(), &mut hasher);
    }
    hasher.finish()
}

fn hash_record(key: &[u8], value: Option<&[u8]>, hasher: &mut DefaultHasher) {
    (key, value).hash(hasher);
}

impl Snapshot {
    pub fn new(options: Options, topic: Option<Uuid>, next_offset: i64) -> Snapshot {
        Snapshot {
            state: State::new(options),
            topic,
            next_offset,
            ..Snapshot::default()
        }
    }

    /// Starts over with a topic that was replaced or truncated. Clients and records still use the ids that were lost,
    /// so those are not assigned again.
    pub fn restart(&mut self, options: Options, topic: Uuid, next_offset: i64) {
        let earlier = std::mem::replace(self, Snapshot::new(options, Some(topic), next_offset));
        self.state.reserve_ids_of(&earlier.state);
        // Compaction does not raise the log start offset.
        self.state.are_ids_lost = next_offset > 0;
    }

    /// Skips ids if a restore or a quorum recovery lies between the last batch and this leader epoch. It then also forgets
    /// the writer, which may still serve the original cluster.
    pub fn skip_lost_ids(&mut self, leader_epoch: i32) {
        // The last batch may have a later epoch than the metadata that was recovered, so half a step is enough.
        let jump = leader_epoch.saturating_sub(self.leader_epoch);
        let steps = jump.saturating_add(RECOVERY_EPOCHS / 2) / RECOVERY_EPOCHS;
        if steps > 0 {
            self.state.skip_ids(steps * RECOVERY_IDS);
            self.writer = None;
        }
        self.leader_epoch = self.leader_epoch.max(leader_epoch);
    }

    /// Applies a batch. If it cannot be read, nothing changes, because skipping it could reassign its ids.
    pub fn replay(&mut self, batch: &Batch) -> Result<(), String> {
        let header = batch.header();
        batch.check_crc().map_err(|error| error.to_string())?;
        let verified = batch
            .scan(Limits::default())
            .try_for_each(|read| read.map(drop));
        verified.map_err(|error| error.to_string())?;
        self.skip_lost_ids(header.leader_epoch().0);
        if header.is_closing_marker() {
            // A leader writes this marker in place of records that it has lost.
            self.state.skip_ids(RECOVERY_IDS);
        }
        let is_from_milena = header.has_producer_id() && header.producer_id() == PRODUCER_ID;
        let mut hasher = DefaultHasher::new();
        let mut is_applied = true;
        let mut scan = batch.scan(Limits::default());
        let bytes_max = RECORD_BYTES_MAX.max(batch.bytes().len());
        while let Some(Ok((outline, record))) = scan.next_within(bytes_max) {
            let offset = outline.offset.0;
            if header.is_control() || offset < self.next_offset {
                continue;
            }
            let Some(record) = record else {
                is_applied = false;
                self.report_skipped(offset, format_args!("it has {} bytes", outline.size));
                continue;
            };
            let key = record.key.as_deref().unwrap_or_default();
            let value = record.value.as_deref();
            if key == WRITER_KEY {
                // A mirror does not keep the producer id, and its copy names the writer of another cluster.
                self.writer = value.filter(|_| is_from_milena).and_then(Writer::parse);
            } else if let Err(reason) = self.state.replay(offset, key, value) {
                is_applied = false;
                self.report_skipped(offset, reason);
            }
            if is_from_milena {
                hash_record(key, value, &mut hasher);
            } else if key.windows(7).any(|it| it == br#","seq":"#) {
                self.redpanda_write_ms = Some(record.timestamp.0);
            }
        }
        if is_from_milena {
            self.next_sequence = increment_sequence(header.last_sequence(), 1);
            self.receipts.truncate(RECEIPTS_MAX - 1);
            self.receipts.push_front(Receipt {
                sequence: header.base_sequence(),
                digest: hasher.finish(),
                is_applied,
            });
        }
        self.next_offset = self.next_offset.max(header.next_offset().0);
        Ok(())
    }

    fn report_skipped(&mut self, offset: i64, reason: impl Display) {
        self.skipped += 1;
        if self.skipped <= WARNINGS_MAX {
            tracing::warn!(offset, "the schema registry skipped a record: {reason}");
        } else {
            tracing::debug!(offset, "the schema registry skipped a record: {reason}");
        }
    }
}
