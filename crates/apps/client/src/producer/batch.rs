//! A batch of records that is to be sent.

use bytes::Bytes;
use milena_base::Timestamp;
use milena_records::{BatchBuilder, Codec, Limits, NewRecord, Records, ValidBatch};
use tokio::time::Instant;

use super::{Identity, Record};
use crate::{Error, now_millis};

/// The sizes of a record's key and value, for messages about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    pub key: Option<usize>,
    pub value: Option<usize>,
}

/// A batch of one partition. Records can be added until it is first sent.
pub struct QueuedBatch {
    builder: Option<BatchBuilder>,
    /// The finished batch, once it was first sent.
    sealed: Option<ValidBatch>,
    /// The producer id and epoch in the finished batch.
    identity: Option<Identity>,
    /// The number of the request in flight that has the batch.
    pub request: Option<u64>,
    /// Tags and sizes of the records.
    pub records: Vec<(u64, Sizes)>,
    pub created: Instant,
    pub attempts: u32,
    /// After an error, the batch is not sent before this time.
    pub resume_at: Instant,
    /// Whether no more records are added.
    pub full: bool,
}

impl QueuedBatch {
    pub fn new(codec: Codec, transactional: bool, now: Instant) -> QueuedBatch {
        QueuedBatch {
            builder: Some(BatchBuilder::new(codec).transactional(transactional)),
            sealed: None,
            identity: None,
            request: None,
            records: Vec::new(),
            created: now,
            attempts: 0,
            resume_at: now,
            full: false,
        }
    }

    /// The current size in bytes.
    pub fn size(&self) -> usize {
        let open = self.builder.as_ref().map_or(0, BatchBuilder::written_bytes);
        self.sealed.as_ref().map_or(open, ValidBatch::len)
    }

    /// Whether a record fits. The first one always does.
    pub fn has_capacity_for(&self, record: &Record, batch_bytes: usize) -> bool {
        let fits = || self.size() + record.bytes_max() <= batch_bytes;
        !self.full && self.builder.is_some() && (self.records.is_empty() || fits())
    }

    pub fn append(&mut self, record: &Record) -> Result<(), Error> {
        let headers: Vec<(&[u8], Option<&[u8]>)> = record
            .headers
            .iter()
            .map(|(name, value)| (name.as_bytes(), value.as_deref()))
            .collect();
        let new = NewRecord {
            timestamp: Timestamp(record.timestamp.unwrap_or_else(now_millis)),
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &headers,
        };
        let builder = self
            .builder
            .as_mut()
            .expect("only an open batch takes records");
        builder
            .append(new)
            .map_err(|error| Error::Config(error.to_string()))?;
        self.records.push((record.tag, record.sizes()));
        Ok(())
    }

    pub fn is_sealed(&self) -> bool {
        self.sealed.is_some()
    }

    /// Whether this is the first batch of its producer id and is in flight.
    pub fn is_first_of_producer(&self) -> bool {
        let sealed = self.sealed.as_ref().map(ValidBatch::header);
        let is_first = sealed.is_some_and(|header| header.base_sequence() == 0);
        is_first && self.request.is_some()
    }

    /// Whether the finished batch has this producer id and epoch.
    pub fn is_sealed_for(&self, identity: Option<Identity>) -> bool {
        self.is_sealed() && self.identity == identity
    }

    /// Finishes the batch and returns its bytes. `producer` is the producer id and epoch, and the sequence number of the first record. They
    /// replace those of an earlier producer id.
    pub fn seal(&mut self, producer: Option<(Identity, i32)>) -> Bytes {
        let new_identity = producer.map(|(identity, _)| identity);
        if let Some(builder) = self.builder.take() {
            let builder = match producer {
                Some((identity, sequence)) => {
                    builder.producer(identity.id, identity.epoch, sequence)
                }
                None => builder,
            };
            self.sealed = Some(builder.build());
            self.identity = new_identity;
        }
        let batch = self
            .sealed
            .as_mut()
            .expect("a batch without builder is sealed");
        if let Some((identity, sequence)) =
            producer.filter(|(identity, _)| self.identity != Some(*identity))
        {
            batch.stamp_producer(identity.id, identity.epoch, sequence);
            self.identity = new_identity;
        }
        batch.to_bytes()
    }

    /// Splits the batch into two. Each record keeps its sequence number. `None` if there is only one record.
    pub fn halves(&self, codec: Codec) -> Option<[QueuedBatch; 2]> {
        let sealed = self.sealed.as_ref().filter(|_| self.records.len() > 1)?;
        let mut records = sealed.records(Limits::default());
        let (first, second) = self.records.split_at(self.records.len() / 2);
        Some([first, second].map(|owners| self.part(codec, &mut records, owners)))
    }

    /// A finished batch of the next records, one for each entry of `owners`.
    fn part(&self, codec: Codec, records: &mut Records, owners: &[(u64, Sizes)]) -> QueuedBatch {
        let original = self.sealed.as_ref().expect("only a sealed batch is split");
        let original = original.header();
        let mut builder = BatchBuilder::new(codec).transactional(original.is_transactional());
        let mut sequence = None;
        for (delta, record) in (0..).zip(records.take(owners.len())) {
            let record = record.expect("our own batch can be read");
            sequence.get_or_insert(record.sequence);
            let appended = builder.append_record(delta, &record);
            appended.expect("the larger batch had it, too");
        }
        let sequence = sequence.expect("each half has a record");
        let builder = builder.producer(original.producer_id(), original.producer_epoch(), sequence);
        QueuedBatch {
            builder: None,
            sealed: Some(builder.build()),
            identity: self.identity,
            request: None,
            records: owners.to_vec(),
            created: self.created,
            attempts: 0,
            resume_at: self.created,
            full: true,
        }
    }
}
