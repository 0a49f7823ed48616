//! The requests that list groups, and read and commit their offsets. `offsets.rs` decides what is committed.
//!
//! A group that is overlooked has no offsets after a move. Brokers silently omit the groups that the caller may not
//! describe, and some omit those without members. So a [`Listing`] also has the reasons why it may be incomplete, and
//! known groups are requested by name.
//!
//! The commits have no member id, so the target's coordinator rejects them while the group has members. The mirror
//! therefore cannot move the offsets of a group whose members already run in the target.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_client::offsets::{self, NAMED_VERSION_MAX};
use milena_client::{Client, Connection, Error as ClientError, Node, Pending, Target, groups};
use milena_protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use milena_protocol::list_groups_response::ListedGroup;
use milena_protocol::{
    DescribeShareGroupOffsetsRequest, ListGroupsRequest, OffsetFetchRequest, Str, TopicPartition,
};
use tokio::time::Instant;

use crate::Error;
use crate::replicator::Side;
use crate::settings::Selection;

const REQUESTS_IN_FLIGHT_MAX: usize = 50;
/// No ACL names this group, so only one for all groups lets the mirror read its offsets.
const PROBED_GROUP: &str = "__milena_mirror_probe";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Commit {
    pub offset: i64,
    /// Kafka Streams keeps its stream time here.
    pub metadata: Option<Str>,
}

pub(crate) type Commits = BTreeMap<TopicPartition, Commit>;

#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub id: Str,
    /// Empty if the broker does not list states, as before Apache Kafka 2.6, or does not list the group.
    state: String,
    pub commits: Commits,
}

impl Group {
    /// Whether the listing shows that it has members.
    pub fn has_members(&self) -> bool {
        !matches!(&self.state[..], "" | "Empty" | "Dead")
    }
}

/// The selected groups of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub groups: Vec<Group>,
    /// The selected share groups, whose state is not copied.
    pub share_groups: Vec<Str>,
    /// Whether all groups are selected, but ACLs may hide some of them.
    pub may_lack_groups: bool,
    /// The names of all groups, including those that are not selected.
    pub names: Vec<Str>,
    /// The failures that make the list incomplete.
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
    has_failed_broker: bool,
}

/// Lists the groups of all brokers. With `requires_stable`, an offset in an open transaction is a failure.
pub(crate) async fn list(
    side: Side,
    client: &mut Client,
    selection: &Selection,
    requires_stable: bool,
) -> Listing {
    let mut listing = Listing::default();
    if let Err(error) = client.metadata("listBrokers", Some(&[])).await {
        listing.errors.push(format!(
            "cannot list the groups: {}",
            Error::request(side, error)
        ));
        listing.has_failed_broker = true;
        return listing;
    }

    // A broker that does not respond delays the others only by this time.
    let timeout = client.config().api_timeout / 2;
    let nodes = client.node_ids();
    for (node, connection) in client.connections(&nodes, Instant::now() + timeout).await {
        let listed = async {
            let connection = connection?;
            let pending = connection.send(&ListGroupsRequest::default())?;
            let response = pending.with_timeout(timeout).response().await?;
            ClientError::check(response.error_code, None)?;
            listing
                .add(&connection, response.groups, selection, requires_stable)
                .await
        };
        if let Err(error) = listed.await {
            listing.errors.push(format!(
                "cannot list the groups of broker {node} in the {side}: {error}"
            ));
            listing.has_failed_broker = true;
        }
    }
    listing
}

