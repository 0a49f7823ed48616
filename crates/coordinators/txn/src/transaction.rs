//! The state of one transactional id. Each change is a method that returns the new state.

use std::collections::BTreeSet;

use milena_base::{ErrorCode, TopicPartition};

use crate::EPOCH_BUMP_MIN_VERSION;
use crate::state::State;

/// No producer has an epoch yet.
pub(crate) const NO_EPOCH: i16 = -1;
/// The timeout of a transaction with two-phase commit (KIP-939): only its producer can end it.
pub(crate) const NO_TIMEOUT_MS: i32 = i32::MAX;
pub(crate) const NO_PRODUCER_ID: i64 = -1;
/// There was no transaction yet with this epoch.
const NO_TIMESTAMP: i64 = -1;
/// The last epoch that a producer gets. One more is reserved to fence it.
const CLIENT_EPOCH_MAX: i16 = i16::MAX - 1;

/// The state of a transactional id (Kafka's `TransactionMetadata`).
///
/// Invariants: only `Ongoing` and the prepared states have `partitions`. Only the prepared states have a `next_producer_id`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub producer_id: i64,
    /// The producer id before the last change.
    pub previous_producer_id: i64,
    /// The producer id to use after the markers are written if the current epoch is exhausted, or −1.
    pub next_producer_id: i64,
    pub producer_epoch: i16,
    /// The previous epoch, which a retried InitProducerId can have; −1 for none. Only records of version 1
    /// store it (KAFKA-20357).
    pub last_producer_epoch: i16,
    pub timeout_ms: i32,
    pub state: State,
    pub partitions: BTreeSet<TopicPartition>,
    /// Milliseconds since 1970; −1 before the first transaction of a producer.
    pub start_ms: i64,
    pub updated_ms: i64,
    /// The `transaction.version` of the current transaction's client.
    pub client_version: i16,
}

pub(crate) fn is_epoch_exhausted(epoch: i16) -> bool {
    epoch >= CLIENT_EPOCH_MAX
}

impl Transaction {
    pub(crate) fn new(producer_id: i64, timeout_ms: i32, now_ms: i64) -> Transaction {
        Transaction {
            producer_id,
            previous_producer_id: NO_PRODUCER_ID,
            next_producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_EPOCH,
            last_producer_epoch: NO_EPOCH,
            timeout_ms,
            state: State::Empty,
            partitions: BTreeSet::new(),
            start_ms: NO_TIMESTAMP,
            updated_ms: now_ms,
            client_version: 0,
        }
    }

    pub fn is_epoch_exhausted(&self) -> bool {
        is_epoch_exhausted(self.producer_epoch)
    }

    /// Whether the open transaction has timed out.
    pub(crate) fn is_timed_out(&self, now_ms: i64) -> bool {
        self.state == State::Ongoing
            && self.timeout_ms != NO_TIMEOUT_MS
            && self.start_ms.saturating_add(i64::from(self.timeout_ms)) < now_ms
    }

    /// Whether the change from `before` is legal. The epoch of a producer id never falls, and a decision is final.
    pub(crate) fn may_follow(&self, before: &Transaction) -> bool {
        use State::*;
        let is_legal = match before.state {
            Empty | CompleteCommit | CompleteAbort => {
                matches!(self.state, Empty | Ongoing | PrepareAbort)
            }
            Ongoing => matches!(self.state, Ongoing | PrepareCommit | PrepareAbort),
            PrepareCommit => matches!(self.state, PrepareCommit | CompleteCommit),
            PrepareAbort => matches!(self.state, PrepareAbort | CompleteAbort),
            Dead | PrepareEpochFence => true,
        };
        is_legal
            && (self.producer_id != before.producer_id
                || self.producer_epoch >= before.producer_epoch)
    }

    /// A copy with a new state. Every change starts from it.
    fn with_state(&self, state: State, now_ms: i64) -> Transaction {
        Transaction {
            previous_producer_id: self.producer_id,
            state,
            updated_ms: now_ms,
            ..self.clone()
        }
    }

