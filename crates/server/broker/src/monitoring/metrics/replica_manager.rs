//! `kafka.server:type=ReplicaManager`: the replicas and leaders on this broker.

use milena_log::Log;
use milena_metrics::{Family, Sink};

use super::replicas::{LeaderState, Replica};
use crate::broker::Broker;

macro_rules! gauge {
    ($name:literal, $bean:literal, $help:literal) => {
        Family::gauge(
            concat!("kafka_server_replicamanager_", $name),
            concat!("kafka.server:type=ReplicaManager,name=", $bean),
            $help,
        )
    };
}

static PARTITION_COUNT: Family<'static> = gauge!(
    "partitioncount",
    "PartitionCount",
    "Replicas on this broker."
);
static OFFLINE_REPLICAS: Family<'static> = gauge!(
    "offlinereplicacount",
    "OfflineReplicaCount",
    "Replicas in log directories that have failed."
);

static PRODUCER_ID_COUNT: Family<'static> = gauge!(
    "produceridcount",
    "ProducerIdCount",
    "Producer ids tracked by the replicas on this broker."
);

type LeaderPredicate = fn(&LeaderState) -> bool;

/// Counts of the locally led partitions that satisfy each condition.
static LEADER_GAUGES: [(Family<'static>, LeaderPredicate); 5] = [
    (
        gauge!(
            "leadercount",
            "LeaderCount",
            "Partitions that this broker leads."
        ),
        |_| true,
    ),
    (
        gauge!(
            "underreplicatedpartitions",
            "UnderReplicatedPartitions",
            "Partitions that this broker leads, with replicas that are not in sync."
        ),
        |leader| leader.is_under_replicated,
    ),
    (
        gauge!(
            "underminisrpartitioncount",
            "UnderMinIsrPartitionCount",
            "Partitions that this broker leads, with fewer replicas in sync than min.insync.replicas."
        ),
        LeaderState::is_under_min_isr,
    ),
    (
        gauge!(
            "atminisrpartitioncount",
            "AtMinIsrPartitionCount",
            "Partitions that this broker leads, with exactly min.insync.replicas in sync."
        ),
        LeaderState::is_at_min_isr,
    ),
    (
        gauge!(
            "reassigningpartitions",
            "ReassigningPartitions",
            "Partitions that this broker leads and that are being reassigned."
        ),
        |leader| leader.is_reassigning,
    ),
];

static ISR_EXPANDS: Family<'static> = Family::meter(
    "kafka_server_replicamanager_isrexpands_total",
    "kafka.server:type=ReplicaManager,name=IsrExpandsPerSec",
    "ISR expansions of partitions that this broker leads.",
);
static ISR_SHRINKS: Family<'static> = Family::meter(
    "kafka_server_replicamanager_isrshrinks_total",
    "kafka.server:type=ReplicaManager,name=IsrShrinksPerSec",
    "ISR shrinks of partitions that this broker leads.",
);
static FAILED_ISR_UPDATES: Family<'static> = Family::meter(
    "kafka_server_replicamanager_failedisrupdates_total",
    "kafka.server:type=ReplicaManager,name=FailedIsrUpdatesPerSec",
    "ISR changes that the controller rejected.",
);

pub(super) fn collect(broker: &Broker, replicas: &[Replica], sink: &mut dyn Sink) {
    let dirs = &broker.partitions.dirs;
    let unopened = broker.partitions.unopened.dirs();
    let open = replicas.iter().map(|replica| replica.hosted.dir());
    let offline = open.chain(unopened.iter().copied());
    let offline = offline.filter(|dir| dirs.get(*dir).is_offline()).count();
    sink.single(&PARTITION_COUNT, (replicas.len() + unopened.len()) as f64);
    sink.single(&OFFLINE_REPLICAS, offline as f64);
    for (family, predicate) in &LEADER_GAUGES {
        let leader = replicas
            .iter()
            .filter_map(|replica| replica.leader.as_ref());
        sink.single(
            family,
            leader.filter(|leader| predicate(leader)).count() as f64,
        );
    }
    if sink.family(&PRODUCER_ID_COUNT) {
        sink.series(&[], producer_id_count(broker) as f64);
    }
    let isr = &broker.view.counts.isr;
    sink.single(&ISR_EXPANDS, isr.expands.get() as f64);
    sink.single(&ISR_SHRINKS, isr.shrinks.get() as f64);
    sink.single(&FAILED_ISR_UPDATES, isr.failed.get() as f64);
}

/// The sum of the producers of each open log. This locks each log in turn.
pub fn producer_id_count(broker: &Broker) -> usize {
    // A log on an unresponsive device may stay locked for a long time.
    let open = broker.partitions.all_open().into_iter();
    let responsive = open.filter(|(_, hosted)| !broker.partitions.is_slow(hosted));
    let count = |log: &mut Log| log.active_producers().len();
    responsive
        .filter_map(|(_, hosted)| hosted.partition.with_log(count))
        .sum()
}
