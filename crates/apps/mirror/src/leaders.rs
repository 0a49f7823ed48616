//! Detects that the source's end offsets came from a leader that has been replaced.
//!
//! A broker that is cut off from its controller still names itself as the leader, and reports its old end offsets. The
//! mirror would then take an incomplete copy for a complete one. Only the other brokers have the newer leader epoch, so
//! this module requests the metadata from every broker.

use milena_base::BrokerId;
use milena_client::{Client, Error as ClientError, metadata_request};
use milena_protocol::{MetadataResponse, Str, TopicPartition};
use tokio::time::Instant;

/// What it means if a broker does not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unreachable {
    IsFailure,
    IsSkipped,
}

/// A partition of these topics for which a broker has a later leader epoch than the client, and that broker.
pub(crate) async fn find_deposed(
    source: &mut Client,
    names: &[Str],
    unreachable: Unreachable,
) -> Result<Option<(TopicPartition, BrokerId)>, ClientError> {
    let request = metadata_request(Some(names));
    let nodes = source.node_ids();
    let limit = match unreachable {
        Unreachable::IsFailure => source.config().api_timeout,
        Unreachable::IsSkipped => source.config().api_timeout / 4,
    };
    let sent = source.send_to_each(&nodes, &request, limit).await;
    let deadline = Instant::now() + limit;
    for (node, pending) in sent {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let response = match async { pending?.with_timeout(remaining).response().await }.await {
            Ok(response) => response,
            Err(_) if unreachable == Unreachable::IsSkipped => continue,
            Err(error) => return Err(error),
        };
        let known_epoch = |name: &str, index| Some(source.leader(name, index).ok()?.epoch);
        if let Some(key) = find_later_epoch(&response, known_epoch) {
            return Ok(Some((key, node)));
        }
    }
    Ok(None)
}

fn find_later_epoch(
    response: &MetadataResponse,
    known_epoch: impl Fn(&str, i32) -> Option<i32>,
) -> Option<TopicPartition> {
    response.topics.iter().find_map(|topic| {
        let name = topic.name.as_ref()?;
        let later = topic.partitions.iter().find(|partition| {
            known_epoch(name, partition.partition_index)
                .is_some_and(|known| (0..partition.leader_epoch).contains(&known))
        })?;
        Some((name.detached(), later.partition_index))
    })
}

#[cfg(test)]
mod tests {
    use milena_protocol::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

    use super::*;

    #[test]
    fn only_a_later_epoch_shows_that_a_leader_is_deposed() {
        let partition = |(partition_index, leader_epoch)| MetadataResponsePartition {
            partition_index,
            leader_epoch,
            ..MetadataResponsePartition::default()
        };
        let response = MetadataResponse {
            topics: vec![MetadataResponseTopic {
                name: Some("t".into()),
                partitions: [(0, 3), (1, 5)].map(partition).into(),
                ..MetadataResponseTopic::default()
            }],
            ..MetadataResponse::default()
        };
        let find = |known| find_later_epoch(&response, |_, _| Some(known));
        assert_eq!(find(4), Some(("t".into(), 1)));
        assert_eq!([5, 6, -1].map(find), [None, None, None]);
    }
}
