//! Group metrics under kafka_exporter's names, plus lag in time. Each group is exported by its coordinator, as of the
//! last sample.

use std::collections::BTreeMap;

use milena_base::Now;
use milena_group::GroupSummary;
use milena_metrics::{Family, Kind, Label, Sink};

use crate::broker::Broker;
use crate::lag::{GroupPosition, LagSnapshot, UncommittedLag};

static MEMBERS: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_consumergroup_members",
    "Members of a group.",
);
static REBALANCES: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_consumergroup_rebalances_last_hour",
    "Rebalances of a classic group in the last hour.",
);
static CURRENT_OFFSET: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_consumergroup_current_offset",
    "Committed offset of a group. For a share group, the first unprocessed offset.",
);
static CURRENT_OFFSET_SUM: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_consumergroup_current_offset_sum",
    "The sum of the offsets that a group has committed for a topic.",
);
static LAG: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_consumergroup_lag",
    "Lag of a group on a partition, in records.",
);
static LAG_SUM: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_consumergroup_lag_sum",
    "Lag of a group on a topic, in records.",
);
static UNCOMMITTED_PARTITIONS: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_consumergroup_uncommitted_partitions",
    "Partitions of a topic in which a group has no committed offset. Its lag does not include them.",
);
static UNCOMMITTED_LAG: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_consumergroup_uncommitted_partitions_lag",
    "Records in the partitions of a topic in which a group has no committed offset.",
);
static LAG_SECONDS: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_consumergroup_group_lag_seconds",
    "Age of the oldest record that a group has not committed, by the broker's clock.",
);
static OFFSETS_BEYOND_END: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_consumergroup_offsets_beyond_end",
    "Partitions in which the committed offset of a group exceeds the end offset.",
);
static OLDEST_OPEN_TRANSACTION: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_transaction_oldest_open_seconds",
    "Age of the oldest open transaction that this broker coordinates, or 0 if there is none.",
);

/// As in Kafka, these count only classic groups.
static GROUPS: Family = classic_gauge(
    "kafka_coordinator_group_groupmetadatamanager_numgroups",
    "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroups",
    "Classic groups.",
);
static OFFSETS: Family = classic_gauge(
    "kafka_coordinator_group_groupmetadatamanager_numoffsets",
    "kafka.coordinator.group:type=GroupMetadataManager,name=NumOffsets",
    "Offsets that groups of all kinds have committed.",
);
static GROUPS_BY_STATE: [(&str, Family); 5] = [
    (
        "PreparingRebalance",
        classic_gauge(
            "kafka_coordinator_group_groupmetadatamanager_numgroupspreparingrebalance",
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroupsPreparingRebalance",
            "Classic groups whose members are joining.",
        ),
    ),
    (
        "CompletingRebalance",
        classic_gauge(
            "kafka_coordinator_group_groupmetadatamanager_numgroupscompletingrebalance",
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroupsCompletingRebalance",
            "Classic groups whose members wait for their assignment.",
        ),
    ),
    (
        "Stable",
        classic_gauge(
            "kafka_coordinator_group_groupmetadatamanager_numgroupsstable",
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroupsStable",
            "Classic groups whose members have their assignment.",
        ),
    ),
    (
        "Dead",
        classic_gauge(
            "kafka_coordinator_group_groupmetadatamanager_numgroupsdead",
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroupsDead",
            "Classic groups that are being deleted.",
        ),
    ),
    (
        "Empty",
        classic_gauge(
            "kafka_coordinator_group_groupmetadatamanager_numgroupsempty",
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroupsEmpty",
            "Classic groups without members.",
        ),
    ),
];
static GROUPS_BY_TYPE: Family = Family::attribute(
    Kind::Gauge,
    "kafka_server_group_coordinator_metrics_group_count",
    "kafka.server:type=group-coordinator-metrics",
    "group-count",
    "Groups by type.",
);
const GROUP_TYPES: [&str; 4] = ["classic", "consumer", "share", "streams"];

const fn classic_gauge(
    name: &'static str,
    bean: &'static str,
    help: &'static str,
) -> Family<'static> {
    Family::gauge(name, bean, help)
}

/// Whether any requested metric needs a sample.
pub fn needs_lag_sample(is_requested: impl Fn(&str) -> bool) -> bool {
    let group_families = [
        &MEMBERS,
        &REBALANCES,
        &CURRENT_OFFSET,
        &CURRENT_OFFSET_SUM,
        &LAG,
        &LAG_SUM,
        &UNCOMMITTED_PARTITIONS,
        &UNCOMMITTED_LAG,
        &OFFSETS_BEYOND_END,
    ];
    let other_families = [
        &LAG_SECONDS,
        &OLDEST_OPEN_TRANSACTION,
        &GROUPS,
        &OFFSETS,
        &GROUPS_BY_TYPE,
    ];
    let by_state = GROUPS_BY_STATE.iter().map(|(_, family)| family);
    let mut all = group_families
        .into_iter()
        .chain(other_families)
        .chain(by_state);
    all.any(|family| is_requested(family.name))
}

