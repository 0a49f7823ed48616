//! Milena's fields of DescribeCluster about sick brokers: the probes of peers, and the list of demotions.

use milena_base::BrokerId;
use milena_metadata::Image;
use milena_protocol::describe_cluster_response::{DemotedBroker, MovedLeader};
use milena_protocol::{DescribeClusterRequest, DescribeClusterResponse, Str};

use crate::view::View;

pub(super) fn probe_response(
    view: &View,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let (disk_stalled_ms, is_alert) = view.own_health();
    let mut response = DescribeClusterResponse {
        disk_stalled_ms,
        is_alert,
        ..DescribeClusterResponse::default()
    };
    let (image, peer) = (view.image(), BrokerId(request.probing_broker_id));
    let may_be_replaced = || {
        image.cluster.broker(peer).is_some_and(|it| it.fenced)
            || view.stored_demotions().brokers().any(|id| id == peer)
    };
    if image.provenance.offset.0 > request.metadata_offset && may_be_replaced() {
        response.metadata_offset = image.provenance.offset.0;
        response.moved_leaders = other_leaders(&image, peer);
    }
    response
}

/// The leaders of the partitions that a broker hosts and does not lead.
fn other_leaders(image: &Image, broker: BrokerId) -> Vec<MovedLeader> {
    let mut leaders = Vec::new();
    for topic in image.topics.iter() {
        for (index, partition) in &topic.partitions {
            if partition.leader != broker && partition.replicas.contains(&broker) {
                leaders.push(MovedLeader {
                    topic_id: topic.id,
                    partition_index: *index,
                    leader_id: partition.leader.0,
                    leader_epoch: partition.leader_epoch,
                });
            }
        }
    }
    leaders
}

pub(super) fn demotions(view: &View) -> Option<Vec<DemotedBroker>> {
    let demotions = view.demotions()?;
    let manual = demotions.manual.iter().map(|id| DemotedBroker {
        broker_id: id.0,
        cause: Str::from_static("manual"),
        evidence: Str::from_static("it is listed in demoted.brokers"),
        is_enforced: true,
    });
    let automatic = demotions.automatic.iter().map(|it| DemotedBroker {
        broker_id: it.broker.0,
        cause: Str::from_static(it.cause.name()),
        evidence: Str::from(it.evidence()),
        is_enforced: it.is_enforced,
    });
    Some(automatic.chain(manual).collect())
}
