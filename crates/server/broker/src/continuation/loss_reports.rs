//! Reports the records that logs have lost, and keeps their list for the doctor across restarts.
//!
//! The file has the version, the cluster id, and one line for each loss: the topic, its id, the partition, the first
//! offset, the end offset, and the time.
//!
//! A damaged file is renamed, and its readable lines stay in the list. The list is reported as incomplete until an
//! operator removes that file.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use milena_backup::continuation::{Cause, Loss};
use milena_base::{Instant, Now, Offset, Timestamp, TopicIdPartition};
use milena_disk::{Disk, read_all, replace};
use milena_replica::Partition;
use tracing::warn;

use super::Continuations;
use super::queue::EpochStart;
use crate::counters::tiering::{LostRecords, TieringActivity};

pub(super) const CHECKPOINT_FILE_NAME: &str = "lost-records-checkpoint";
const FORMAT_VERSION: u32 = 0;
const FILE_BYTES_MAX: u64 = 64 << 20;
/// How long a loss stays in the list.
const LISTED_MS: i64 = 30 * 24 * 3_600_000;
/// How often old losses are removed, and a failed write is repeated.
const UPKEEP_INTERVAL: Duration = Duration::from_mins(1);

/// The file with the list.
pub(super) struct LossCheckpoint {
    path: PathBuf,
    header: String,
    is_stale: bool,
    /// Whether the file at `path` could not be read completely, so that it must not be overwritten.
    is_damaged: bool,
    /// When the list is next pruned and saved.
    pub due_at: Instant,
}

impl LossCheckpoint {
    pub fn new(path: PathBuf, cluster_id: &str) -> LossCheckpoint {
        LossCheckpoint {
            path,
            header: format!("{FORMAT_VERSION}\n{cluster_id}\n"),
            is_stale: false,
            is_damaged: false,
            due_at: Instant::NEVER,
        }
    }

    fn damaged_path(&self) -> PathBuf {
        self.path.with_extension("damaged")
    }

    /// Returns the losses that can be read.
    fn read(&mut self, disk: &dyn Disk) -> Vec<LostRecords> {
        let bytes = match read_all(disk, &self.path, FILE_BYTES_MAX) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Vec::new(),
            Err(error) => {
                warn!("Cannot read the list of lost records: {error}");
                Vec::new()
            }
        };

        let text = String::from_utf8_lossy(&bytes);
        // A line without its end may have lost digits.
        let lines = text.split_inclusive('\n');
        let lines = lines.filter_map(|line| line.strip_suffix('\n'));
        let losses = Vec::from_iter(lines.filter_map(parse_line));

        self.is_damaged = self.format(&losses).as_bytes() != bytes.as_slice();
        self.is_stale = self.is_damaged;
        losses
    }

    fn format(&self, losses: &[LostRecords]) -> String {
        self.header.clone() + &losses.iter().map(format_line).collect::<String>()
    }

    fn write(&mut self, disk: &dyn Disk, losses: &[LostRecords]) -> io::Result<()> {
        if self.is_damaged {
            let kept = self.damaged_path();
            if disk.stat(&kept)?.is_some() {
                let reason = format!("it is damaged again, and {} still exists", kept.display());
                return Err(io::Error::other(reason));
            }
            // An operator may have removed it meanwhile.
            if disk.stat(&self.path)?.is_some() {
                disk.rename(&self.path, &kept)?;
            }
            self.is_damaged = false;
        }
        replace(disk, &self.path, self.format(losses).as_bytes())
    }

    /// Returns the file that may have losses which the list lacks.
    fn damaged_file(&self, disk: &dyn Disk) -> Option<PathBuf> {
        let kept = self.damaged_path();
        if matches!(disk.stat(&kept), Ok(Some(_))) {
            return Some(kept);
        }
        self.is_damaged.then(|| self.path.clone())
    }
}

