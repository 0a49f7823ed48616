//! Appends the tails of all replicas' logs to the transcript of a failed run.

use milena_broker::storage::Hosted;

use crate::partition_checks::walk;
use crate::world::World;

/// The number of trailing batches shown per replica.
const BATCHES_MAX: usize = 12;

impl World {
    /// Adds the end of every partition's logs to the transcript.
    pub fn log_last_batches(&mut self) {
        if !self.transcript.is_on() {
            return;
        }
        for (id, topic, partition) in self.partitions() {
            self.note("---", format!("{topic}-{}: {partition:?}", id.partition));
            for node in 0..self.nodes.len() {
                let live = self.nodes[node].live.as_ref();
                if let Some(hosted) = live.and_then(|live| live.broker.partitions.hosted(id)) {
                    self.note_node(node, describe_tail(&hosted));
                }
            }
        }
    }
}

fn describe_tail(hosted: &Hosted) -> String {
    let (role, reader) = (hosted.partition.role(), hosted.partition.reader());
    let mut batches = Vec::new();
    let readable = walk(hosted, reader.local_start(), reader.log_end(), |batch| {
        let header = batch.header();
        let (base, last) = (header.base_offset(), header.last_offset());
        let (id, epoch) = (header.producer_id(), header.producer_epoch());
        let sequence = header.base_sequence();
        let leader_epoch = header.leader_epoch();
        batches.push(format!(
            "{base}-{last}@{leader_epoch} {id}/{epoch}:{sequence}"
        ));
        Ok(())
    });
    let from = batches.len().saturating_sub(BATCHES_MAX);
    let tail = batches[from..].join(", ");
    let offsets = hosted.partition.offsets();
    format!("{role:?} {offsets:?} {tail} {readable:?}")
}
