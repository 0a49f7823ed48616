//! The invariants of a single replica, which need no comparison with other replicas.

use milena_base::TopicIdPartition;
use milena_broker::storage::{DirIndex, Hosted};
use milena_replica::Offsets;

use super::{Check, Replica, violation};
use crate::node::Node;

/// [4] and [14]: no topic that is checked here allows unclean elections.
pub(super) fn check_monotonic(
    before: &Replica,
    offsets: &Offsets,
    replica_name: impl Fn() -> String,
) -> Check {
    if offsets.high_watermark < before.high_watermark || offsets.log_start < before.log_start {
        violation(
            "high-watermark-goes-on",
            format!("{}: {offsets:?} after {before:?}", replica_name()),
        )
    } else {
        Ok(())
    }
}

/// [44]: records that a replica knew to be committed survive any exit of its process.
///
/// An outrun follower deletes its log in order to continue at the leader's local start offset, so a crash may leave any
/// prefix. Its records are all in remote storage or below the log start offset. It already lacked committed records, so
/// it is neither in sync nor eligible, and `check_new_leader` fails if it is elected.
pub(super) fn check_survives_restart(
    last: &Replica,
    offsets: &Offsets,
    replica_name: impl Fn() -> String,
) -> Check {
    if offsets.log_end < last.high_watermark && !last.is_outrun {
        violation(
            "a-log-outlives-its-process",
            format!("{}: {offsets:?} after {last:?}", replica_name()),
        )
    } else {
        Ok(())
    }
}

/// A log's start offset is no higher than the requested deletion offset.
pub(super) fn check_log_start(
    offsets: &Offsets,
    trimmed: i64,
    replica_name: impl Fn() -> String,
) -> Check {
    if offsets.log_start.0 > trimmed {
        violation(
            "nothing-goes-unasked",
            format!(
                "{}: {offsets:?}, and it was trimmed to {trimmed}",
                replica_name()
            ),
        )
    } else {
        Ok(())
    }
}

/// [3]: the offsets of a log are in order.
pub(super) fn check_offset_order(offsets: &Offsets, replica_name: impl Fn() -> String) -> Check {
    let ordered = [
        offsets.log_start,
        offsets.last_stable,
        offsets.high_watermark,
        offsets.log_end,
    ];
    if ordered.is_sorted() {
        Ok(())
    } else {
        violation(
            "offsets-ordered",
            format!("{}: {offsets:?}", replica_name()),
        )
    }
}

/// [66]: followers can fetch only up to the end of a batch, and a mirror appends only once they have.
pub(super) fn check_copy_ends_with_batch(
    hosted: &Hosted,
    replica_name: impl Fn() -> String,
) -> Check {
    let reader = hosted.partition.reader();
    let end = reader.log_end();
    let last = reader.read(end - 1, 1, end, true);
    if last.is_ok_and(|slice| slice.is_empty()) {
        let details = format!("{}: no batch ends at {end}", replica_name());
        return violation("copy-ends-with-a-batch", details);
    }
    Ok(())
}

/// Whether a reassignment is adding the replica. A failed directory may still have the log of one that was removed
/// earlier (`docs/operations/replace.md`).
pub(super) fn is_being_added(node: &Node, nodes: &[Node], id: TopicIdPartition) -> bool {
    nodes.iter().flat_map(|it| &it.live).any(|live| {
        let image = live.broker.view.image();
        let assigned = image.topics.partition(id.topic_id, id.partition);
        assigned.is_some_and(|it| it.adding_replicas.contains(&node.id()))
    })
}

/// A replica in an unusable directory must not be recreated in another one.
pub(super) fn check_single_copy(node: &Node, id: TopicIdPartition, hosted: &Hosted) -> Check {
    let name = &hosted.partition.name;
    let topic = id.topic_id.to_string();
    for (index, dir) in node.config.log_dirs().iter().enumerate() {
        let files = node.disk.files(&dir.join(name.to_string()));
        let is_log =
            |(file, bytes): (&String, &Vec<u8>)| file.ends_with(".log") && !bytes.is_empty();
        // A topic that was deleted while the directory was offline has left its log there, under the same name.
        let stored_metadata = files.get("partition.metadata");
        let is_other_topic = stored_metadata.is_some_and(|text| !text.ends_with(topic.as_bytes()));
        if DirIndex(index) != hosted.dir() && !is_other_topic && files.iter().any(is_log) {
            return violation(
                "a-replica-lies-once",
                format!(
                    "{name} on n{} is recreated, but exists in {}",
                    node.id(),
                    dir.display()
                ),
            );
        }
    }
    Ok(())
}
