//! Tracks which log directory holds each replica, so that one failed disk does not take down a whole broker (KIP-858).
//!
//! A broker with a failed disk still sends heartbeats, and would remain the leader of partitions that it cannot serve.
//! So brokers report the directory of each replica with AssignReplicasToDirs, and name their failed directories in
//! heartbeats. The controller then elects other leaders for exactly the affected partitions.
//!
//! Heartbeats also name the *cordoned* directories, which keep their replicas but accept no new ones (KIP-1066).

use std::collections::BTreeSet;

use milena_base::{ApiError, BrokerId, ErrorCode, Plant, TopicIdPartition, Uuid, planted, reached};
use milena_metadata::{MetadataVersion, Partition};
use milena_protocol::assign_replicas_to_dirs_request::DirectoryData as RequestDirectory;
use milena_protocol::assign_replicas_to_dirs_response::{DirectoryData, PartitionData, TopicData};
use milena_protocol::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};

use crate::Controller;
use crate::brokers::{registration_change, removed};
use crate::decision::{Decision, RecordList};
use crate::partition_change::ElectionKind;

impl Controller {
    fn version(&self) -> MetadataVersion {
        self.state.image.metadata_version()
    }

    /// Whether a fenced broker must wait for its next heartbeat, because this one reports a newly failed directory. The
    /// elections that follow the unfencing would still take that directory for online.
    pub(crate) fn delays_unfencing(&self, broker: BrokerId, offline: &[Uuid]) -> bool {
        let fenced = self.state.broker(broker).filter(|it| it.fenced);
        self.version().supports_directory_assignment()
            && fenced.is_some_and(|it| it.directories.iter().any(|d| offline.contains(d)))
    }

    /// Handles failed log directories. Their replicas are removed from the ISR.
    pub(crate) fn directories_offline(
        &self,
        broker: BrokerId,
        epoch: i64,
        offline: &[Uuid],
        records: &mut RecordList,
    ) {
        let Some(registration) = self.state.broker(broker) else {
            return;
        };
        let known = registration.directories.iter().copied();
        let (failed, online): (Vec<Uuid>, Vec<Uuid>) = known.partition(|d| offline.contains(d));
        if failed.is_empty() || !self.version().supports_directory_assignment() {
            return;
        }

        reached("replicas of a failed log directory leave the ISR");
        for directory in failed {
            let partitions = self.state.index.in_directory(directory);
            self.update_leaders(removed(broker), partitions, records);
        }

        let mut change = registration_change(broker, epoch);
        change.log_dirs = online;
        // Version 2 is the first with this field.
        records.push(change, 2);
    }

    pub(crate) fn directories_cordoned(
        &self,
        broker: BrokerId,
        epoch: i64,
        cordoned: &[Uuid],
        records: &mut RecordList,
    ) {
        if !self.version().supports_cordoned_log_dirs() {
            return;
        }

        let known = self.state.broker(broker);
        let known = known.and_then(|b| b.cordoned_directories.as_deref());
        let set = |directories: &[Uuid]| directories.iter().copied().collect::<BTreeSet<_>>();
        if known.is_none_or(|known| set(known) != set(cordoned)) {
            let mut change = registration_change(broker, epoch);
            change.cordoned_log_dirs = Some(cordoned.to_vec());
            // Version 3 is the first with this field.
            records.push(change, 3);
        }
    }

    pub(crate) fn assign_replicas_to_dirs(
        &self,
        request: &AssignReplicasToDirsRequest,
    ) -> Result<Decision, ApiError> {
        if !self.version().supports_directory_assignment() {
            let text = "Directory assignment is not supported yet.";
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, text));
        }
        let broker = BrokerId(request.broker_id);
        self.check_broker_epoch(broker, request.broker_epoch)?;

        let mut records = RecordList::default();
        let mut offline = BTreeSet::new();
        let mut directories = Vec::new();
        for requested in &request.directories {
            let response = self.assign_directory(broker, requested, &mut offline, &mut records);
            directories.push(response);
        }
        self.update_leaders(removed(broker), offline, &mut records);

        let response = AssignReplicasToDirsResponse {
            directories,
            ..AssignReplicasToDirsResponse::default()
        };
        Ok(Decision::records(records).with_response(response))
    }

    /// Assigns replicas to a directory. If it is not online, they also lose their leadership, and are added to
    /// `offline`.
    fn assign_directory(
        &self,
        broker: BrokerId,
        requested: &RequestDirectory,
        offline: &mut BTreeSet<TopicIdPartition>,
        records: &mut RecordList,
    ) -> DirectoryData {
        let registration = self.state.broker(broker);
        let is_online = registration.is_some_and(|b| b.has_online_dir(requested.id));
        let mut topics = Vec::new();
        for topic in &requested.topics {
            let mut partitions = Vec::new();
            for partition in &topic.partitions {
                let key = TopicIdPartition::new(topic.topic_id, partition.partition_index);
                let result = self.assign_replica(broker, key, requested.id, is_online, records);
                // `result` is an error code, so "none" means success.
                if result.is_none() && !is_online {
                    offline.insert(key);
                }
                partitions.push(PartitionData {
                    partition_index: partition.partition_index,
                    error_code: result.code(),
                });
            }
            topics.push(TopicData {
                topic_id: topic.topic_id,
                partitions,
            });
        }
        DirectoryData {
            id: requested.id,
            topics,
        }
    }

    fn assign_replica(
        &self,
        broker: BrokerId,
        key: TopicIdPartition,
        directory: Uuid,
        is_online: bool,
        records: &mut RecordList,
    ) -> ErrorCode {
        if self.state.topic(key.topic_id).is_none() {
            return ErrorCode::UnknownTopicId;
        }
        let Some(partition) = self.state.partition(key) else {
            return ErrorCode::UnknownTopicOrPartition;
        };
        if !partition.replicas.contains(&broker) {
            return ErrorCode::NotLeaderOrFollower;
        }

        // An election judges by the previous directory, so it could choose the replica that this takes offline.
        let is_excluded = !is_online && !partition.has_leader();
        let is_live = |id: BrokerId| self.state.is_active(id) && !(is_excluded && id == broker);
        let change = self.change_among(key, partition, &is_live, |c| {
            c.set_directory(broker, directory)
        });
        if let Some((record, version)) = change {
            let is_only_replica = !partition.has_leader() && partition.replicas.len() == 1;
            let moved = is_only_replica.then(|| partition.merge(&record));
            records.push(record, version);
            if let Some(Ok(moved)) = moved.filter(|_| !planted(Plant::OnlyReplicaWaits)) {
                self.elect_only_replica(key, &moved, records);
            }
        }
        ErrorCode::None
    }

    /// Elects a partition's only replica after its broker has reported a new directory for it.
    ///
    /// A replica on a replaced disk is not elected when its broker is unfenced, because the metadata still names the
    /// old directory. The broker reports a new one only if no failed directory can have the log. Partitions with
    /// several replicas compare their logs instead.
    fn elect_only_replica(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        records: &mut RecordList,
    ) {
        let topic = self.state.topic(key.topic_id);
        let election = self.change(key, partition, |change| {
            if topic.is_some_and(|topic| self.unclean_enabled(&topic.name)) {
                change.election = ElectionKind::Unclean;
            }
        });
        if let Some((record, version)) = election {
            reached("the only replica leads from another log directory");
            records.push(record, version);
        }
    }
}
