//! Explains why a coordinator cannot load a partition, and how to repair it. The log and the doctor show the same text.
//!
//! The groups or transactional ids of such a partition have no coordinator until an operator acts. If another replica is
//! in sync, the damaged one can be fetched again without a loss. Otherwise the invalid batches must be cut out of their
//! segment. The ISR can change meanwhile, so the remedy is chosen whenever it is requested.

use std::io;
use std::sync::OnceLock;

use milena_log::InvalidBytes;

use super::Partitions;
use super::hosted::Hosted;

const MANUAL: &str = "See docs/operations/failed-coordinator.md.";

/// The last load of a replica by its coordinator, if it has failed.
#[derive(Debug)]
pub(crate) struct LoadFailure {
    pub reason: String,
    /// The result of the search for damage, once it has ended.
    pub damage: OnceLock<io::Result<Option<InvalidBytes>>>,
}

impl Partitions {
    /// The cause and the remedy of a failed load. Damage is still reported after the leadership has moved.
    pub(crate) fn explain_load_failure(&self, hosted: &Hosted) -> Option<(String, String)> {
        let failure = hosted.load_failure.load_full()?;
        let node = self.view.node();
        let (cause, remedy) = match failure.damage.get()? {
            Ok(Some(invalid)) => (describe(invalid), self.repair_steps(hosted, invalid)),
            _ if !hosted.partition.role().is_leader => return None,
            Ok(None) => (
                failure.reason.clone(),
                format!(
                    "All batches have valid checksums. If records are missing, replace this replica. If one cannot be \
                     decoded, run the release that wrote it, or remove its batch. Otherwise, restart broker {node}."
                ),
            ),
            Err(error) => (
                error.to_string(),
                format!("Check the disk and the limit of open files, and restart broker {node}."),
            ),
        };
        Some((cause, format!("{remedy} {MANUAL}")))
    }

    fn repair_steps(&self, hosted: &Hosted, invalid: &InvalidBytes) -> String {
        let node = self.view.node();
        let id = hosted.partition.id;
        let image = self.view.image();
        let assigned = image.topics.partition(id.topic_id, id.partition);
        let dir = self
            .dirs
            .get(hosted.dir())
            .log_dir
            .partition_path(&hosted.partition.name);
        let dir = dir.display().to_string();

        if assigned.is_some_and(|assigned| assigned.isr.iter().any(|replica| *replica != node)) {
            return format!(
                "Another replica is in sync. Stop broker {node}, and wait until another one leads the partition. Then move \
                 {dir} out of the log directory, and start the broker, which fetches the partition again."
            );
        }
        let condition = if assigned.is_some_and(|assigned| assigned.replicas.len() > 1) {
            "Start the other replicas, and run the doctor again. If none gets in sync,"
        } else {
            "This is the only replica, so"
        };
        format!(
            "{condition} the records in those bytes are lost. To keep all others, stop broker {node}, run `{}`, and start \
             the broker.",
            cut_command(&dir, invalid)
        )
    }
}

fn describe(invalid: &InvalidBytes) -> String {
    let ranges = invalid
        .ranges
        .iter()
        .map(|range| format!("{} to {}", range.start, range.end - 1));
    format!(
        "{} is damaged in bytes {}",
        invalid.file.display(),
        Vec::from_iter(ranges).join(", ")
    )
}

/// A shell command that saves the segment and rewrites it without the invalid bytes. The saved file prevents a second
/// run. Without the offset index, the next start rebuilds all indexes of the segment.
fn cut_command(dir: &str, invalid: &InvalidBytes) -> String {
    let dir = dir.replace('\'', r"'\''");
    let base = invalid.file.file_stem().unwrap_or_default().display();
    let first_position = invalid.ranges.first().map_or(0, |range| range.start);
    let saved = format!("{base}.damaged-{first_position}");

    let mut parts = String::new();
    let mut position = 0;
    for range in &invalid.ranges {
        if range.start > position {
            parts += &format!("head -c {} $f | tail -c +{} && ", range.start, position + 1);
        }
        position = range.end;
    }
    parts += &format!("tail -c +{} $f", position + 1);

    let mut command = format!(
        "cd '{dir}' && f={saved} && test ! -e $f && cp {base}.log $f && ({parts}) > {base}.log && rm {base}.index"
    );
    if invalid.is_at_end {
        // The gap marker would make the new gap a hole, at which compaction and backups stop.
        command += " && find . -name '09*.txnindex' -delete";
    }
    command
}
