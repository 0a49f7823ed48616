//! \[8\] and \[17\]: with `flush.messages=1`, a power cut at any step loses no committed record.
//!
//! Only a record below a leader's high watermark is acknowledged or read. So after every step that raises a high
//! watermark, the power is cut on a copy of each in-sync replica's disk, with the loss of everything that is not synced.

use std::collections::BTreeMap;
use std::path::PathBuf;

use milena_base::{Offset, TopicIdPartition};
use milena_broker::storage::Hosted;
use milena_records::batches;

use crate::node::Node;
use crate::partition_checks::{Check, violation};

#[derive(Debug, Default)]
pub struct PowerChecks {
    /// The highest high watermark of each partition that was checked.
    checked: BTreeMap<TopicIdPartition, Offset>,
}

impl PowerChecks {
    /// Checks the partitions that a node leads.
    pub fn check_node(&mut self, leader: &Node, nodes: &[Node]) -> Check {
        let Some(live) = leader.live.as_ref().filter(|live| live.unfenced) else {
            return Ok(());
        };
        for (id, hosted) in live.broker.partitions.all_open() {
            let high_watermark = hosted.partition.high_watermark();
            let checked = self.checked.entry(id).or_default();
            if hosted.partition.role().is_leader && high_watermark > *checked {
                *checked = high_watermark;
                check_in_sync_replicas(&hosted, nodes)?;
            }
        }
        Ok(())
    }
}

fn check_in_sync_replicas(hosted: &Hosted, nodes: &[Node]) -> Check {
    let partition = &hosted.partition;
    let (name, high_watermark) = (&partition.name, partition.high_watermark());
    let is_in_sync = |node: &&Node| partition.is_in_sync(node.id());
    for node in nodes.iter().filter(is_in_sync) {
        let end = log_end_after_power_cut(node, node.config.log_dirs().iter(), &name.to_string());
        if end < high_watermark {
            let id = node.id();
            let details = format!("{name}: {high_watermark} is committed, n{id} has synced {end}");
            return violation("committed-is-synced", details);
        }
    }
    Ok(())
}

/// \[82\]: a power cut right after a truncation brings no record back. Most of those would be truncated again, so the
/// failure itself rarely shows a missing sync.
pub fn truncation_is_synced(hosted: &Hosted, node: &Node) -> Check {
    let name = &hosted.partition.name;
    let end = hosted.partition.offsets().log_end;
    // An offline directory can still have the log of a replica that was removed earlier.
    let dir = &node.config.log_dirs()[hosted.dir()];
    let synced_end = log_end_after_power_cut(node, std::iter::once(dir), &name.to_string());
    if synced_end > end {
        let details = format!(
            "{name} on {} ends at {end}, and at {synced_end} after a power cut",
            node.name()
        );
        return violation("truncations-are-synced", details);
    }
    Ok(())
}

/// The end of the valid batches that a partition's directory would have after a power cut.
fn log_end_after_power_cut<'a>(
    node: &Node,
    log_dirs: impl Iterator<Item = &'a PathBuf>,
    partition: &str,
) -> Offset {
    let disk = node.disk.fork(0);
    disk.power_cut_losing_all();
    let files = log_dirs.flat_map(|dir| disk.files(&dir.join(partition)));
    let mut end = None;
    for (name, bytes) in files {
        let Some(Ok(base)) = name.strip_suffix(".log").map(str::parse) else {
            continue;
        };
        if end.is_some_and(|end| end < Offset(base)) {
            break; // recovery truncates the log at a gap
        }
        let mut next = Offset(base);
        for batch in batches(bytes.into()).map_while(Result::ok) {
            // No checksum covers the base offset, which a torn write can leave as zero.
            if batch.check_crc().is_err() || batch.header().base_offset() < next {
                break;
            }
            next = batch.header().next_offset();
        }
        end = Some(next);
    }
    end.unwrap_or(Offset::ZERO)
}
