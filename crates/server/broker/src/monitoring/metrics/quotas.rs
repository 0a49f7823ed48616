//! The quota usage of clients.

use milena_base::Instant;
use milena_metrics::{Family, Kind as FamilyKind, Label, Sink};

use crate::broker::Broker;
use crate::view::quotas::QuotaKind;

static BYTE_RATE: Family<'static> = Family::without_bean(
    FamilyKind::Gauge,
    "kafka_server_quota_byte_rate",
    "Bytes per second that clients with a quota produce or fetch.",
);
static REQUEST_TIME: Family<'static> = Family::without_bean(
    FamilyKind::Gauge,
    "kafka_server_quota_request_time",
    "Percentage of a thread used by the requests of clients with a quota.",
);

pub(super) fn collect(broker: &Broker, now: Instant, sink: &mut dyn Sink) {
    let usage = broker.view.quotas.usage(now);
    for (family, kinds) in [
        (
            &BYTE_RATE,
            &[QuotaKind::ProduceBytes, QuotaKind::FetchBytes][..],
        ),
        (&REQUEST_TIME, &[QuotaKind::RequestTime]),
    ] {
        if !sink.family(family) {
            continue;
        }
        for (kind, entity, rate) in usage.iter().filter(|(kind, ..)| kinds.contains(kind)) {
            let resource = match kind {
                QuotaKind::ProduceBytes => "Produce",
                QuotaKind::FetchBytes => "Fetch",
                _ => "Request",
            };
            let mut labels = vec![("resource", Label::Text(resource))];
            labels.extend(entity.user.as_ref().map(|user| ("user", Label::Text(user))));
            let client = entity.client_id.as_ref();
            labels.extend(client.map(|id| ("clientId", Label::Text(id))));
            sink.series(&labels, *rate);
        }
    }
}
