//! The transaction index. It has an entry of 34 bytes for each aborted transaction whose marker is in the segment.
//! Without such a transaction there is no file.
//!
//! The entries are in the order of their markers. A read therefore searches for the first marker at or after its offset,
//! so that its cost does not grow with the number of earlier aborts.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::atomic::Ordering;

use milena_base::Offset;
use milena_disk::File;

use super::scan::invalid;
use super::{Segment, search};
use crate::error::Malformed;
use crate::producers::CompletedTxn;

/// Size of an entry.
pub const TXN_ENTRY_BYTES: usize = 34;
const VERSION: i16 = 0;

/// An aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTxn {
    pub producer_id: i64,
    pub first_offset: Offset,
    /// Offset of the marker.
    pub last_offset: Offset,
    /// The last stable offset after the end of this transaction.
    pub last_stable_offset: Offset,
}

impl AbortedTxn {
    pub(crate) fn of(txn: &CompletedTxn, last_stable_offset: Offset) -> AbortedTxn {
        AbortedTxn {
            producer_id: txn.producer_id,
            first_offset: txn.first_offset,
            last_offset: txn.last_offset,
            last_stable_offset,
        }
    }

    pub(crate) fn to_bytes(self) -> [u8; TXN_ENTRY_BYTES] {
        let mut bytes = [0; TXN_ENTRY_BYTES];
        bytes[..2].copy_from_slice(&VERSION.to_be_bytes());
        let fields = [
            self.producer_id,
            self.first_offset.0,
            self.last_offset.0,
            self.last_stable_offset.0,
        ];
        for (field, chunk) in fields.iter().zip(bytes[2..].as_chunks_mut::<8>().0) {
            *chunk = field.to_be_bytes();
        }
        bytes
    }

    fn from_bytes(bytes: &[u8; TXN_ENTRY_BYTES]) -> Result<AbortedTxn, Malformed> {
        let version = i16::from_be_bytes([bytes[0], bytes[1]]);
        if version != VERSION {
            return Err(Malformed(format!(
                "aborted transaction of version {version}"
            )));
        }
        let mut fields = [0; 4];
        for (field, chunk) in fields.iter_mut().zip(bytes[2..].as_chunks::<8>().0) {
            *field = i64::from_be_bytes(*chunk);
        }
        let [producer_id, first_offset, last_offset, last_stable_offset] = fields;
        Ok(AbortedTxn {
            producer_id,
            first_offset: Offset(first_offset),
            last_offset: Offset(last_offset),
            last_stable_offset: Offset(last_stable_offset),
        })
    }
}

impl Segment {
    /// Adds the aborted transactions that overlap `offsets` and whose markers are in this segment. Breaks if no later
    /// segment can have one, because all transactions that began before the end of `offsets` have ended.
    pub(crate) fn collect_aborted(
        &self,
        offsets: Range<Offset>,
        aborted: &mut Vec<AbortedTxn>,
    ) -> io::Result<ControlFlow<()>> {
        const BLOCK_ENTRIES: usize = search::BLOCK_BYTES / TXN_ENTRY_BYTES;
        let count = self.txns_len.load(Ordering::Acquire) / TXN_ENTRY_BYTES as u32;
        if count == 0 {
            return Ok(ControlFlow::Continue(()));
        }

        let file = self.txns_file()?;
        let first = if offsets.start > self.base {
            count_markers_below(&*file, count, offsets.start)?
        } else {
            0
        };

        let mut block = [[0; TXN_ENTRY_BYTES]; BLOCK_ENTRIES];
        for index in (first..count).step_by(BLOCK_ENTRIES) {
            let entries = &mut block[..BLOCK_ENTRIES.min((count - index) as usize)];
            let position = u64::from(index) * TXN_ENTRY_BYTES as u64;
            file.read_exact_at(entries.as_flattened_mut(), position)?;

            for entry in entries {
                let txn = AbortedTxn::from_bytes(entry).map_err(invalid)?;
                if txn.last_offset >= offsets.start && txn.first_offset < offsets.end {
                    aborted.push(txn);
                }
                if txn.last_stable_offset >= offsets.end {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// The number of entries that a read from `offset` can skip, in an index with `count` entries, which is at least one.
fn count_markers_below(file: &dyn File, count: u32, offset: Offset) -> io::Result<u32> {
    // An invalid entry, such as one of zeros, must not make the search skip the valid entries before it.
    let is_below = |entry: &[u8; TXN_ENTRY_BYTES]| {
        AbortedTxn::from_bytes(entry)
            .is_ok_and(|txn| txn.first_offset < txn.last_offset && txn.last_offset < offset)
    };

    // A consumer without lag is usually past the last marker.
    if is_below(&search::entry(file, count - 1)?) {
        return Ok(count);
    }
    search::partition_point(file, count, is_below)
}

/// Parses a transaction index file. An incomplete entry at the end is ignored.
pub fn parse_txn_index(bytes: &[u8]) -> Result<Vec<AbortedTxn>, Malformed> {
    let (chunks, _) = bytes.as_chunks::<TXN_ENTRY_BYTES>();
    chunks.iter().map(AbortedTxn::from_bytes).collect()
}

/// Number of valid entries at the beginning: they are in order, and their markers are below `offset`.
pub(crate) fn valid_txns_below(offset: Offset, bytes: &[u8]) -> usize {
    let (chunks, _) = bytes.as_chunks::<TXN_ENTRY_BYTES>();
    let mut last = Offset::NONE;
    let valid = chunks.iter().take_while(|entry| {
        let Ok(txn) = AbortedTxn::from_bytes(entry) else {
            return false;
        };
        let follows = txn.last_offset > last && txn.last_offset > txn.first_offset;
        last = txn.last_offset;
        follows && txn.last_offset < offset
    });
    valid.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_index_entry_is_read_back_and_an_unknown_version_refused() {
        let txn = AbortedTxn {
            producer_id: 5,
            first_offset: Offset(10),
            last_offset: Offset(20),
            last_stable_offset: Offset(15),
        };
        let mut bytes = txn.to_bytes();
        assert_eq!(parse_txn_index(&bytes), Ok(vec![txn]));
        assert_eq!(parse_txn_index(&bytes[..33]), Ok(vec![]));
        bytes[1] = 1;
        assert!(parse_txn_index(&bytes).is_err());
    }
}