/// Like [`list`]. Some brokers list only the groups that have members, so it also requests the groups in `known` and
/// those that the selection names.
pub(crate) async fn list_source(
    source: &mut Client,
    selection: &Selection,
    known: &BTreeSet<Str>,
    requires_stable: bool,
) -> Listing {
    if selection.has_no_groups() {
        return Listing::default();
    }
    let mut listing = list(Side::Source, source, selection, requires_stable).await;
    let mut unlisted: BTreeSet<Str> = selection.named_groups().map(Str::copy).collect();
    unlisted.extend(known.iter().cloned());
    for name in &listing.names {
        unlisted.remove(name);
    }

    for id in unlisted.into_iter().filter(|id| selection.has_group(id)) {
        // The group may be one of a broker that has failed, and would cost another timeout.
        if listing.has_failed_broker {
            break;
        }
        match read(source, &id, requires_stable).await {
            Ok(commits) if commits.is_empty() => {}
            Ok(commits) => listing.groups.push(Group {
                id,
                state: String::new(),
                commits,
            }),
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
            Err(error) => {
                listing.errors.push(describe_unreadable(&id, &error));
                listing.has_failed_broker = Error::in_source(error).is_retriable();
            }
        }
    }
    listing
}

fn describe_unreadable(group: &str, error: &ClientError) -> String {
    let is_denied = error.code() == Some(ErrorCode::GroupAuthorizationFailed);
    let hint = if is_denied {
        " The mirror needs DESCRIBE on it, unless --groups leaves it out"
    } else {
        ""
    };
    format!("cannot read the offsets of group {group}: {error}{hint}")
}

impl Listing {
    async fn add(
        &mut self,
        connection: &Connection,
        mut listed: Vec<ListedGroup>,
        selection: &Selection,
        requires_stable: bool,
    ) -> Result<(), ClientError> {
        self.names
            .extend(listed.iter().map(|group| group.group_id.detached()));
        listed.retain(|group| selection.has_group(&group.group_id));
        for group in listed.extract_if(.., |group| group.group_type.eq_ignore_ascii_case("share")) {
            let id = group.group_id.detached();
            self.warnings.push(format!(
                "The share group {id} is not copied: set its offsets after the promotion"
            ));
            self.share_groups.push(id);
        }

        for listed in listed.chunks(REQUESTS_IN_FLIGHT_MAX) {
            let requests = listed.iter().map(|group| {
                offsets::request_committed(connection, &group.group_id, None, requires_stable)
            });
            for (group, pending) in listed.iter().zip(requests.collect::<Result<Vec<_>, _>>()?) {
                let id = group.group_id.detached();
                let state = group.group_state.to_string();
                match receive_commits(pending).await {
                    Ok(commits) => self.groups.push(Group { id, state, commits }),
                    Err(error) => self.errors.push(describe_unreadable(&id, &error)),
                }
            }
        }
        Ok(())
    }

    /// Adds an error if the source's list is probably empty by mistake, and a warning if it may be incomplete. A broker
    /// silently omits the groups that the caller may not describe.
    pub async fn check_completeness(&mut self, source: &mut Client, selection: &Selection) {
        if selection.has_no_groups() || !self.errors.is_empty() {
            return;
        }
        let found: BTreeSet<&str> = self.groups.iter().map(|group| &group.id[..]).collect();
        let is_restricted =
            (found.is_empty() || selection.has_all_groups()) && is_restricted(source).await;
        if is_restricted && found.is_empty() {
            self.errors.push(
                "no group's offsets are copied: the mirror lacks DESCRIBE on the source's groups. Add that ACL, or \
                 pass --groups '' to copy none"
                    .into(),
            );
        } else if selection.has_all_groups() {
            let warning = "The mirror may describe only some of the source's groups, and cannot see the others";
            self.warnings.extend(is_restricted.then(|| warning.into()));
            self.may_lack_groups = is_restricted;
        } else if found.is_empty() {
            self.errors.push("--groups matches no group of the source. Correct it, or pass --groups '' to copy none".into());
        } else {
            let missing = selection
                .named_groups()
                .filter(|name| !found.contains(name));
            self.warnings
                .extend(missing.map(|name| format!("The source has no group {name}")));
        }
    }
}