pub(super) fn collect(broker: &Broker, now: Now, sink: &mut dyn Sink) {
    let Some(snapshot) = broker.lag_samples.newest() else {
        return;
    };
    collect_group_counts(&snapshot, sink);
    if sink.family(&MEMBERS) {
        for group in &snapshot.groups {
            let labels = [("consumergroup", Label::Text(&group.id))];
            sink.series(&labels, group.members as f64);
        }
    }
    if sink.family(&REBALANCES) {
        for group in &snapshot.groups {
            if let Some(count) = group.rebalances {
                let labels = [("consumergroup", Label::Text(&group.id))];
                sink.series(&labels, count as f64);
            }
        }
    }
    let offset = |position: &GroupPosition<'_>| Some(position.offset as f64);
    let lag = |position: &GroupPosition<'_>| position.lag.map(|lag| lag as f64);
    collect_by_partition(&CURRENT_OFFSET, &snapshot, now, offset, sink);
    collect_by_topic(&CURRENT_OFFSET_SUM, &snapshot, now, offset, sink);
    collect_by_partition(&LAG, &snapshot, now, lag, sink);
    collect_by_topic(&LAG_SUM, &snapshot, now, lag, sink);
    collect_by_partition(
        &LAG_SECONDS,
        &snapshot,
        now,
        |position| position.lag_seconds,
        sink,
    );
    let partitions = |lag: UncommittedLag| Some(lag.partitions as i64);
    collect_uncommitted(&UNCOMMITTED_PARTITIONS, &snapshot, partitions, sink);
    collect_uncommitted(&UNCOMMITTED_LAG, &snapshot, |lag| lag.records, sink);
    collect_offsets_beyond_end(&snapshot, now, sink);
    let oldest_open_ms = snapshot
        .oldest_txn_start
        .map_or(0, |since| (now.wall.0 - since.0).max(0));
    sink.single(&OLDEST_OPEN_TRANSACTION, oldest_open_ms as f64 / 1_000.0);
}

fn collect_uncommitted(
    family: &Family<'_>,
    snapshot: &LagSnapshot,
    value: fn(UncommittedLag) -> Option<i64>,
    sink: &mut dyn Sink,
) {
    if !sink.family(family) {
        return;
    }
    for (group, topic, lag) in snapshot.uncommitted_lags() {
        if let Some(value) = value(lag) {
            let labels = [("consumergroup", group.into()), ("topic", topic.into())];
            sink.series(&labels, value as f64);
        }
    }
}

fn collect_offsets_beyond_end(snapshot: &LagSnapshot, now: Now, sink: &mut dyn Sink) {
    if !sink.family(&OFFSETS_BEYOND_END) {
        return;
    }
    let mut counts: BTreeMap<&str, f64> = BTreeMap::new();
    for position in snapshot.group_positions(now) {
        *counts.entry(position.group).or_default() += f64::from(position.is_beyond_end);
    }
    for (group, count) in counts {
        sink.series(&[("consumergroup", group.into())], count);
    }
}

fn groups_of_kind<'a>(
    snapshot: &'a LagSnapshot,
    kind: &'a str,
) -> impl Iterator<Item = &'a GroupSummary> {
    snapshot
        .groups
        .iter()
        .filter(move |group| group.kind == kind)
}

fn collect_group_counts(snapshot: &LagSnapshot, sink: &mut dyn Sink) {
    sink.single(&GROUPS, groups_of_kind(snapshot, "classic").count() as f64);
    let offsets: usize = snapshot.offsets.iter().map(|table| table.len()).sum();
    sink.single(&OFFSETS, offsets as f64);
    for (state, family) in &GROUPS_BY_STATE {
        let groups = groups_of_kind(snapshot, "classic").filter(|group| group.state == *state);
        sink.single(family, groups.count() as f64);
    }
    if sink.family(&GROUPS_BY_TYPE) {
        for kind in GROUP_TYPES {
            sink.series(
                &[("protocol", kind.into())],
                groups_of_kind(snapshot, kind).count() as f64,
            );
        }
    }
}

fn collect_by_partition(
    family: &Family<'_>,
    snapshot: &LagSnapshot,
    now: Now,
    value: impl Fn(&GroupPosition<'_>) -> Option<f64>,
    sink: &mut dyn Sink,
) {
    if !sink.family(family) {
        return;
    }
    for position in snapshot.group_positions(now) {
        if let Some(value) = value(&position) {
            let labels = [
                ("consumergroup", Label::Text(position.group)),
                ("topic", Label::Text(position.topic)),
                ("partition", Label::Number(position.partition.into())),
            ];
            sink.series(&labels, value);
        }
    }
}

/// Sums over the partitions of each topic.
fn collect_by_topic(
    family: &Family<'_>,
    snapshot: &LagSnapshot,
    now: Now,
    value: impl Fn(&GroupPosition<'_>) -> Option<f64>,
    sink: &mut dyn Sink,
) {
    if !sink.family(family) {
        return;
    }
    let mut sums: BTreeMap<(&str, &str), f64> = BTreeMap::new();
    for position in snapshot.group_positions(now) {
        if let Some(value) = value(&position) {
            *sums.entry((position.group, position.topic)).or_default() += value;
        }
    }
    for ((group, topic), sum) in sums {
        let labels = [("consumergroup", group.into()), ("topic", topic.into())];
        sink.series(&labels, sum);
    }
}
