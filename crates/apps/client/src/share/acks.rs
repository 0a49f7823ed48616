//! What a member says about the records that it got.

use std::collections::BTreeMap;

use milena_base::Uuid;

use crate::Error;
use crate::consumer::TopicPartition;

/// A partition by its topic's id.
pub(super) type Part = (Uuid, i32);

/// What becomes of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Acknowledge {
    /// There was no record at this offset.
    Gap = 0,
    /// It is done.
    Accept = 1,
    /// Somebody is to have it again.
    Release = 2,
    /// Nobody is to have it again.
    Reject = 3,
    /// We need more time for it.
    Renew = 4,
}

/// What the leader of a partition made of acknowledgements.
#[derive(Clone, Debug)]
pub struct Settled {
    pub place: TopicPartition,
    pub offsets: BTreeMap<i64, Acknowledge>,
    pub result: Result<(), Error>,
}

/// Acknowledgements for one leader.
#[derive(Clone, Debug, Default)]
pub(super) struct Acks(pub BTreeMap<Part, BTreeMap<i64, Acknowledge>>);

impl Acks {
    pub fn add(&mut self, part: Part, offset: i64, what: Acknowledge) {
        self.0.entry(part).or_default().insert(offset, what);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether some record is to be kept for longer, which a request has to announce.
    pub fn renews(&self) -> bool {
        let mut all = self.0.values().flat_map(BTreeMap::values);
        all.any(|what| *what == Acknowledge::Renew)
    }
}

/// Neighbours that are acknowledged alike: first offset, last offset, how.
pub(super) fn runs(offsets: &BTreeMap<i64, Acknowledge>) -> Vec<(i64, i64, i8)> {
    let mut runs: Vec<(i64, i64, i8)> = Vec::new();
    for (offset, what) in offsets {
        let what = *what as i8;
        match runs.last_mut() {
            Some((_, last, same)) if *last + 1 == *offset && *same == what => *last = *offset,
            _ => runs.push((*offset, *offset, what)),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_that_are_acknowledged_alike_are_one_batch() {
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