/// Whether ACLs may hide some groups from the mirror. Any broker can show that, because it authorizes the request
/// before it checks whether it is the coordinator.
async fn is_restricted(source: &mut Client) -> bool {
    let probe = async |source: &mut Client| {
        let connection = source.connection(Target::Any).await?;
        let result = receive_commits(offsets::request_committed(
            &connection,
            &PROBED_GROUP.into(),
            None,
            false,
        )?)
        .await;
        match result {
            Err(error) if error.code().is_none() => Err(error),
            result => Ok(result
                .is_err_and(|error| error.code() == Some(ErrorCode::GroupAuthorizationFailed))),
        }
    };
    source.retry("listOffsets", probe).await.unwrap_or(true)
}

/// Reads a group's offsets from its coordinator.
pub(crate) async fn read(
    client: &mut Client,
    group: &Str,
    requires_stable: bool,
) -> Result<Commits, ClientError> {
    let attempt = async |client: &mut Client, node: &Node| {
        let connection = client.connection(Target::Node(node.id)).await?;
        receive_commits(offsets::request_committed(
            &connection,
            group,
            None,
            requires_stable,
        )?)
        .await
    };
    groups::at_coordinator(client, group, "listConsumerGroupOffsets", attempt).await
}

/// Commits offsets in the target. Those of a topic that was deleted in the meantime are ignored.
pub(crate) async fn commit(
    target: &mut Client,
    group: &Str,
    commits: &Commits,
) -> Result<(), ClientError> {
    // The source's epochs mean nothing in the target, and a consumer would wait for them.
    let partitions = commits.iter();
    let partitions = partitions.map(|(key, it)| (key, it.offset, -1, it.metadata.clone()));
    let request = offsets::commit_request(group, partitions);
    if request.topics.is_empty() {
        return Ok(());
    }
    let attempt = async |target: &mut Client, node: &Node| {
        let connection = target.connection(Target::Node(node.id)).await?;
        let pending = connection.send_capped(&request, NAMED_VERSION_MAX)?;
        let response = pending.response().await?;
        let codes = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|it| it.error_code);
        let mut codes = codes.filter(|code| *code != ErrorCode::UnknownTopicOrPartition.code());
        codes.try_for_each(|code| ClientError::check(code, None))
    };
    groups::at_coordinator(target, group, "commitOffsets", attempt).await
}

async fn receive_commits(pending: Pending<OffsetFetchRequest>) -> Result<Commits, ClientError> {
    let mut commits = Commits::new();
    for (key, committed) in offsets::receive_committed(pending).await? {
        let offset = committed.offset;
        let metadata = committed.metadata;
        commits.insert(key, Commit { offset, metadata });
    }
    Ok(commits)
}

/// Whether a share group of the source has state in any of these topics.
pub(crate) async fn has_share_state(
    source: &mut Client,
    group: &Str,
    topics: &[Str],
) -> Result<bool, ClientError> {
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup {
            group_id: group.clone(),
            topics: None,
        }],
    };
    let attempt = async |source: &mut Client, node: &Node| {
        let connection = source.connection(Target::Node(node.id)).await?;
        let mut has_state = false;
        for group in connection.call(&request).await?.groups {
            ClientError::check(group.error_code, group.error_message.as_deref())?;
            has_state |= group
                .topics
                .iter()
                .any(|it| topics.contains(&it.topic_name));
        }
        Ok(has_state)
    };
    groups::at_coordinator(source, group, "listShareGroupOffsets", attempt).await
}

/// The groups that have members in the source and read any of these topics.
pub(crate) async fn active_groups(
    source: &mut Client,
    listed: &[Group],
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
                    if !has_offsets && matches!(error, ClientError::Config(_))
                        || error.code() == Some(ErrorCode::GroupIdNotFound) =>
                {
                    false
                }
                Err(error) => return Err(Error::in_source(error)),
            };
        active.extend(is_active.then(|| group.id.clone()));
    }
    Ok(active)
}
