//! The failures and losses of the audit log.

use milena_base::Instant;
use milena_metrics::{Family, Kind, Sink};

use crate::broker::Broker;

static DROPPED: Family<'static> = Family::without_bean(
    Kind::Counter,
    "milena_audit_events_dropped_total",
    "The lines of the audit log that were lost because its destination was slow or failed.",
);
static FAILING: Family<'static> = Family::without_bean(
    Kind::Gauge,
    "milena_audit_log_failing",
    "1 while the audit log cannot be written.",
);

pub(super) fn collect(broker: &Broker, now: Instant, sink: &mut dyn Sink) {
    if let Some(log) = broker.security.audit_log() {
        sink.single(&DROPPED, log.dropped() as f64);
        sink.single(&FAILING, f64::from(log.failure(now).is_some()));
    }
}
