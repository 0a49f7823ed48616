//! Writes the seeded logs, and computes what a consumer must read from each.

use milena_base::{Prng, Timestamp};
use milena_records::{BatchBuilder, Compression, NewRecord};

use super::digest::{Digest, Row};
use super::writer::{Transaction, Writer};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const CODECS: [Compression; 5] = [
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];
const VALUE_BYTES_MAX: u64 = 32 * KIB;
const COMPACTED_KEYS: u64 = 50;

/// What happens to a log's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Plain,
    /// A third of the transactions are aborted.
    Transactional,
    Compacted,
    /// DeleteRecords puts the log start offset inside a batch.
    Trimmed,
    /// The closed segments are only in remote storage.
    Tiered,
}

/// The parameters of a log.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub topic: &'static str,
    pub kind: Kind,
    pub partitions: u64,
    bytes: u64,
    /// A batch has one record, or any size up to this one.
    batch_bytes_max: u64,
    pub codecs: &'static [Compression],
}

const fn shape(
    topic: &'static str,
    kind: Kind,
    partitions: u64,
    bytes: u64,
    batch_bytes_max: u64,
) -> Shape {
    let codecs = CODECS.split_at(1).0;
    Shape {
        topic,
        kind,
        partitions,
        bytes,
        batch_bytes_max,
        codecs,
    }
}

/// The clients' default limits are 1 MiB for a partition and 50 MiB for a response.
pub const ONE: Shape = shape("one", Kind::Plain, 1, 16 * MIB, 3 * MIB);
pub const SHORT_BACKLOG: Shape = shape("short-backlog", Kind::Plain, 64, 70 * MIB, 1500 * KIB);
pub const ABORTED: Shape = shape("aborted", Kind::Transactional, 4, 4 * MIB, 64 * KIB);
pub const ALL: [Shape; 9] = [
    ONE,
    shape("backlog", Kind::Plain, 64, 160 * MIB, 1500 * KIB),
    shape("wide", Kind::Plain, 500, 16 * MIB, 16 * KIB),
    Shape {
        codecs: CODECS.split_at(2).0,
        ..shape("gzip", Kind::Plain, 3, 8 * MIB, 2 * MIB)
    },
    Shape {
        codecs: &CODECS,
        ..shape("codecs", Kind::Plain, 3, 16 * MIB, 2 * MIB)
    },
    ABORTED,
    shape("compacted", Kind::Compacted, 2, 12 * MIB, 200 * KIB),
    shape("trimmed", Kind::Trimmed, 3, 8 * MIB, 200 * KIB),
    shape("tiered", Kind::Tiered, 3, 24 * MIB, 900 * KIB),
];

impl Shape {
    pub fn configs(&self) -> &'static [&'static str] {
        match self.kind {
            Kind::Compacted => &[
                "cleanup.policy=compact",
                "min.cleanable.dirty.ratio=0",
                "segment.ms=60000",
            ],
            Kind::Tiered => &[
                "remote.storage.enable=true",
                "segment.bytes=1048576",
                "local.retention.bytes=0",
            ],
            _ => &["max.message.bytes=4000000"],
        }
    }
}

/// Writes a log's records, and returns the digest of those that remain readable.
pub fn write(shape: Shape, seed: u64, writer: &mut Writer) -> Result<Digest, String> {
    let mut prng = Prng::new(seed);
    let letters = (0..8 * VALUE_BYTES_MAX)
        .map(|_| b'a' + prng.below(26) as u8)
        .collect();
    let now = std::time::SystemTime::UNIX_EPOCH
        .elapsed()
        .map_err(|e| e.to_string())?;
    let timestamp = Timestamp(now.as_millis() as i64);
    let mut log = SeededLog {
        shape,
        prng,
        letters,
        timestamp,
        writer,
        rows: Vec::new(),
    };
    match shape.kind {
        Kind::Transactional => log.write_transactions()?,
        _ => log.write_batches()?,
    }
    match shape.kind {
        Kind::Compacted => log.compact(),
        Kind::Trimmed => log.trim()?,
        _ => {}
    }
    // A reader stops at the last record that it expects, so that must be the last one. Its time closes the segment of a
    // compacted log, and keeps the broker's check of future timestamps satisfied.
    log.timestamp = Timestamp(timestamp.0 + 120_000);
    for partition in 0..shape.partitions as i32 {
        log.write_batch(partition, 0, None)?;
    }
    Ok(log.rows.into_iter().map(|(_, row)| row).collect())
}

