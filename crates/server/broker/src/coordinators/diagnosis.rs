//! Searches the log of a partition that has failed to load for damage, and logs the remedy. That reads the whole log, so
//! the thread of its log directory does it.

use std::fmt;
use std::sync::{Arc, OnceLock};

use milena_base::Now;
use tracing::error;

use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::coordinators::Deferred;
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;
use crate::partitions::load_failure::LoadFailure;

pub(super) struct Diagnosis {
    broker: Broker,
    hosted: Arc<Hosted>,
    failure: Arc<LoadFailure>,
}

impl Diagnosis {
    /// Records the failure at once, so that a later successful load clears it even if the search is still running.
    pub(super) fn begin(broker: Broker, hosted: Arc<Hosted>, reason: String) -> Diagnosis {
        let damage = OnceLock::new();
        let failure = Arc::new(LoadFailure { reason, damage });
        hosted.load_failure.store(Some(failure.clone()));
        Diagnosis {
            broker,
            hosted,
            failure,
        }
    }
}

impl fmt::Debug for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Diagnosis of {}", self.hosted.partition.name)
    }
}

impl Deferred for Diagnosis {
    fn dir(&self) -> Option<DirIndex> {
        Some(self.hosted.dir())
    }

    fn execute(self: Box<Self>, _: Now, _: &mut Outbox) {
        let partition = &self.hosted.partition;
        self.failure
            .damage
            .get_or_init(|| partition.reader().find_invalid_bytes());

        if let Some((cause, remedy)) = self.broker.partitions.explain_load_failure(&self.hosted) {
            error!(
                "the coordinator cannot load {}: {cause}. {remedy}",
                partition.name
            );
        }
    }
}
