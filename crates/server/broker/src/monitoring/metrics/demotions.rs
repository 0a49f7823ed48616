//! Sick and demoted brokers. Only the active controller exports them, because a sick broker may not be reachable.

use milena_base::BrokerId;
use milena_metrics::{Family, Kind, Label, Sink};

use crate::broker::Broker;

static SICK: Family = Family::without_bean(
    Kind::Gauge,
    "milena_broker_sick",
    "1 for the broker that the controller considers sick, with the cause and the brokers that witnessed it.",
);
static DEMOTED: Family = Family::without_bean(
    Kind::Gauge,
    "milena_broker_demoted",
    "1 for each broker whose leaderships move to others, because it is sick or the operator has demoted it.",
);

pub(super) fn collect(broker: &Broker, sink: &mut dyn Sink) {
    let view = &broker.view;
    if view.active_controller() != view.node() {
        return;
    }
    let demotions = view.stored_demotions();
    if let Some(sick) = &demotions.automatic
        && sink.family(&SICK)
    {
        let witnesses: Vec<String> = sick.witnesses.iter().map(BrokerId::to_string).collect();
        let witnesses = witnesses.join(",");
        let labels = [
            ("broker", Label::Number(sick.broker.0.into())),
            ("cause", Label::Text(sick.cause.name())),
            ("witnesses", Label::Text(&witnesses)),
        ];
        sink.series(&labels, 1.0);
    }
    if demotions.brokers().next().is_some() && sink.family(&DEMOTED) {
        for id in demotions.brokers() {
            sink.series(&[("broker", Label::Number(id.0.into()))], 1.0);
        }
    }
}
