//! Requests that describe streams groups.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::BrokerId;
use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_client::batches::{Batched, Parsed, Recipient, Route, call_each};
use milena_client::consumer::TopicPartition;
use milena_client::groups::{
    ByGroup, CommittedOffsets, committed_offsets_of_each, coordinator_of, keys, missing,
};
use milena_client::{Client, Connection, Error};
use milena_protocol::streams_group_describe_response::{DescribedGroup, Subtopology};
use milena_protocol::{Str, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

use crate::shared::reset_offsets::lookups::{Lookups, topics_of, with_leader};

/// A streams group as its coordinator describes it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Group {
    /// Host, port and id of the broker.
    pub coordinator: (String, u16, BrokerId),
    pub described: DescribedGroup,
}

/// A group's position in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The committed offset and its leader epoch (−1: none).
    pub committed: Option<(i64, i32)>,
    /// The log start and end offsets, or `None` if the partition has no leader or does not exist.
    pub log: Option<(i64, i64)>,
}

impl Group {
    pub fn subtopologies(&self) -> impl Iterator<Item = &Subtopology> {
        let topology = self.described.topology.iter();
        topology.flat_map(|topology| topology.subtopologies.iter().flatten())
    }

    /// Whether a topic is an input topic: read by the application, but not internal.
    pub fn is_input(&self, topic: &Str) -> bool {
        self.subtopologies()
            .any(|sub| sub.source_topics.contains(topic))
    }

    /// The group's internal topics.
    pub fn internal_topics(&self) -> BTreeSet<Str> {
        let internal = self.subtopologies().flat_map(|sub| {
            let repartition = sub.repartition_source_topics.iter();
            repartition.chain(&sub.state_changelog_topics)
        });
        let names = internal.map(|topic| topic.name.clone());
        names.filter(|name| !self.is_input(name)).collect()
    }

    /// The partitions that the members' active tasks read.
    fn active_partitions(&self) -> BTreeSet<TopicPartition> {
        let mut partitions = BTreeSet::new();
        let members = self.described.members.iter();
        for task in members.flat_map(|member| &member.assignment.active_tasks) {
            let mut subs = self.subtopologies();
            let Some(sub) = subs.find(|sub| sub.subtopology_id == task.subtopology_id) else {
                continue;
            };
            let internal = sub.repartition_source_topics.iter();
            for topic in sub
                .source_topics
                .iter()
                .chain(internal.map(|internal| &internal.name))
            {
                partitions.extend(task.partitions.iter().map(|p| (topic.detached(), *p)));
            }
        }
        partitions
    }
}

/// Describes groups. A group that does not exist has an error.
pub async fn describe_each(
    client: &mut Client,
    ids: &[impl AsRef<str>],
    with_nodes: bool,
) -> ByGroup<Group> {
    call_each(client, &Describe { with_nodes }, keys(ids)).await
}

struct Describe {
    with_nodes: bool,
}

impl Batched for Describe {
    type Key = Str;
    type Output = Group;
    type Request = StreamsGroupDescribeRequest;
    const CALL: &'static str = "describeStreamsGroups";

    fn route(&self, id: &Str) -> Route {
        Route::Group(id.clone())
    }

    fn request(&self, ids: &[Str], _: &Connection) -> StreamsGroupDescribeRequest {
        StreamsGroupDescribeRequest {
            group_ids: ids.to_vec(),
            include_topology_description: self.with_nodes,
            ..Default::default()
        }
    }

    fn parse(
        &self,
        _: &[Str],
        response: StreamsGroupDescribeResponse,
        from: &Recipient,
    ) -> Parsed<Str, Group> {
        let group = |described: DescribedGroup| {
            Error::check(described.error_code, described.error_message.as_deref())?;
            let coordinator = coordinator_of(from);
            Ok(Group {
                coordinator,
                described,
            })
        };
        let groups = response.groups.into_iter();
        Ok(groups.map(|it| (it.group_id.clone(), group(it))).collect())
    }

    fn omitted(&self, id: &Str) -> Error {
        missing(id)
    }
}

/// The committed offsets of groups, and the logs that they read.
#[derive(Default)]
pub struct Positions {
    committed: ByGroup<CommittedOffsets>,
    lookups: Lookups,
}

impl Positions {
    pub async fn load(client: &mut Client, groups: &[&Group]) -> Positions {
        let ids = Vec::from_iter(groups.iter().map(|it| it.described.group_id.as_str()));
        let committed = committed_offsets_of_each(client, &ids).await;
        let active = groups.iter().flat_map(|group| group.active_partitions());
        let mut partitions = BTreeSet::from_iter(active);
        partitions.extend(
            committed
                .values()
                .flatten()
                .flat_map(BTreeMap::keys)
                .cloned(),
        );

        let mut lookups = Lookups::default();
        lookups.load(client, &partitions, &[EARLIEST, LATEST]).await;
        Positions { committed, lookups }
    }

    /// A loaded group's position in the partitions that its members currently read, or for which it has committed
    /// offsets.
    pub async fn progress(
        &mut self,
        client: &mut Client,
        group: &Group,
    ) -> Result<BTreeMap<TopicPartition, Progress>, Error> {
        let committed = self.committed[&group.described.group_id].clone()?;
        let mut partitions = group.active_partitions();
        partitions.extend(committed.keys().cloned());
        self.lookups
            .describe(client, &topics_of(&partitions))
            .await?;

        // A running group can still have the tasks of a deleted topic.
        let online = with_leader(client, &partitions);
        let starts = self.lookups.offsets(client, &online, EARLIEST).await?;
        let end_offsets = self.lookups.offsets(client, &online, LATEST).await?;
        let progress_of = |tp: TopicPartition| {
            let progress = Progress {
                committed: committed.get(&tp).copied(),
                log: starts.get(&tp).copied().zip(end_offsets.get(&tp).copied()),
            };
            (tp, progress)
        };
        Ok(partitions.into_iter().map(progress_of).collect())
    }
}
