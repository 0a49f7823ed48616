//! Handles AlterReplicaLogDirs. A replica that does not exist yet is later created in the requested directory.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{ErrorCode, Now, TopicIdPartition, TopicPartition, Uuid};
use milena_log::names::{DirectoryKind, directory_as};
use milena_log::{Log, OpenHints};
use milena_protocol::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use milena_protocol::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, Str};
use milena_replica::CopyError;
use tracing::{info, warn};

use super::Moves;
use crate::dir_index::DirIndex;
use crate::events::caller::Caller;
use crate::events::reply::Outbox;
use crate::partitions::dir_calls::DirCaller;
use crate::partitions::hosted::Hosted;

/// The longest name that a directory may have.
const DIR_NAME_BYTES_MAX: usize = 255;

/// Builds a response with an error code for each replica.
pub(crate) fn response_per_replica(
    request: AlterReplicaLogDirsRequest,
    mut code: impl FnMut(&TopicPartition, &str) -> ErrorCode,
) -> AlterReplicaLogDirsResponse {
    // If a partition is listed twice, the last directory applies and the response lists it once.
    let mut paths: BTreeMap<(Str, i32), Str> = BTreeMap::new();
    for dir in request.dirs {
        for topic in dir.topics {
            let partitions = topic.partitions.into_iter();
            paths.extend(partitions.map(|index| ((topic.name.clone(), index), dir.path.clone())));
        }
    }

    let mut results: BTreeMap<Str, Vec<AlterReplicaLogDirPartitionResult>> = BTreeMap::new();
    for ((topic, partition_index), path) in paths {
        let name = TopicPartition::new(topic.as_str(), partition_index);
        let error_code = code(&name, &path).code();
        let partitions = results.entry(topic).or_default();
        partitions.push(AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code,
        });
    }

    let results = results.into_iter();
    AlterReplicaLogDirsResponse {
        results: results
            .map(|(topic_name, partitions)| AlterReplicaLogDirTopicResult {
                topic_name,
                partitions,
            })
            .collect(),
        ..AlterReplicaLogDirsResponse::default()
    }
}

impl Moves {
    pub(super) fn on_request(
        &mut self,
        caller: &Caller,
        request: AlterReplicaLogDirsRequest,
        now: Now,
        out: &mut Outbox,
    ) {
        let response = response_per_replica(request, |name, path| {
            let moved = self.move_replica(name, path, now, out);
            moved.err().unwrap_or(ErrorCode::None)
        });
        out.reply(caller.to, &response);
    }

    /// Checks one replica's request, and starts or cancels its move.
    fn move_replica(
        &mut self,
        name: &TopicPartition,
        path: &str,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let partitions = self.partitions.clone();
        let future_name = directory_as(name, DirectoryKind::Future, Uuid::ZERO);
        if future_name.len() > DIR_NAME_BYTES_MAX {
            return Err(ErrorCode::InvalidTopicException);
        }

        let target_dir = partitions
            .dirs
            .index_of_path(path)
            .ok_or(ErrorCode::LogDirNotFound)?;
        if partitions.dirs.get(target_dir).is_offline() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if partitions.dirs.get(target_dir).is_cordoned() {
            return Err(ErrorCode::InvalidReplicaAssignment);
        }

        // For a replica that is not here, only the preference is stored. As in Kafka, the response is still an error.
        let topic = partitions.view.topic_id(&name.topic);
        let id = topic.map(|topic| TopicIdPartition::new(topic, name.partition));
        let Some((id, dir)) = id.and_then(|id| Some((id, partitions.dir_index(id)?))) else {
            partitions
                .dirs
                .set_preferred_dir(name.clone(), topic, target_dir);
            return Err(match id.map(|id| partitions.view.not_hosted_error(id)) {
                Some(ErrorCode::NotLeaderOrFollower) => ErrorCode::ReplicaNotAvailable,
                _ => ErrorCode::UnknownTopicOrPartition,
            });
        };
        if partitions.dirs.get(dir).is_offline() {
            return Err(ErrorCode::KafkaStorageError);
        }

        // A postponed copy resumes by itself, so the replica stays until then. A second copy in the same directory could
        // replace the log after a crash.
        let target_dir = if self.postponed_copies.retarget(name, target_dir) {
            dir
        } else {
            target_dir
        };
        let work =
            move |moves: &mut Moves, out: &mut Outbox| moves.retarget(id, target_dir, now, out);
        let result = self.call(
            DirCaller::MoveRequests,
            id,
            &[dir, target_dir],
            now,
            out,
            work,
        );
        // The client can repeat the request. If the work is overdue, the move may still begin.
        result.unwrap_or(Err(ErrorCode::RequestTimedOut))
    }

    /// Cancels a move to another directory, and starts one to `target_dir` unless the replica is there.
    fn retarget(
        &mut self,
        id: TopicIdPartition,
        target_dir: DirIndex,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let partitions = self.partitions.clone();
        let hosted = partitions
            .hosted(id)
            .ok_or(ErrorCode::ReplicaNotAvailable)?;
        let name = hosted.partition.name.clone();
        let path = partitions.dirs.get(target_dir).log_dir.path().display();

        if hosted
            .future_replica()
            .is_some_and(|it| it.dir == target_dir)
        {
            return Ok(());
        }
        // This may also be the move of an earlier replica, which was removed after that move's last step.
        if let Some(moving) = self.moves.remove(&id) {
            info!(partition = %name, "cancelled the move to another directory");
            self.cancel_move(id, moving, now, out);
        }
        if hosted.dir() == target_dir {
            return Ok(());
        }

        if partitions.dirs.all().iter().any(|dir| dir.is_offline()) {
            return Err(ErrorCode::KafkaStorageError); // one of them may hold a copy already
        }
        if let Err(owner) = partitions.dirs.get(target_dir).log_dir.claim_name(&name) {
            warn!(partition = %name, "cannot move the log to {path}, which has {owner} and ignores case");
            return Err(ErrorCode::KafkaStorageError);
        }

        let created = self.create_future_log(id, &hosted, target_dir, now);
        let log = created.map_err(|error| match error {
            CopyError::Fault(fault) => {
                warn!(partition = %name, "cannot move the log to {path}: {fault}");
                partitions.on_fault(fault, out);
                ErrorCode::KafkaStorageError
            }
            _ => ErrorCode::ReplicaNotAvailable,
        })?;
        info!(partition = %name, "moving to {path}");
        self.start_move(id, hosted, target_dir, log, now, out);
        Ok(())
    }

    fn create_future_log(
        &mut self,
        id: TopicIdPartition,
        hosted: &Arc<Hosted>,
        target_dir: DirIndex,
        now: Now,
    ) -> Result<Log, CopyError> {
        let name = &hosted.partition.name;
        let unique_id = Uuid::random(&mut self.prng);
        let dir = directory_as(name, DirectoryKind::Future, unique_id);
        let log_dir = &self.partitions.dirs.get(target_dir).log_dir;
        log_dir.remove_stale_lines(name)?;
        let path = log_dir.path().join(dir);
        self.open_future_log(id, hosted, &path, OpenHints::NEW, now)
    }
}
