//! Collects the results of acknowledgements for several partitions into one response.

use std::fmt;
use std::sync::{Arc, Mutex};

use milena_base::{ErrorCode, Now, TopicIdPartition};

use crate::events::reply::Outbox;

/// The error code of each partition.
pub(crate) type PartitionErrors = Vec<(TopicIdPartition, ErrorCode)>;
pub(crate) type AckCallback = Box<dyn FnOnce(PartitionErrors, Now, &mut Outbox) + Send>;

struct AckState {
    outstanding: usize,
    results: PartitionErrors,
    callback: Option<AckCallback>,
}

/// One partition's pending part of the response.
pub(crate) struct AckResult {
    id: TopicIdPartition,
    state: Arc<Mutex<AckState>>,
}

impl fmt::Debug for AckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "acknowledgements of {}", self.id)
    }
}

impl AckResult {
    /// Creates one for each partition. `callback` is called with all their results and those in `errors`.
    pub fn for_partitions(
        ids: &[TopicIdPartition],
        errors: PartitionErrors,
        callback: AckCallback,
    ) -> Vec<AckResult> {
        let state = Arc::new(Mutex::new(AckState {
            outstanding: ids.len(),
            results: errors,
            callback: Some(callback),
        }));
        let result = ids.iter().map(|id| AckResult {
            id: *id,
            state: state.clone(),
        });
        result.collect()
    }

    pub fn complete(self, error: ErrorCode, now: Now, out: &mut Outbox) {
        let mut state = self.state.lock().expect("no panic while held");
        state.results.push((self.id, error));
        state.outstanding -= 1;
        if state.outstanding > 0 {
            return;
        }
        let results = std::mem::take(&mut state.results);
        let callback = state.callback.take();
        drop(state);
        if let Some(callback) = callback {
            callback(results, now, out);
        }
    }
}
