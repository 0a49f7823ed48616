//! Copies the committed offsets of groups.
//!
//! The commits have no member id, so the target's coordinator itself rejects them while the group has members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::ErrorCode;
use milena_client::{Client, Connection, Error as ClientError, Node, Pending, Target, groups};
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::offset_fetch_request::OffsetFetchRequestGroup;
use milena_protocol::{
    ApiKey, ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest, Str, TopicPartition,
};
use tokio::time::Instant;

use crate::Error;
use crate::replicator::{Replicator, State};
use crate::session::Shared;

/// Later versions of OffsetFetch and OffsetCommit have topic ids instead of names.
const VERSION_MAX: i16 = 9;
const REQUESTS_IN_FLIGHT_MAX: usize = 50;
/// Unchanged offsets are committed again after this time, so that they do not expire in the target.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Commit {
    offset: i64,
    leader_epoch: i32,
    /// Kafka Streams keeps its stream time here.
    metadata: Option<Str>,
}

type Commits = BTreeMap<TopicPartition, Commit>;

#[derive(Debug)]
pub(crate) struct SourceGroup {
    pub id: Str,
    /// Empty if the broker does not list states, as before Apache Kafka 2.6.
    state: String,
    pub commits: Commits,
}

/// The selected groups of the source with their offsets, and the failures that make the list incomplete. With
/// `requires_stable`, an offset in an open transaction is a failure.
pub(crate) async fn list(
    shared: &Shared<'_>,
    source: &mut Client,
    requires_stable: bool,
) -> (Vec<SourceGroup>, Vec<String>) {
    let (mut groups, mut errors) = (Vec::new(), Vec::new());
    for node in source.nodes().keys().copied().collect::<Vec<i32>>() {
        let listed = list_at(shared, source, node, requires_stable).await;
        for group in listed.unwrap_or_else(|error| {
            vec![Err(format!(
                "cannot list the groups of broker {node}: {error}"
            ))]
        }) {
            match group {
                Ok(group) => groups.push(group),
                Err(error) => errors.push(error),
            }
        }
    }
    (groups, errors)
}

async fn list_at(
    shared: &Shared<'_>,
    source: &mut Client,
    node: i32,
    requires_stable: bool,
) -> Result<Vec<Result<SourceGroup, String>>, ClientError> {
    let connection = source.connection(Target::Node(node)).await?;
    let mut response = connection.call(&ListGroupsRequest::default()).await?;
    ClientError::check(response.error_code, None)?;
    response
        .groups
        .retain(|group| (shared.config.groups)(&group.group_id));
    for group in response
        .groups
        .extract_if(.., |group| group.group_type.eq_ignore_ascii_case("share"))
    {
        shared.warn(format!(
            "The share group {} is not copied: set its offsets after the promotion",
            group.group_id
        ));
    }
    let mut groups = Vec::new();
    for listed in response.groups.chunks(REQUESTS_IN_FLIGHT_MAX) {
        let requests = listed
            .iter()
            .map(|group| request_commits(&connection, &group.group_id, requires_stable));
        for (group, pending) in listed.iter().zip(requests.collect::<Result<Vec<_>, _>>()?) {
            let (id, state) = (group.group_id.detached(), group.group_state.to_string());
            groups.push(match receive_commits(pending).await {
                Ok(commits) => Ok(SourceGroup { id, state, commits }),
                Err(error) => Err(format!(
                    "cannot read the offsets of group {id} in the source: {error}"
                )),
            });
        }
    }
    Ok(groups)
}

fn request_commits(
    connection: &Connection,
    group: &Str,
    requires_stable: bool,
) -> Result<Pending<OffsetFetchRequest>, ClientError> {
    let version = connection.version(ApiKey::OffsetFetch);
    let mut request = OffsetFetchRequest {
        require_stable: requires_stable && version >= Some(7),
        ..OffsetFetchRequest::default()
    };
    if version >= Some(8) {
        request.groups = vec![OffsetFetchRequestGroup {
            group_id: group.clone(),
            member_id: None,
            topics: None,
            ..OffsetFetchRequestGroup::default()
        }];
    } else {
        (request.group_id, request.topics) = (group.clone(), None);
    }
    connection.send_capped(&request, VERSION_MAX)
}

