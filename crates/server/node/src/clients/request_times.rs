//! Times the stages of a sample of a connection's requests for the metrics. The request counters choose the sample, and
//! no clock is read for other requests.

use std::collections::VecDeque;
use std::time::Duration;

use milena_base::Instant;
use milena_broker::monitoring::{RequestCounts, RequestKind, RequestTimer, RequestTimings};
use milena_connection::IncomingRequest;

use crate::os::clock::Clock;

/// One connection's timed requests, in order.
#[derive(Default)]
pub struct RequestTimes {
    timers: VecDeque<(u64, RequestTimer)>,
    /// When the first request of the last read started. Later ones count as queued since then.
    arrived_at: Option<Instant>,
}

impl RequestTimes {
    /// Records that bytes were read.
    pub fn on_read(&mut self) {
        self.arrived_at = None;
    }

    /// Records the start of a request, and returns whether it is timed.
    pub fn on_request_start(
        &mut self,
        counts: &RequestCounts,
        incoming: &IncomingRequest,
        connection: u64,
        now: Instant,
    ) -> bool {
        let arrived_at = *self.arrived_at.get_or_insert(now);
        let weight = counts.next_sample_weight(incoming.api, incoming.version, connection);
        let Some(weight) = weight else {
            return false;
        };
        let timing = RequestTimer {
            kind: RequestKind::new(incoming.api, false),
            weight,
            body_bytes: incoming.body.len(),
            arrived_at,
            started_at: now,
            handled_at: None,
            responded_at: None,
            throttled: Duration::ZERO,
            dequeued_at: None,
        };
        self.timers.push_back((incoming.sequence, timing));
        true
    }

    fn timer_mut(&mut self, sequence: u64) -> Option<&mut RequestTimer> {
        let mut timed = self.timers.iter_mut();
        timed
            .find(|(timed_sequence, _)| *timed_sequence == sequence)
            .map(|(_, timing)| timing)
    }

    /// Records that a request was executed. If it has no response yet, it is parked.
    pub fn on_executed(
        &mut self,
        sequence: u64,
        kind: RequestKind,
        has_response: bool,
        now: Instant,
    ) {
        if let Some(timing) = self.timer_mut(sequence) {
            timing.kind = kind;
            timing.handled_at = Some(now);
            timing.responded_at = has_response.then_some(now);
        }
    }

    /// Records that a response arrived from another thread.
    pub fn on_response(&mut self, sequence: u64, clock: &Clock) {
        if let Some(timing) = self.timer_mut(sequence) {
            timing.responded_at = Some(clock.now().mono);
        }
    }

    /// Records that the responses before sequence `end_sequence` are being sent. `throttle_time` is the throttle time of the last
    /// one.
    pub fn on_send_start(&mut self, end_sequence: u64, throttle_time: Duration, clock: &Clock) {
        let mut now = None;
        for (sequence, timing) in &mut self.timers {
            if *sequence < end_sequence && timing.dequeued_at.is_none() {
                timing.dequeued_at = Some(*now.get_or_insert_with(|| clock.now().mono));
                if *sequence + 1 == end_sequence {
                    timing.throttled = throttle_time;
                }
            }
        }
    }

    /// Records that the responses before sequence `end_sequence` have been sent.
    pub fn on_sent(
        &mut self,
        end_sequence: u64,
        clock: &Clock,
    ) -> Vec<(RequestTimer, RequestTimings)> {
        let is_sent = |(sequence, _): &(u64, RequestTimer)| *sequence < end_sequence;
        if !self.timers.front().is_some_and(is_sent) {
            return Vec::new();
        }
        let now = clock.now().mono;
        let mut completed = Vec::new();
        while let Some((_, timing)) = self.timers.pop_front_if(|timed| is_sent(timed)) {
            completed.push((timing, timing.finish(now)));
        }
        completed
    }
}