struct SeededLog<'a> {
    shape: Shape,
    prng: Prng,
    /// Each value is a part of these.
    letters: Vec<u8>,
    timestamp: Timestamp,
    writer: &'a mut Writer,
    /// The readable records, with their keys.
    rows: Vec<(u64, Row)>,
}

impl SeededLog<'_> {
    fn write_batches(&mut self) -> Result<(), String> {
        let mut written = 0;
        while written < self.shape.bytes {
            written += self.write_any_batch(None)?;
        }
        Ok(())
    }

    fn write_transactions(&mut self) -> Result<(), String> {
        let mut transaction = self.writer.init_transactions(self.shape.topic)?;
        let mut written = 0;
        while written < self.shape.bytes {
            let before = self.rows.len();
            for _ in 0..=self.prng.below(6) {
                written += self.write_any_batch(Some(&mut transaction))?;
            }
            let is_committed = self.prng.chance(2, 3);
            self.writer.end(&mut transaction, is_committed)?;
            if !is_committed {
                self.rows.truncate(before);
            }
        }
        Ok(())
    }

    /// The partitions are skewed: the first has the most records, and the last ones have hardly any.
    fn write_any_batch(&mut self, transaction: Option<&mut Transaction>) -> Result<u64, String> {
        let partitions = self.shape.partitions;
        let partition = self.prng.below(partitions).min(self.prng.below(partitions));
        let bytes = self.prng.below(self.shape.batch_bytes_max) * self.prng.below(4).min(1);
        self.write_batch(partition as i32, bytes, transaction)
    }

    /// Writes at least one record, and returns the size of the values.
    fn write_batch(
        &mut self,
        partition: i32,
        bytes: u64,
        transaction: Option<&mut Transaction>,
    ) -> Result<u64, String> {
        let codec = self.shape.codecs[self.prng.below(self.shape.codecs.len() as u64) as usize];
        let mut builder = BatchBuilder::new(codec);
        if let Some(transaction) = &transaction {
            builder = transaction.stamp(builder, partition);
        }
        let (first, mut written) = (self.rows.len(), 0);
        while written <= bytes {
            let length = 1 + self
                .prng
                .below(VALUE_BYTES_MAX.min(self.shape.batch_bytes_max / 8));
            let start = self.prng.below(self.letters.len() as u64 - length) as usize;
            let value = &self.letters[start..start + length as usize];
            let key = self.prng.below(COMPACTED_KEYS);
            let text = key.to_string();
            let record = NewRecord {
                timestamp: self.timestamp,
                key: Some(text.as_bytes()),
                value: Some(value),
                headers: &[],
            };
            builder
                .append(record)
                .map_err(|error| format!("{error:?}"))?;
            self.rows.push((
                key,
                Row::new(partition, (self.rows.len() - first) as i64, value),
            ));
            written += length;
        }
        let base = self
            .writer
            .produce(self.shape.topic, partition, builder, transaction)?;
        self.rows[first..]
            .iter_mut()
            .for_each(|(_, row)| row.offset += base);
        Ok(written)
    }

    fn compact(&mut self) {
        let mut seen = std::collections::BTreeSet::new();
        self.rows.reverse();
        self.rows
            .retain(|(key, row)| seen.insert((row.partition, *key)));
        self.rows.reverse();
    }

    fn trim(&mut self) -> Result<(), String> {
        for partition in 0..self.shape.partitions as i32 {
            let rows = self
                .rows
                .iter()
                .filter(|(_, row)| row.partition == partition);
            let start = rows.count() as i64 / 3;
            self.writer
                .delete_records(self.shape.topic, partition, start)?;
            self.rows
                .retain(|(_, row)| row.partition != partition || row.offset >= start);
        }
        Ok(())
    }
}
