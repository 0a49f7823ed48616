//! Requests that describe streams groups.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::BrokerId;
use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_cli::offsets;
use milena_client::consumer::TopicPartition;
use milena_client::groups::{self as collect, at_coordinator, missing};
use milena_client::{Client, Error, Node, Target};
use milena_protocol::streams_group_describe_response::{DescribedGroup, Subtopology};
use milena_protocol::{Str, StreamsGroupDescribeRequest};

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

/// Describes a group. Fails if it does not exist.
pub async fn describe(client: &mut Client, id: &str, with_nodes: bool) -> Result<Group, Error> {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![Str::copy(id)],
        include_topology_description: with_nodes,
        ..Default::default()
    };
    let call = async |client: &mut Client, node: &Node| {
        let connection = client.connection(Target::Node(node.id)).await?;
        let response = connection.call(&request).await?;
        let described = response.groups.into_iter().next();
        let described = described.ok_or_else(|| missing(id))?;
        Error::check(described.error_code, described.error_message.as_deref())?;
        let coordinator = collect::coordinator(node);
        Ok(Group {
            coordinator,
            described,
        })
    };
    at_coordinator(client, id, "describeStreamsGroups", call).await
}

/// The group's position in the partitions that its members currently read, or for which it has committed offsets.
pub async fn progress(
    client: &mut Client,
    group: &Group,
) -> Result<BTreeMap<TopicPartition, Progress>, Error> {
    let committed = collect::committed_offsets(client, &group.described.group_id).await?;
    let mut partitions = group.active_partitions();
    partitions.extend(committed.keys().cloned());
    let topics = BTreeSet::from_iter(partitions.iter().map(|(topic, _)| topic.clone()));
    client
        .metadata("describeTopics", Some(&Vec::from_iter(topics)))
        .await?;
    // A running group can still have the tasks of a deleted topic.
    let is_online = |(topic, index): &TopicPartition| {
        let leader = client.topic(topic).and_then(|it| it.partitions.get(index));
        leader.is_some_and(|leader| leader.exists())
    };
    let mut online = partitions.clone();
    online.retain(is_online);

    let at_time = |time: i64| online.iter().map(|tp| (tp.clone(), time)).collect();
    let starts = offsets::look_up(client, &at_time(EARLIEST)).await?;
    let end_offsets = offsets::look_up(client, &at_time(LATEST)).await?;
    let progress_of = |tp: TopicPartition| {
        let start = starts.get(&tp).cloned().transpose()?;
        let end = end_offsets.get(&tp).cloned().transpose()?;
        let progress = Progress {
            committed: committed.get(&tp).copied(),
            log: start.zip(end),
        };
        Ok::<_, Error>((tp, progress))
    };
    partitions.iter().cloned().map(progress_of).collect()
}
