//! The queue of the segments in which a reader has failed.
//!
//! A reader may keep failing in a segment that the check finds sound, or cannot complete. The segment then waits before
//! its next check, so that it does not displace the other segments and the pass.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Instant, TopicIdPartition};

use super::walk::Place;
use crate::partitions::hosted::Hosted;

const RECHECK_DELAY: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct Suspects {
    queue: VecDeque<Place>,
    checked_at: BTreeMap<Place, Instant>,
}

impl Suspects {
    pub(super) fn poll(&mut self, suspected: &[(TopicIdPartition, Arc<Hosted>)], now: Instant) {
        self.checked_at
            .retain(|_, time| now.since(*time) < RECHECK_DELAY);
        if !self.queue.is_empty() {
            return;
        }
        for (id, hosted) in suspected {
            let bases = hosted.partition.reader().suspect_segments();
            let places = bases.into_iter().map(|offset| Place { id: *id, offset });
            self.queue
                .extend(places.filter(|place| !self.checked_at.contains_key(place)));
        }
    }

    pub(super) fn pop(&mut self) -> Option<Place> {
        self.queue.pop_front()
    }

    pub(super) fn on_checked(&mut self, place: Place, now: Instant) {
        self.queue.retain(|queued| *queued != place);
        self.checked_at.insert(place, now);
    }
}
