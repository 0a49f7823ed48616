//! Times the stages of a sample of a connection's requests for the metrics. The request counters choose the sample, and
//! no clock is read for other requests. While the request log is enabled, all requests are timed.

use std::collections::VecDeque;
use std::time::Duration;

use milena_base::Instant;
use milena_broker::monitoring::{RequestCounts, RequestKind, RequestTimer, RequestTimings};
use milena_connection::{Frame, IncomingRequest};

use crate::clients::request_log::LoggedRequest;
use crate::os::clock::Clock;

pub struct TimedRequest {
    sequence: u64,
    /// Its weight is zero if the request is timed only for the log.
    pub timer: RequestTimer,
    pub logged: Option<Box<LoggedRequest>>,
}

/// One connection's timed requests, in order.
#[derive(Default)]
pub struct RequestTimes {
    timers: VecDeque<TimedRequest>,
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
        logged: Option<Box<LoggedRequest>>,
        connection: u64,
        now: Instant,
    ) -> bool {
        let arrived_at = *self.arrived_at.get_or_insert(now);
        let weight = counts.next_sample_weight(incoming.api, incoming.version, connection);
        let Some(weight) = weight.or(logged.is_some().then_some(0)) else {
            return false;
        };
        let timer = RequestTimer {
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
        let sequence = incoming.sequence;
        self.timers.push_back(TimedRequest {
            sequence,
            timer,
            logged,
        });
        true
    }

    fn timer_mut(&mut self, sequence: u64) -> Option<&mut RequestTimer> {
        let mut timed = self.timers.iter_mut();
        timed
            .find(|timed| timed.sequence == sequence)
            .map(|timed| &mut timed.timer)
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
            timing.responded_at = Some(clock.mono());
        }
    }

    /// Records that the responses before sequence `end_sequence` are being sent. `frame` is the last one.
    pub fn on_send_start(&mut self, end_sequence: u64, frame: &Frame, clock: &Clock) {
        let mut now = None;
        for timed in &mut self.timers {
            if timed.sequence < end_sequence && timed.timer.dequeued_at.is_none() {
                timed.timer.dequeued_at = Some(*now.get_or_insert_with(|| clock.mono()));
                if timed.sequence + 1 == end_sequence {
                    timed.timer.throttled = frame.throttle_time;
                    if let Some(logged) = &mut timed.logged {
                        logged.set_response(frame);
                    }
                }
            }
        }
    }

    /// Removes the requests before sequence `end_sequence`, and returns them with their timings.
    pub fn finish(
        &mut self,
        end_sequence: u64,
        clock: &Clock,
    ) -> Vec<(TimedRequest, RequestTimings)> {
        let mut now = None;
        let mut finished = Vec::new();
        while let Some(timed) = self.timers.pop_front_if(|it| it.sequence < end_sequence) {
            let timings = timed.timer.finish(*now.get_or_insert_with(|| clock.mono()));
            finished.push((timed, timings));
        }
        finished
    }
}