async fn receive_commits(pending: Pending<OffsetFetchRequest>) -> Result<Commits, ClientError> {
    let response = pending.response().await?;
    ClientError::check(response.error_code, None)?;
    let mut commits = Commits::new();
    // The two layouts of the response have different types with the same fields.
    macro_rules! collect {
        ($topics:expr) => {
            for topic in $topics {
                let name = topic.name.detached();
                for partition in &topic.partitions {
                    ClientError::check(partition.error_code, None)?;
                    let commit = Commit {
                        offset: partition.committed_offset,
                        leader_epoch: partition.committed_leader_epoch,
                        metadata: partition.metadata.as_ref().map(Str::detached),
                    };
                    commits.insert((name.clone(), partition.partition_index), commit);
                }
            }
        };
    }
    collect!(&response.topics);
    for group in &response.groups {
        ClientError::check(group.error_code, None)?;
        collect!(&group.topics);
    }
    commits.retain(|_, commit| commit.offset >= 0);
    Ok(commits)
}

/// The groups that have members in the source and read any of these topics.
pub(crate) async fn active_groups(
    source: &mut Client,
    listed: &[SourceGroup],
    topics: &BTreeSet<Str>,
) -> Result<Vec<Str>, Error> {
    let mut active = Vec::new();
    for group in listed
        .iter()
        .filter(|group| !matches!(&group.state[..], "Empty" | "Dead"))
    {
        let has_offsets = group
            .commits
            .keys()
            .any(|(topic, _)| topics.contains(topic));
        let is_active = has_offsets && !group.state.is_empty()
            || match groups::describe(source, &group.id).await {
                Ok(described) => described.members.iter().any(|member| {
                    has_offsets
                        || member
                            .assigned
                            .iter()
                            .any(|(topic, _)| topics.contains(topic))
                }),
                // Groups of Kafka Connect, for example, are no consumer groups and cannot be described as such.
                Err(error)
                    if !has_offsets
                        && (matches!(error, ClientError::Config(_))
                            || error.code() == Some(ErrorCode::GroupIdNotFound)) =>
                {
                    false
                }
                Err(error) => return Err(Error::in_source(error)),
            };
        active.extend(is_active.then(|| group.id.clone()));
    }
    Ok(active)
}

/// The offset to commit in the target, if any.
///
/// It moves back only if the source's group was reset, and only over a commit without a leader epoch. One with an epoch
/// is not the mirror's: it is from a consumer that has already moved to the target.
fn next_offset(in_source: i64, copied: i64, in_target: Option<&Commit>) -> Option<i64> {
    let offset = in_source.min(copied);
    let is_due = in_target.is_none_or(|current| {
        let is_mirrored = current.leader_epoch < 0;
        offset > current.offset
            || is_mirrored && (offset == current.offset || in_source < current.offset)
    });
    is_due.then_some(offset)
}

/// A group's commits in the source, each with the offset up to which that counts as copied.
type Planned = BTreeMap<TopicPartition, (Commit, i64)>;

#[derive(Debug, Default)]
pub(crate) struct OffsetCopier {
    /// What was last copied for each group. A group that has not changed costs no request to the target.
    copied: BTreeMap<Str, Planned>,
    refreshed_at: Option<Instant>,
}

impl OffsetCopier {
    /// Returns the failures.
    pub async fn copy(
        &mut self,
        shared: &Shared<'_>,
        (source, target): (&mut Client, &mut Client),
        is_final: bool,
    ) -> Vec<String> {
        if self
            .refreshed_at
            .is_none_or(|at| at.elapsed() > REFRESH_INTERVAL)
        {
            (self.copied, self.refreshed_at) = (BTreeMap::new(), Some(Instant::now()));
        }
        let (groups, mut errors) = list(shared, source, is_final).await;
        if is_final {
            errors.extend(
                shared
                    .driver
                    .read(|replicator| find_lost_position(replicator, &groups)),
            );
        }
        let copied: BTreeMap<TopicPartition, i64> = shared.driver.read(|replicator| {
            let copying = replicator
                .progress()
                .filter(|partition| partition.state == State::Copying);
            copying
                .filter_map(|partition| {
                    Some((
                        (partition.topic.clone(), partition.partition),
                        partition.copied?,
                    ))
                })
                .collect()
        });
        for SourceGroup { id, commits, .. } in groups {
            let planned = commits.into_iter().filter_map(|(key, commit)| {
                let bound = commit.offset.min(*copied.get(&key)?);
                Some((key, (commit, bound)))
            });
            let planned: Planned = planned.collect();
            if planned.is_empty() || !is_final && self.copied.get(&id) == Some(&planned) {
                continue;
            }
            let attempt =
                async |target: &mut Client, node: &Node| commit(target, node, &id, &planned).await;
            match groups::at_coordinator(target, &id, "commitOffsets", attempt).await {
                Ok(Some(key)) if is_final => errors.push(describe_lead(&id, &key)),
                Ok(ahead) => {
                    ahead.into_iter().for_each(|key| shared.warn(describe_lead(&id, &key)));
                    self.copied.insert(id, planned);
                }
                Err(error) if is_final && error.code() == Some(ErrorCode::UnknownMemberId) => errors.push(format!(
                    "the offsets of group {id} cannot be copied while it has members in the target. Stop them, or \
                     exclude the group with --groups"
                )),
                Err(error) if error.code() == Some(ErrorCode::UnknownMemberId) => {
                    shared.warn(format!("The offsets of group {id} are not copied while it has members in the target"));
                }
                Err(error) => {
                    let error = Error::in_target(error);
                    errors.push(format!("cannot copy the offsets of group {id}: {error}"));
                    if error.is_retriable() {
                        // Every further group would wait for the same timeout.
                        break;
                    }
                }
            }
        }
        errors
    }
}

