//! Compares the transaction index with the markers. If an entry is missing, `read_committed` consumers get aborted
//! records. If one begins too early, they skip committed records.
//!
//! Not every abort marker has an entry: its transaction may have had no record in this partition, or compaction or
//! retention has removed them all. So an entry is required only if the log is known to have such a record.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::Offset;

use super::{OpenTransactions, SegmentContext};
use crate::marker;
use crate::segment::scan::BatchView;
use crate::segment::{AbortedTxn, parse_txn_index};

pub(super) struct TransactionCheck {
    /// The entries by the offset of their marker, or `None` if the index cannot be parsed.
    entries: Option<BTreeMap<Offset, AbortedTxn>>,
    log_start: Offset,
    /// The first known offset of each producer's open transaction.
    open: BTreeMap<i64, Offset>,
    /// The offset of each producer's last commit marker.
    committed: BTreeMap<i64, Offset>,
    has_wrong_entry: bool,
}

impl TransactionCheck {
    pub(super) fn new(context: &SegmentContext, index: &[u8]) -> TransactionCheck {
        let by_marker = |entries: Vec<AbortedTxn>| {
            entries
                .into_iter()
                .map(|txn| (txn.last_offset, txn))
                .collect()
        };
        TransactionCheck {
            entries: parse_txn_index(index).ok().map(by_marker),
            log_start: context.log_start,
            open: context.open_transactions.clone(),
            committed: BTreeMap::new(),
            has_wrong_entry: false,
        }
    }

    pub(super) fn is_sound(&self) -> bool {
        self.entries.is_some() && !self.has_wrong_entry
    }

    /// Checks the next batch, whose records begin with `records`. An error is the first offset of the transaction that
    /// the index describes wrongly.
    pub(super) fn add(&mut self, batch: &BatchView, records: &[u8]) -> Result<(), Offset> {
        if !batch.is_transactional() || batch.base_offset < self.log_start {
            return Ok(());
        }
        if !batch.is_control() {
            if !records.is_empty() {
                self.open
                    .entry(batch.producer_id)
                    .or_insert(batch.base_offset);
            }
            return Ok(());
        }

        let first = self.open.remove(&batch.producer_id);
        let Some((first, marker)) = first.zip(marker::parse(records)) else {
            return Ok(());
        };
        let entry = self
            .entries
            .as_ref()
            .and_then(|entries| entries.get(&batch.base_offset));
        let is_sound = if marker.abort {
            let last_commit = self.committed.get(&batch.producer_id).copied();
            entry.is_some_and(|txn| {
                txn.producer_id == batch.producer_id
                    && txn.first_offset <= first
                    && Some(txn.first_offset) > last_commit
            })
        } else {
            self.committed.insert(batch.producer_id, batch.base_offset);
            entry.is_none()
        };
        self.has_wrong_entry |= !is_sound;
        if is_sound { Ok(()) } else { Err(first) }
    }
}

/// Builds a transaction index in memory, in the format of its file.
pub(super) struct TxnIndexBuilder {
    open: OpenTransactions,
    entries: Vec<u8>,
}

impl TxnIndexBuilder {
    pub(super) fn new(open: OpenTransactions) -> TxnIndexBuilder {
        TxnIndexBuilder {
            open,
            entries: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, batch: &BatchView, records: &[u8]) {
        if !batch.is_transactional() {
            return;
        }
        if !batch.is_control() {
            self.open
                .entry(batch.producer_id)
                .or_insert(batch.base_offset);
            return;
        }

        if let Some(first_offset) = self.open.remove(&batch.producer_id)
            && marker::parse(records).is_some_and(|marker| marker.abort)
        {
            let first_unstable = self.open.values().copied().min();
            let txn = AbortedTxn {
                producer_id: batch.producer_id,
                first_offset,
                last_offset: batch.base_offset,
                last_stable_offset: first_unstable.unwrap_or(batch.last_offset + 1),
            };
            self.entries.extend(txn.to_bytes());
        }
    }

    pub(super) fn into_bytes(self) -> Bytes {
        self.entries.into()
    }
}
