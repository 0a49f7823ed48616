//! Commands for replica placement and leadership.

use milena_protocol::*;

use super::{Args, Script, error, ids, response_of, topic_partition};

impl Script {
    pub(super) fn assign_dir(&mut self, args: &Args) -> String {
        use assign_replicas_to_dirs_request::*;
        let broker_id = args.number("broker").unwrap() as i32;
        let mut topics = Vec::new();
        for word in &args.positional {
            let (topic, partition_index) = topic_partition(word);
            topics.push(TopicData {
                topic_id: self.topic_id(topic),
                partitions: vec![PartitionData { partition_index }],
            });
        }
        let request = AssignReplicasToDirsRequest {
            broker_id,
            broker_epoch: self.epoch(args, broker_id),
            directories: vec![DirectoryData {
                id: self.id(args.keyed["dir"]),
                topics,
            }],
        };
        let decision = self.harness.send(request, 0);
        let response: AssignReplicasToDirsResponse = response_of(decision.clone());
        let mut lines = vec![error(response.error_code, None)];
        for topic in response.directories.iter().flat_map(|d| &d.topics) {
            for partition in &topic.partitions {
                let outcome = error(partition.error_code, None);
                lines.push(format!(
                    "{}-{} {outcome}",
                    topic.topic_id, partition.partition_index
                ));
            }
        }
        self.decision_text(&lines, &decision)
    }

    pub(super) fn elect_leaders(&mut self, args: &Args) -> String {
        use elect_leaders_request::TopicPartitions;
        let requested = args.positional.iter().filter(|w| w.contains('-'));
        let topics = requested.map(|word| {
            let (topic, partition) = topic_partition(word);
            TopicPartitions {
                topic: Str::copy(topic),
                partitions: vec![partition],
            }
        });
        let request = ElectLeadersRequest {
            election_type: match args.positional[0] {
                "preferred" => 0,
                "unclean" => 1,
                other => other.parse().unwrap(),
            },
            topic_partitions: (!args.has("all")).then(|| topics.collect()),
            timeout_ms: 0,
        };
        let decision = self.harness.send(request, 2);
        let response: ElectLeadersResponse = response_of(decision.clone());
        let mut lines = vec![error(response.error_code, None)];
        for topic in &response.replica_election_results {
            for p in &topic.partition_result {
                let outcome = error(p.error_code, p.error_message.as_ref());
                lines.push(format!("{}-{} {outcome}", topic.topic, p.partition_id));
            }
        }
        self.decision_text(&lines, &decision)
    }

    /// `alpha-0 to=2,3` or `alpha-0 cancel`.
    pub(super) fn reassign(&mut self, args: &Args) -> String {
        use alter_partition_reassignments_request::*;
        let (topic, partition_index) = topic_partition(args.positional[0]);
        let target = |key| ReassignablePartition {
            partition_index,
            replicas: args.keyed.get(key).map(|list| ids(list, ',')),
        };
        let mut partitions = vec![target("to")];
        partitions.extend(args.keyed.contains_key("and").then(|| target("and")));
        let request = AlterPartitionReassignmentsRequest {
            allow_replication_factor_change: !args.has("same-factor"),
            topics: vec![ReassignableTopic {
                name: Str::copy(topic),
                partitions,
            }],
            ..AlterPartitionReassignmentsRequest::default()
        };
        let decision = self.harness.send(request, 1);
        let response: AlterPartitionReassignmentsResponse = response_of(decision.clone());
        let p = response.responses[0].partitions.last().unwrap();
        self.decision_text(&[error(p.error_code, p.error_message.as_ref())], &decision)
    }

    pub(super) fn reassignments(&mut self, args: &Args) -> String {
        use list_partition_reassignments_request::ListPartitionReassignmentsTopics as Topic;
        let named = args.positional.iter().map(|word| {
            let (topic, partition) = topic_partition(word);
            Topic {
                name: Str::copy(topic),
                partition_indexes: vec![partition],
            }
        });
        let request = ListPartitionReassignmentsRequest {
            topics: (!args.positional.is_empty()).then(|| named.collect()),
            ..Default::default()
        };
        let decision = self.harness.send(request, 0);
        let response: ListPartitionReassignmentsResponse = response_of(decision.clone());
        let mut lines = Vec::new();
        for topic in &response.topics {
            for p in &topic.partitions {
                lines.push(format!(
                    "{}-{} replicas={:?} adding={:?} removing={:?}",
                    topic.name,
                    p.partition_index,
                    p.replicas,
                    p.adding_replicas,
                    p.removing_replicas
                ));
            }
        }
        self.decision_text(&lines, &decision)
    }
}