/// Describes a group that has yet to read records which the target has deleted.
fn find_lost_position(replicator: &Replicator, groups: &[SourceGroup]) -> Option<String> {
    replicator.progress().find_map(|partition| {
        let (start, key) = (partition.deleted_in_target()?.end, (partition.topic.clone(), partition.partition));
        let group = groups.iter().find(|group| group.commits.get(&key).is_some_and(|commit| commit.offset < start))?;
        Some(format!(
            "group {} has not read the records of {}-{} below offset {start}, which only the source still has. Let it \
             read them there, or exclude it with --groups",
            group.id, key.0, key.1
        ))
    })
}

fn describe_lead(group: &str, (topic, index): &TopicPartition) -> String {
    format!(
        "group {group} is further ahead in {topic}-{index} of the target than in the source, so its consumers would \
         skip records when they move. If they have moved already, exclude it with --groups. Otherwise, delete its \
         offsets in the target"
    )
}

/// Returns a partition in which the group keeps an offset of its own that is ahead of the source's, if there is one.
async fn commit(
    target: &mut Client,
    coordinator: &Node,
    group: &Str,
    planned: &Planned,
) -> Result<Option<TopicPartition>, ClientError> {
    let connection = target.connection(Target::Node(coordinator.id)).await?;
    let current = receive_commits(request_commits(&connection, group, false)?).await?;
    let mut topics: BTreeMap<Str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    let (mut has_changes, mut ahead) = (false, None);
    for (key, (commit, copied)) in planned {
        let next = next_offset(commit.offset, *copied, current.get(key));
        if next.is_none()
            && current
                .get(key)
                .is_some_and(|current| current.offset > commit.offset)
        {
            ahead.get_or_insert_with(|| key.clone());
        }
        if let Some(committed_offset) = next {
            has_changes |= current
                .get(key)
                .is_none_or(|current| current.offset != committed_offset);
            topics
                .entry(key.0.clone())
                .or_default()
                .push(OffsetCommitRequestPartition {
                    partition_index: key.1,
                    committed_offset,
                    // The source's epochs mean nothing in the target, and a consumer would wait for them.
                    committed_leader_epoch: -1,
                    committed_metadata: commit.metadata.clone(),
                });
        }
    }
    if topics.is_empty() {
        return Ok(ahead);
    }
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| OffsetCommitRequestTopic {
            name,
            partitions,
            ..OffsetCommitRequestTopic::default()
        });
    let request = OffsetCommitRequest {
        group_id: group.clone(),
        topics: topics.collect(),
        ..OffsetCommitRequest::default()
    };
    let response = connection
        .send_capped(&request, VERSION_MAX)?
        .response()
        .await?;
    let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
    match results.try_for_each(|result| ClientError::check(result.error_code, None)) {
        // The offsets are already there, and the members keep them from expiring.
        Err(error) if !has_changes && error.code() == Some(ErrorCode::UnknownMemberId) => Ok(ahead),
        result => result.map(|()| ahead),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_stays_within_the_copy_and_moves_back_only_after_a_reset() {
        let at = |offset, leader_epoch| Commit {
            offset,
            leader_epoch,
            metadata: None,
        };
        assert_eq!(next_offset(50, 40, None), Some(40));
        assert_eq!(next_offset(50, 90, Some(&at(40, 3))), Some(50));
        assert_eq!(next_offset(10, 90, Some(&at(40, -1))), Some(10));
        assert_eq!(next_offset(10, 90, Some(&at(40, 0))), None);
        // A new leader can report a lower high watermark.
        assert_eq!(next_offset(50, 30, Some(&at(40, -1))), None);
    }
}
