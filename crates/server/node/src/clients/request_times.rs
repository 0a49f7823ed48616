//! Times the stages of a sample of a connection's requests for the metrics. The request counters choose the sample, and
//! no clock is read for other requests.

use std::collections::VecDeque;
use std::time::Duration;

use milena_base::Instant;
use milena_broker::{RequestCounts, RequestKind, RequestTimer, RequestTimings};
use milena_connection::Incoming;

use crate::os::clock::Clock;

/// One connection's timed requests, in order.
#[derive(Default)]
pub struct RequestTimes {
    timed: VecDeque<(u64, RequestTimer)>,
    /// When the first request of the last read started. Later ones count as queued since then.
    arrived: Option<Instant>,
}

impl RequestTimes {
    /// Records that bytes were read.
    pub fn has_read(&mut self) {
        self.arrived = None;
    }

    /// Records the start of a request, and returns whether it is timed.
    pub fn begin(
        &mut self,
        counts: &RequestCounts,
        incoming: &Incoming,
        connection: u64,
        now: Instant,
    ) -> bool {
        let arrived = *self.arrived.get_or_insert(now);
        let weight = counts.weight_of_next(incoming.api, incoming.version, connection);
        let Some(weight) = weight else {
            return false;
        };
        let timing = RequestTimer {
            kind: RequestKind::of(incoming.api, false),
            weight,
            body_bytes: incoming.body.len(),
            arrived,
            begun: now,
            decided: None,
            responded_at: None,
            throttled: Duration::ZERO,
            taken: None,
        };
        self.timed.push_back((incoming.sequence, timing));
        true
    }

    fn find(&mut self, sequence: u64) -> Option<&mut RequestTimer> {
        let mut timed = self.timed.iter_mut();
        timed
            .find(|(own, _)| *own == sequence)
            .map(|(_, timing)| timing)
    }

    /// Records that a request was executed. If it has no response yet, it is parked.
    pub fn decided(&mut self, sequence: u64, kind: RequestKind, has_response: bool, now: Instant) {
        if let Some(timing) = self.find(sequence) {
            timing.kind = kind;
            timing.decided = Some(now);
            timing.responded_at = has_response.then_some(now);
        }
    }

    /// Records that a response arrived from another thread.
    pub fn on_response(&mut self, sequence: u64, clock: &Clock) {
        if let Some(timing) = self.find(sequence) {
            timing.responded_at = Some(clock.now().mono);
        }
    }

    /// Records that the responses before sequence `before` are being sent. `throttled` is the throttle time of the last
    /// one.
    pub fn taken(&mut self, before: u64, throttled: Duration, clock: &Clock) {
        let mut now = None;
        for (sequence, timing) in &mut self.timed {
            if *sequence < before && timing.taken.is_none() {
                timing.taken = Some(*now.get_or_insert_with(|| clock.now().mono));
                if *sequence + 1 == before {
                    timing.throttled = throttled;
                }
            }
        }
    }

    /// Records that the responses before sequence `before` have been sent.
    pub fn sent(&mut self, before: u64, clock: &Clock) -> Vec<(RequestTimer, RequestTimings)> {
        let is_out = |(sequence, _): &(u64, RequestTimer)| *sequence < before;
        if !self.timed.front().is_some_and(is_out) {
            return Vec::new();
        }
        let now = clock.now().mono;
        let mut ended = Vec::new();
        while let Some((_, timing)) = self.timed.pop_front_if(|timed| is_out(timed)) {
            ended.push((timing, timing.end(now)));
        }
        ended
    }
}
