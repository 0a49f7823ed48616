//! Endpoint information for interactive queries: each member's endpoint and the source partitions of its tasks.

use milena_protocol::Str;
use milena_protocol::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, TopicPartition,
};

use crate::record::{Task, to_lists};
use crate::streams::configure::ConfiguredTopology;
use crate::streams::group::StreamsGroup;
use crate::streams::member::StreamsMember;
use crate::streams::soft_state::StreamsGroups;

impl StreamsGroups {
    /// `changed` is the new state of a member, which may replace another member.
    pub(crate) fn endpoints(
        &self,
        group: &StreamsGroup,
        changed: &StreamsMember,
        replaced: Option<&Str>,
        configured: &ConfiguredTopology,
    ) -> Vec<EndpointToPartitions> {
        let others = group.members();
        let others = others.filter(|it| it.id != changed.id && Some(&it.id) != replaced);
        let members = others.chain(std::iter::once(changed));
        let with_endpoint = members.filter_map(|member| {
            let endpoint = member.user_endpoint.as_ref()?;
            let assigned = &member.assigned;
            let copies = assigned.standby.union(&assigned.warmup);
            Some(EndpointToPartitions {
                user_endpoint: Endpoint {
                    host: endpoint.host.clone(),
                    port: endpoint.port,
                },
                active_partitions: self.partitions(assigned.active.keys(), configured),
                standby_partitions: self.partitions(copies, configured),
            })
        });
        with_endpoint.collect()
    }

    /// A topic with fewer partitions than its subtopology has tasks is omitted from the remaining tasks.
    fn partitions<'a>(
        &self,
        tasks: impl Iterator<Item = &'a Task>,
        configured: &ConfiguredTopology,
    ) -> Vec<TopicPartition> {
        let mut all = Vec::new();
        for (id, partitions) in to_lists(tasks, |id, partitions| (id, partitions)) {
            let subtopology = configured.subtopologies.get(&id);
            for topic in subtopology.into_iter().flat_map(|it| &it.sources) {
                let count = self.topics.partitions(topic).unwrap_or(0);
                let mut partitions = partitions.clone();
                partitions.retain(|partition| *partition < count);
                if !partitions.is_empty() {
                    let topic = topic.clone();
                    all.push(TopicPartition { topic, partitions });
                }
            }
        }
        all
    }
}