    /// Bumps the epoch for an initializing producer. `expected_epoch` is its previous epoch.
    ///
    /// Errors: PRODUCER_FENCED if another producer has been initialized since.
    pub(crate) fn with_next_epoch(
        &self,
        timeout_ms: i32,
        expected_epoch: Option<i16>,
        now_ms: i64,
    ) -> Result<Transaction, ErrorCode> {
        let (epoch, last_epoch) = match expected_epoch {
            None => (self.producer_epoch + 1, NO_EPOCH),
            Some(expected_epoch)
                if self.producer_epoch == NO_EPOCH || expected_epoch == self.producer_epoch =>
            {
                (self.producer_epoch + 1, self.producer_epoch)
            }
            // This is a retry: the response to the first request was lost.
            Some(expected_epoch) if expected_epoch == self.last_producer_epoch => {
                (self.producer_epoch, self.last_producer_epoch)
            }
            Some(_) => return Err(ErrorCode::ProducerFenced),
        };
        Ok(Transaction {
            producer_epoch: epoch,
            last_producer_epoch: last_epoch,
            timeout_ms,
            partitions: BTreeSet::new(),
            start_ms: NO_TIMESTAMP,
            ..self.with_state(State::Empty, now_ms)
        })
    }

    /// Rotates the producer id of an initializing producer whose epoch is exhausted.
    pub(crate) fn with_producer_id(
        &self,
        producer_id: i64,
        timeout_ms: i32,
        keeps_last_epoch: bool,
        now_ms: i64,
    ) -> Transaction {
        Transaction {
            producer_id,
            producer_epoch: 0,
            last_producer_epoch: if keeps_last_epoch {
                self.producer_epoch
            } else {
                NO_EPOCH
            },
            timeout_ms,
            partitions: BTreeSet::new(),
            start_ms: NO_TIMESTAMP,
            ..self.with_state(State::Empty, now_ms)
        }
    }

    /// Adds partitions to the open transaction, or begins a new one with them.
    pub(crate) fn with_partitions(
        &self,
        added: impl IntoIterator<Item = TopicPartition>,
        client_version: i16,
        now_ms: i64,
    ) -> Transaction {
        let mut next = self.with_state(State::Ongoing, now_ms);
        if self.state != State::Ongoing {
            next.start_ms = now_ms;
        }
        next.partitions.extend(added);
        next.client_version = client_version;
        next
    }

    /// Raises the epoch, so that the previous producer can't continue its transaction. This is only needed before `transaction.version` 2: from
    /// then on every end raises the epoch.
    pub(crate) fn with_fencing_epoch(&self) -> Transaction {
        Transaction {
            producer_epoch: self.producer_epoch.saturating_add(1),
            last_producer_epoch: NO_EPOCH,
            ..self.clone()
        }
    }

    /// Prepares a commit or abort. `next_producer_id` is set if the epoch is exhausted.
    pub(crate) fn to_prepared(
        &self,
        committed: bool,
        client_version: i16,
        next_producer_id: Option<i64>,
        now_ms: i64,
    ) -> Transaction {
        let state = if committed {
            State::PrepareCommit
        } else {
            State::PrepareAbort
        };
        let mut next = self.with_state(state, now_ms);
        next.client_version = client_version;
        next.next_producer_id = next_producer_id.unwrap_or(NO_PRODUCER_ID);
        if client_version >= EPOCH_BUMP_MIN_VERSION {
            next.producer_epoch = self.producer_epoch.saturating_add(1);
            next.last_producer_epoch = self.producer_epoch;
        }
        if self.state != State::Ongoing {
            // There was no transaction, so the abort is also its start.
            next.start_ms = now_ms;
        }
        next
    }

    /// Prepares an abort in these partitions with the last epoch, which no partition rejects and no producer has.
    pub(crate) fn to_final_abort(
        &self,
        partitions: BTreeSet<TopicPartition>,
        now_ms: i64,
    ) -> Transaction {
        Transaction {
            producer_epoch: i16::MAX,
            last_producer_epoch: NO_EPOCH,
            partitions,
            ..self.to_prepared(false, 0, None, now_ms)
        }
    }

    /// Ends the transaction after all markers were written.
    pub(crate) fn to_completed(&self, now_ms: i64) -> Transaction {
        let state = match self.state {
            State::PrepareCommit => State::CompleteCommit,
            _ => State::CompleteAbort,
        };
        let mut next = self.with_state(state, now_ms);
        if self.client_version >= EPOCH_BUMP_MIN_VERSION && self.next_producer_id != NO_PRODUCER_ID
        {
            next.producer_id = self.next_producer_id;
            next.producer_epoch = 0;
        }
        next.next_producer_id = NO_PRODUCER_ID;
        next.partitions.clear();
        next
    }
}
