//! Reads the records of a batch with the hashes of their keys.
//!
//! A hash is 128 bits of a SHA-256 over a secret and the key, so no client can choose two keys with the same hash.
//! Kafka uses MD5, with which a client can make the cleaner remove another key's record.

use std::io;

use milena_records::{Batch, Field, Limits, Piece, RecordOutline, Scan};
use sha2::{Digest, Sha256};

use super::source::invalid;

/// The number of records whose slots in the offset map are loaded together.
const GROUP_RECORDS_MAX: usize = 64;

pub(super) type HashSecret = [u8; 16];

pub(super) type KeyHash = [u64; 2];

/// A record, and the hash of its key unless that is null.
pub(super) type Keyed = (RecordOutline, Option<KeyHash>);

pub(super) struct KeyedRecords<'a> {
    scan: Scan<'a>,
    secret: HashSecret,
    group: Vec<Keyed>,
}

impl<'a> KeyedRecords<'a> {
    pub(super) fn new(batch: &'a Batch, secret: HashSecret) -> KeyedRecords<'a> {
        KeyedRecords {
            scan: batch.scan(Limits::default()),
            secret,
            group: Vec::new(),
        }
    }

    /// Reads the next few records. Returns `None` after the last one.
    pub(super) fn next_group(&mut self) -> io::Result<Option<&[Keyed]>> {
        self.group.clear();
        while self.group.len() < GROUP_RECORDS_MAX && self.read_record()? {}
        Ok((!self.group.is_empty()).then_some(&self.group))
    }

    /// Adds the next record to the group, if there is one. Its key is hashed piece by piece, because it may be huge
    /// after decompression.
    fn read_record(&mut self) -> io::Result<bool> {
        let mut digest = Sha256::new_with_prefix(self.secret);
        let record = self.scan.next_with(|piece| {
            if let Piece::Bytes(Field::Key, bytes) = piece {
                digest.update(bytes);
            }
        });
        let Some(record) = record.transpose().map_err(invalid)? else {
            return Ok(false);
        };
        let hash = (record.key_bytes >= 0).then(|| truncated(&digest.finalize()));
        self.group.push((record, hash));
        Ok(true)
    }
}

fn truncated(digest: &[u8]) -> KeyHash {
    let (words, _) = digest.as_chunks();
    [u64::from_le_bytes(words[0]), u64::from_le_bytes(words[1])]
}
