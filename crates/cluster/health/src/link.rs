//! The measurements of the link to one registration of a peer.

use std::time::Duration;

use milena_base::{BrokerId, Instant};
use milena_protocol::DescribeClusterResponse;
use milena_protocol::broker_heartbeat_request::PeerHealth;

use crate::millis;
use crate::thresholds::DELAYED;
use crate::waits::Waits;

/// A probe that waits this long is a stall.
const STALL_MIN: Duration = Duration::from_millis(600);
/// A wait of this length may become one.
const OVERDUE_AFTER: Duration = Duration::from_millis(400);
/// The interval of probes until the first response.
const UNREACHED_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of probes of a broker that does not take part. Its configuration may change.
const UNSUPPORTED_INTERVAL: Duration = Duration::from_secs(10);

/// What a peer returned to the last probe.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Status {
    disk_stalled_ms: i32,
    pub suspects_prober: bool,
    pub is_hung: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Link {
    /// `None` until the peer has responded once. It is not reported until then, because it may run Apache Kafka, or its
    /// new address may not be in DNS yet.
    pub status: Option<Status>,
    /// When the probe in flight was sent.
    pub sent_at: Option<Instant>,
    probe_not_before: Instant,
    /// When the first probe since the last response was sent.
    waiting_since: Option<Instant>,
    waits: Waits,
    /// For how long the peer has been holding back a high watermark of this broker.
    pub replication_stall: Duration,
}

impl Link {
    /// Records the current wait, and returns whether to send a probe now.
    pub fn poll(&mut self, now: Instant) -> bool {
        self.waits.expire(now);
        if self.status.is_some() {
            let since = *self.waiting_since.get_or_insert(now);
            self.waits.record(since, now, false);
        }
        let is_due = self.sent_at.is_none() && now >= self.probe_not_before;
        if is_due {
            self.sent_at = Some(now);
        }
        is_due
    }

    /// After a failed probe, the wait continues.
    pub fn on_response(&mut self, response: Option<&DescribeClusterResponse>, now: Instant) {
        self.sent_at = None;
        match response {
            Some(response) if response.disk_stalled_ms >= 0 => {
                self.status = Some(Status {
                    disk_stalled_ms: response.disk_stalled_ms,
                    suspects_prober: response.suspects_prober,
                    is_hung: response.is_hung,
                });
                if let Some(since) = self.waiting_since.take() {
                    self.waits.record(since, now, true);
                }
            }
            Some(_) => {
                *self = Link::default();
                self.probe_not_before = now + UNSUPPORTED_INTERVAL;
            }
            None if self.status.is_some() => {}
            None => self.probe_not_before = now + UNREACHED_INTERVAL,
        }
    }

    /// Discards the measurements.
    pub fn reset(&mut self) {
        self.waits.clear();
        self.waiting_since = None;
        self.replication_stall = Duration::ZERO;
        self.status = self.status.map(|_| Status::default());
    }

    pub fn has_recent_delay(&self, now: Instant) -> bool {
        self.waits.has_recent_delay(now)
    }

    pub fn is_overdue(&self, now: Instant) -> bool {
        self.waiting_since
            .is_some_and(|since| now.since(since) >= OVERDUE_AFTER)
    }

    /// `lateness` is the time for which this process was not running. It delays probes in both directions, as packet loss
    /// does. It counts twice, because a timer sees only the part of a gap that follows its deadline.
    pub fn report(&self, broker: BrokerId, lateness: Duration, now: Instant) -> Option<PeerHealth> {
        Some(PeerHealth {
            broker_id: broker.0,
            disk_stalled_ms: self.status?.disk_stalled_ms,
            stalled_ms: millis(self.waits.stalled(STALL_MIN, now)),
            delayed_ms: self.delayed_ms(lateness, now),
            replication_stalled_ms: millis(self.replication_stall),
        })
    }

    /// Only separate delays can make a link bad, but all make it doubtful. In an overload, all links have long delays, and
    /// chance decides on which of them a few probes pass quickly. If the others counted as good, their ends would be
    /// credible witnesses against a healthy broker.
    fn delayed_ms(&self, lateness: Duration, now: Instant) -> i32 {
        let delayed_ms = millis(self.waits.delayed(now).saturating_sub(2 * lateness));
        if self.waits.has_separate_delays() {
            delayed_ms
        } else {
            delayed_ms.min(DELAYED.doubtful)
        }
    }
}
