//! Keeps a replica offline while its directory would be that of another topic, because the file system ignores case. The
//! other topic and the log directory are not affected. The replica opens once the other one is deleted or moved.

use milena_base::{Now, TopicIdPartition, TopicPartition};
use tracing::error;

use super::Publisher;
use crate::dir_index::DirIndex;

impl Publisher {
    /// Returns whether the log may be opened in this directory. If not, that is retried.
    pub(super) fn claim_name(
        &mut self,
        dir: DirIndex,
        id: TopicIdPartition,
        name: &TopicPartition,
        now: Now,
    ) -> bool {
        let log_dir = &self.broker.partitions.dirs.get(dir).log_dir;
        let Err(owner) = log_dir.claim_name(name) else {
            return true;
        };

        if self.retries.name_conflicts.insert(id) {
            error!(
                "cannot create {name} beside {owner}, because the file system of {} ignores case. Delete the topic {} and \
                 choose another name, or use a case-sensitive volume",
                log_dir.path().display(),
                name.topic
            );
        }
        self.retries.retry_open(id, None, now);
        false
    }
}
