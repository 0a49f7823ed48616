//! Stores the findings of a log directory's replicas, and logs each confirmed one once.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use milena_base::TopicIdPartition;
use milena_disk::{DiskError, Op};
use milena_log::{DamageKind, MANUAL_PAGE};
use tracing::{debug, error, info};

use crate::events::coordinators::LogEvent;
use crate::events::reply::Outbox;
use crate::partitions::Partitions;
use crate::partitions::condition::Defect;
use crate::partitions::hosted::Hosted;
use crate::view::topics;

#[derive(Default)]
pub(super) struct Reports {
    logged: BTreeMap<TopicIdPartition, BTreeSet<(PathBuf, DamageKind)>>,
}

impl Reports {
    /// Forgets the replicas that were removed or replaced.
    pub(super) fn retain(&mut self, is_kept: impl Fn(TopicIdPartition) -> bool) {
        self.logged.retain(|id, _| is_kept(*id));
    }

    pub(super) fn update(&mut self, partitions: &Partitions, hosted: &Hosted, out: &mut Outbox) {
        let node = partitions.view.node();
        let name = &hosted.partition.name;
        let reader = hosted.partition.reader();
        let findings = reader.findings();
        hosted.condition.update_findings(&reader);

        if findings.is_empty() {
            if self.logged.remove(&hosted.partition.id).is_some() {
                info!("The replica of {name} on broker {node} has no damaged files any more.");
                hosted.condition.set(Defect::FailedCleaning, false);
                repeat_failed_load(hosted, out);
            }
        } else if reader.needs_repair() {
            let logged = self.logged.entry(hosted.partition.id).or_default();
            for damage in findings {
                if logged.insert((damage.file.clone(), damage.kind)) {
                    error!(
                        "The replica of {name} on broker {node} is damaged: {damage}. See {MANUAL_PAGE}."
                    );
                }
            }
        }

        match reader.store_findings() {
            Ok(()) => {}
            Err(fault) if is_failed_directory_sync(&fault.source) => {
                partitions.on_fault(fault, out)
            }
            Err(fault) => debug!("The findings of {name} will be stored later: {fault}"),
        }
    }
}

/// A repair in place causes no election, so nothing else would make the coordinator load its partition again.
fn repeat_failed_load(hosted: &Hosted, out: &mut Outbox) {
    if hosted.load_failure.swap(None).is_some() {
        let topic: &str = &hosted.partition.name.topic;
        let shard = hosted.partition.id.partition;
        let action = topics::coordinator_action(topic, LogEvent::Repaired { shard });
        out.actions.extend(action);
    }
}

/// Such a failure can lose the names of segments too. A directory that is not found was deleted meanwhile.
fn is_failed_directory_sync(error: &io::Error) -> bool {
    error.kind() != io::ErrorKind::NotFound
        && DiskError::of(error).is_some_and(|error| error.op == Op::SyncDir)
}
