//! The events and the state that the mirror reports to its caller.
//!
//! This crate prints nothing, because `milena mirror` and `milena undo` present the same work differently. A running
//! mirror passes each [`Event`] to the caller's listener, and `--status` and `--verify` return one [`Report`].

use std::collections::BTreeMap;

use milena_base::Timestamp;
use milena_protocol::Str;

use crate::Gap;
use crate::replicator::{Progress, State};

#[derive(Clone, Debug)]
pub enum Event {
    /// A change that the mirror has made in the target.
    Info(String),
    Warning(String),
    /// The current state, once a second.
    Report(Report),
}

/// The state of all selected topics.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub time: Timestamp,
    pub partitions: Vec<Progress>,
    /// The topics that are not being copied, with the reason.
    pub blocked_topics: BTreeMap<Str, String>,
    /// Failures that concern no single partition.
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
    pub copied_bytes: u64,
    pub gaps: Vec<Gap>,
    /// When the group offsets that the target has were read in the source. `None` if a topic has no cut yet.
    pub cut_at: Option<Timestamp>,
}

impl Report {
    /// Whether every selected topic is known to be copied or promoted.
    pub fn is_healthy(&self) -> bool {
        let is_healthy =
            |partition: &Progress| matches!(partition.state, State::Copying | State::Promoted);
        self.blocked_topics.is_empty()
            && self.errors.is_empty()
            && self.partitions.iter().all(is_healthy)
    }

    pub fn cut_age_ms(&self) -> Option<i64> {
        self.cut_at
            .map(|at| self.time.0.saturating_sub(at.0).max(0))
    }

    /// Why a partition does not advance, or what could not be checked.
    pub fn reason(partition: &Progress) -> Option<String> {
        if let State::Stopped(reason) = &partition.state {
            return Some(reason.to_string());
        }
        let transaction = partition.open_transaction().map(|offset| {
            format!(
                "a transaction that began at offset {offset} is open in the source. If it is hanging, find and abort \
                 it with kafka-transactions.sh"
            )
        });
        let uncompared = partition.is_uncompared.then(|| UNCOMPARED.to_string());
        partition.error.clone().or(transaction).or(uncompared)
    }
}

pub(crate) const UNCOMPARED: &str = "no comparison was possible, because the source has none of the last copied \
                                     records. A truncation of the source would have gone unnoticed";