fn format_line(loss: &LostRecords) -> String {
    let LostRecords {
        topic,
        id,
        offsets,
        found_at,
    } = loss;
    format!(
        "{topic} {} {} {} {} {}\n",
        id.topic_id, id.partition, offsets.start, offsets.end, found_at.0
    )
}

fn parse_line(line: &str) -> Option<LostRecords> {
    let [topic, topic_id, partition, first, end, time] = Vec::from_iter(line.split(' '))[..] else {
        return None;
    };
    Some(LostRecords {
        topic: topic.to_owned(),
        id: TopicIdPartition::new(topic_id.parse().ok()?, partition.parse().ok()?),
        offsets: Offset(first.parse().ok()?)..Offset(end.parse().ok()?),
        found_at: Timestamp(time.parse().ok()?),
    })
}

impl Continuations {
    /// Reads the list. If it has a recent loss, the alert fires again, because the restart may have hidden it.
    pub fn load_losses(&mut self, now: Now) {
        let checkpoint = &mut self.loss_checkpoint;
        let losses = checkpoint.read(&*self.broker.partitions.dirs.disk);
        checkpoint.due_at = now.mono;

        let Some(last) = losses.last() else {
            return;
        };
        if last.is_recent(now) {
            let message = format!(
                "The leader of {}-{} found lost records shortly before this restart",
                last.topic, last.id.partition
            );
            self.outages.record_loss(&message, now.mono);
        }
        self.broker.view.counts.tiering.lock().losses = losses;
    }

    /// Reports a loss after which the log has been continued.
    pub(super) fn report_loss(&mut self, partition: &Partition, loss: &Loss, now: Now) {
        let offsets = loss.continuation().lost;
        let log = match loss.cause {
            Cause::UncleanLeader => "a shorter log than its predecessor",
            _ => "an empty log",
        };

        let mut message = format!(
            "The leader of {} had {log}, which now continues at offset {}. ",
            partition.name,
            partition.reader().log_end()
        );
        if !offsets.is_empty() {
            message += &format!(
                "The offsets {} to {} are lost. ",
                offsets.start,
                offsets.end - 1
            );
        }
        message += "Records that were written after its last upload or backup are lost too";

        let lost = LostRecords {
            topic: partition.name.topic.clone(),
            id: partition.id,
            offsets,
            found_at: now.wall,
        };
        self.add_loss(lost, &message, now.mono);
    }

    /// Compares a log that has continued at its own end, and lists the offsets that it lacks.
    pub(super) fn report_reused_offsets(
        &mut self,
        id: TopicIdPartition,
        start: EpochStart,
        known_end: Offset,
        circumstance: &str,
        now: Now,
    ) {
        let image = self.broker.view.image();
        let assigned = image.topics.partition(id.topic_id, id.partition);
        // The backup may have the offsets of a later leader.
        let is_same_leader = assigned.is_some_and(|it| it.leader_epoch == start.epoch.0);
        let Some(topic) = image.topics.get(id.topic_id).filter(|_| is_same_leader) else {
            return;
        };

        let offsets = start.log_end..known_end;
        if offsets.is_empty() {
            return;
        }

        let message = format!(
            "The leader of {}-{} had a shorter log than its predecessor, and {circumstance}. The offsets {} to {} are \
             lost, and are assigned again",
            topic.name,
            id.partition,
            offsets.start,
            offsets.end - 1
        );
        let lost = LostRecords {
            topic: topic.name.to_string(),
            id,
            offsets,
            found_at: now.wall,
        };
        self.add_loss(lost, &message, now.mono);
    }

    /// Logs a loss, and adds it to the list. The list is saved before the current step ends.
    fn add_loss(&mut self, lost: LostRecords, message: &str, now: Instant) {
        self.broker.view.counts.tiering.lock().losses.push(lost);
        self.loss_checkpoint.is_stale = true;
        self.loss_checkpoint.due_at = now;
        self.outages.record_loss(message, now);
    }

