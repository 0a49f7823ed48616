//! Acknowledgements of delivered records.

use std::collections::BTreeMap;

use milena_base::TopicIdPartition;

use crate::Error;
use crate::consumer::TopicPartition;

/// The type of an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Acknowledge {
    /// There was no record at this offset.
    Gap = 0,
    /// The record was processed.
    Accept = 1,
    /// The record should be redelivered.
    Release = 2,
    /// The record must not be redelivered.
    Reject = 3,
    /// The record's lock should be extended.
    Renew = 4,
}

/// The result of acknowledgements for one partition.
#[derive(Clone, Debug)]
pub struct AckResult {
    pub partition: TopicPartition,
    pub offsets: BTreeMap<i64, Acknowledge>,
    pub result: Result<(), Error>,
}

/// Acknowledgements for one leader.
#[derive(Clone, Debug, Default)]
pub(super) struct Acks(pub BTreeMap<TopicIdPartition, BTreeMap<i64, Acknowledge>>);

impl Acks {
    pub fn add(&mut self, part: TopicIdPartition, offset: i64, ack_type: Acknowledge) {
        self.0.entry(part).or_default().insert(offset, ack_type);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether any lock is renewed, which the request must indicate.
    pub fn renews(&self) -> bool {
        let mut all = self.0.values().flat_map(BTreeMap::values);
        all.any(|ack_type| *ack_type == Acknowledge::Renew)
    }
}

/// Runs of adjacent offsets with the same acknowledgement: first offset, last offset, type.
pub(super) fn runs(offsets: &BTreeMap<i64, Acknowledge>) -> Vec<(i64, i64, i8)> {
    let mut runs: Vec<(i64, i64, i8)> = Vec::new();
    for (offset, ack_type) in offsets {
        let ack_type = *ack_type as i8;
        match runs.last_mut() {
            Some((_, last, run_type)) if *last + 1 == *offset && *run_type == ack_type => {
                *last = *offset
            }
            _ => runs.push((*offset, *offset, ack_type)),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_offsets_with_the_same_acknowledgement_form_one_batch() {
        use Acknowledge::{Accept, Gap, Release};
        let offsets = [
            (3, Accept),
            (4, Accept),
            (5, Release),
            (7, Release),
            (8, Gap),
        ];
        assert_eq!(
            runs(&offsets.into()),
            [(3, 4, 1), (5, 5, 2), (7, 7, 2), (8, 8, 0)]
        );
    }
}
