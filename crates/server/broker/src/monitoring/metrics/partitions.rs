//! `kafka.cluster:type=Partition` and `kafka.log:type=Log`: metrics of each replica on this broker.

use milena_metrics::{Family, Label, Sink};

use super::replicas::{LeaderState, Replica};

type ReplicaGetter = fn(&Replica) -> f64;

fn leader_value(replica: &Replica, value: fn(&LeaderState) -> usize) -> f64 {
    replica
        .leader
        .as_ref()
        .map_or(0.0, |leader| value(leader) as f64)
}

/// As in Kafka, leader-only values are 0 on followers.
static FAMILIES: [(Family<'static>, ReplicaGetter); 11] = [
    (
        Family::gauge(
            "kafka_cluster_partition_underreplicated",
            "kafka.cluster:type=Partition,name=UnderReplicated",
            "1 at the leader of a partition with replicas that are not in sync.",
        ),
        |replica| leader_value(replica, |leader| leader.is_under_replicated.into()),
    ),
    (
        Family::gauge(
            "kafka_cluster_partition_insyncreplicascount",
            "kafka.cluster:type=Partition,name=InSyncReplicasCount",
            "In-sync replicas of a partition, reported by its leader.",
        ),
        |replica| leader_value(replica, |leader| leader.isr_size),
    ),
    (
        Family::gauge(
            "kafka_cluster_partition_underminisr",
            "kafka.cluster:type=Partition,name=UnderMinIsr",
            "1 at the leader of a partition with fewer replicas in sync than min.insync.replicas.",
        ),
        |replica| leader_value(replica, |leader| leader.is_under_min_isr().into()),
    ),
    (
        Family::gauge(
            "kafka_cluster_partition_atminisr",
            "kafka.cluster:type=Partition,name=AtMinIsr",
            "1 at the leader of a partition with exactly min.insync.replicas in sync.",
        ),
        |replica| leader_value(replica, |leader| leader.is_at_min_isr().into()),
    ),
    (
        Family::gauge(
            "kafka_cluster_partition_replicascount",
            "kafka.cluster:type=Partition,name=ReplicasCount",
            "Replicas of a partition, reported by its leader.",
        ),
        |replica| leader_value(replica, |leader| leader.replicas),
    ),
    (
        Family::gauge(
            "kafka_cluster_partition_laststableoffsetlag",
            "kafka.cluster:type=Partition,name=LastStableOffsetLag",
            "Committed records that open transactions hide from read_committed consumers.",
        ),
        |replica| {
            let offsets = replica.hosted.partition.offsets();
            (offsets.high_watermark.0 - offsets.last_stable.0) as f64
        },
    ),
    (
        Family::gauge(
            "kafka_log_log_size",
            "kafka.log:type=Log,name=Size",
            "Bytes of a replica's log.",
        ),
        |replica| replica.hosted.partition.reader().size_bytes() as f64,
    ),
    (
        Family::gauge(
            "kafka_log_log_numlogsegments",
            "kafka.log:type=Log,name=NumLogSegments",
            "Segments of a replica's log.",
        ),
        |replica| replica.hosted.partition.reader().segment_count() as f64,
    ),
    (
        Family::gauge(
            "kafka_log_log_logstartoffset",
            "kafka.log:type=Log,name=LogStartOffset",
            "Log start offset of a replica.",
        ),
        |replica| replica.hosted.partition.reader().log_start().0 as f64,
    ),
    (
        Family::gauge(
            "kafka_log_log_logendoffset",
            "kafka.log:type=Log,name=LogEndOffset",
            "Log end offset of a replica.",
        ),
        |replica| replica.hosted.partition.reader().log_end().0 as f64,
    ),
    (
        Family::gauge(
            "kafka_log_log_retentionsizeinpercent",
            "kafka.log:type=Log,name=RetentionSizeInPercent",
            "Size of a replica's log in percent of retention.bytes; 0 without a limit.",
        ),
        |replica| {
            let limit = replica.hosted.rules().retention_bytes;
            let size = replica.hosted.partition.reader().size_bytes();
            limit.map_or(0.0, |limit| (100 * size / limit.max(1)) as f64)
        },
    ),
];

pub(super) fn collect(replicas: &[Replica], sink: &mut dyn Sink) {
    for (family, value) in &FAMILIES {
        if !sink.family(family) {
            continue;
        }
        for replica in replicas {
            let name = &replica.hosted.partition.name;
            let labels = [
                ("topic", Label::Text(&name.topic)),
                ("partition", Label::Number(name.partition.into())),
            ];
            sink.series(&labels, value(replica));
        }
    }
}