    /// Removes the old losses, saves the list if it has changed, and reports a damaged file.
    pub fn save_losses_if_due(&mut self, now: Now) {
        if now.mono < self.loss_checkpoint.due_at {
            return;
        }

        let mut counts = self.broker.view.counts.tiering.lock();
        let count = counts.losses.len();
        counts
            .losses
            .retain(|it| now.wall.0.saturating_sub(it.found_at.0) < LISTED_MS);
        let losses = counts.losses.clone();
        drop(counts);

        let checkpoint = &mut self.loss_checkpoint;
        checkpoint.is_stale |= losses.len() < count;
        if checkpoint.is_stale {
            match checkpoint.write(&*self.broker.partitions.dirs.disk, &losses) {
                Ok(()) => checkpoint.is_stale = false,
                Err(error) => warn!("Cannot save the list of lost records: {error}"),
            }
        }

        let damaged = checkpoint.damaged_file(&*self.broker.partitions.dirs.disk);
        checkpoint.due_at = if losses.is_empty() && !checkpoint.is_stale && damaged.is_none() {
            Instant::NEVER
        } else {
            now.mono + UPKEEP_INTERVAL
        };

        let activity = TieringActivity::ListLosses;
        match damaged {
            Some(path) => {
                let error = format!(
                    "{} is damaged or belongs to another cluster",
                    path.display()
                );
                self.outages.record_failure(activity, &error, now.mono);
            }
            None => self.outages.record_success(activity, now.mono),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use milena_base::Uuid;
    use milena_disk::OsDisk;

    use super::*;

    fn loss(partition: i32) -> LostRecords {
        LostRecords {
            topic: "orders".into(),
            id: TopicIdPartition::new(Uuid::ZERO, partition),
            offsets: Offset(4)..Offset(10),
            found_at: Timestamp(1000),
        }
    }

    #[test]
    fn a_damaged_file_is_kept_and_reported_and_its_other_lines_stay() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(CHECKPOINT_FILE_NAME);
        let open = || LossCheckpoint::new(path.clone(), "cluster");
        let kept = open().damaged_path();
        let intact = open().format(&[loss(0), loss(1), loss(2)]);
        for (damaged, readable) in [
            (intact.replace(" 1 4 10", " 1 ? 10"), vec![0, 2]),
            (intact.replace("cluster", "clutter"), vec![0, 1, 2]),
            (intact[..intact.len() - 2].to_owned(), vec![0, 1]),
            (String::new(), vec![]),
        ] {
            fs::write(&path, &damaged).unwrap();
            let mut checkpoint = open();
            let losses = checkpoint.read(&OsDisk);
            assert_eq!(losses, Vec::from_iter(readable.into_iter().map(loss)));
            assert_eq!(checkpoint.damaged_file(&OsDisk), Some(path.clone()));
            checkpoint.write(&OsDisk, &losses).unwrap();
            assert_eq!(fs::read_to_string(&kept).unwrap(), damaged);

            let mut restarted = open();
            assert_eq!(restarted.read(&OsDisk), losses);
            assert_eq!(restarted.damaged_file(&OsDisk), Some(kept.clone()));
            fs::remove_file(&kept).unwrap();
            assert_eq!(restarted.damaged_file(&OsDisk), None);
        }
    }

    #[test]
    fn a_second_damaged_file_does_not_replace_the_first() {
        let dir = tempfile::tempdir().unwrap();
        let mut checkpoint = LossCheckpoint::new(dir.path().join(CHECKPOINT_FILE_NAME), "cluster");
        let files = [checkpoint.damaged_path(), checkpoint.path.clone()];
        fs::write(&files[0], "first").unwrap();
        fs::write(&files[1], "second").unwrap();
        assert!(checkpoint.read(&OsDisk).is_empty());
        assert!(checkpoint.write(&OsDisk, &[loss(0)]).is_err());
        let contents = files.map(|file| fs::read_to_string(file).unwrap());
        assert_eq!(contents, ["first", "second"]);
    }
}
