//! The local log of a deleted partition, which its last leader keeps until the rest of its records are uploaded.
//!
//! The newest records of a topic are only on the brokers' disks, and `milena undo` needs them in the bucket. The broker
//! renames the directory as usual, but postpones its removal. The metadata no longer has the topic, so two files in
//! that directory hold what a restarted broker needs to continue. `final_uploads.rs` does the upload.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::{Instant, Now, Offset, TopicIdPartition, TopicPartition};
use milena_disk::{Disk, read_all, replace, run_blocking};
use milena_log::{Cleanup, Log, LogOptions, OpenHints, Tiering};
use milena_metadata::Image;
use tracing::warn;

use crate::Error;
use crate::deletions::Deletion;
use crate::layout::Piece;
use crate::topic_configs::Exclusion;
use crate::topic_description::{LogKind, TopicDescription};

/// Lets a restarted broker continue. Its lines are the version, the name of the note, and the recovery point.
const FILE: &str = "final-upload";
const VERSION: &str = "1";
/// The contents of the note. The stored format has them in a file of their own.
const DESCRIPTION_FILE: &str = "final-upload-topic";
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The directory of a deleted partition that this broker has led.
#[derive(Clone, Debug)]
pub struct DeletedLog {
    pub path: PathBuf,
    /// The index in `log.dirs`.
    pub dir: usize,
    pub(super) deletion: Deletion,
    /// `None` if release 0.4.0 has deleted the log. It keeps only tiered ones.
    pub(super) description: Option<TopicDescription>,
    pub(super) closed_at: Instant,
    recovery_point: Offset,
    /// `None` after a restart.
    compaction: Option<Compaction>,
}

#[derive(Clone, Copy, Debug)]
struct Compaction {
    cleaned_to: Offset,
    delete_retention_ms: i64,
}

fn kind_of(log: &Log, image: &Image) -> LogKind {
    match log.options().tiering {
        Some(tiering) if !tiering.is_copy_disabled => LogKind::Tiered,
        Some(_) => LogKind::Plain,
        None if Exclusion::read(image).has(&log.partition().topic) => LogKind::Plain,
        None if log.options().cleanup.compact => LogKind::Compacted,
        None => LogKind::Ordinary,
    }
}

impl DeletedLog {
    /// Describes a leader's log that accepts no more appends. `image` is the last one with its topic. The caller sets
    /// the path once it has renamed the directory.
    pub fn new(
        log: &Log,
        image: &Image,
        id: TopicIdPartition,
        cleaned_to: Offset,
        dir: usize,
        now: Now,
    ) -> Option<DeletedLog> {
        let kind = kind_of(log, image);
        let reader = log.reader();
        let uploaded = reader.highest_remote().map_or(Offset::ZERO, |it| it + 1);
        let next = uploaded.max(reader.local_start());
        // Acknowledged records can lie above the high watermark: with `acks=1`, or just after an election.
        let log_end = log.log_end();
        Some(DeletedLog {
            path: log.dir().to_path_buf(),
            dir,
            deletion: Deletion {
                topic: log.partition().topic.clone(),
                id,
                log_start: reader.proven_start(),
                first_upload: if kind == LogKind::Tiered && next < log_end {
                    reader.segment_base_of(next)
                } else {
                    log_end
                },
                log_end,
                time: now.wall,
            },
            description: Some(TopicDescription::read(image, id, kind)?),
            closed_at: now.mono,
            recovery_point: log.recovery_point(),
            compaction: Some(Compaction {
                cleaned_to,
                delete_retention_ms: log.options().delete_retention_ms,
            }),
        })
    }

    /// Returns the log in a deleted directory, if an earlier process has not finished its upload.
    pub fn find(disk: &dyn Disk, path: &Path, dir: usize) -> Option<DeletedLog> {
        let read = |name: &str| {
            read_all(disk, &path.join(name), FILE_BYTES_MAX)
                .ok()
                .flatten()
        };
        let mut log = DeletedLog::parse(&read(FILE)?, path, dir)?;
        log.description = read(DESCRIPTION_FILE).and_then(|it| TopicDescription::decode(&it));
        Some(log)
    }

    pub(super) fn parse(bytes: &[u8], path: &Path, dir: usize) -> Option<DeletedLog> {
        let lines = Vec::from_iter(str::from_utf8(bytes).ok()?.lines());
        let [VERSION, name, recovery_point] = lines[..] else {
            return None;
        };
        Some(DeletedLog {
            path: path.to_owned(),
            dir,
            deletion: Deletion::parse(name)?,
            recovery_point: Offset(recovery_point.parse().ok()?),
            description: None,
            closed_at: Instant::ZERO,
            compaction: None,
        })
    }

    /// Whether its directory has to stay until the backup writer releases it.
    pub fn is_retained(&self) -> bool {
        self.kind() != LogKind::Plain
    }

    pub(super) fn kind(&self) -> LogKind {
        let description = self.description.as_ref();
        description.map_or(LogKind::Tiered, |it| it.kind)
    }

    pub(super) fn name(&self) -> TopicPartition {
        TopicPartition::new(self.deletion.topic.as_str(), self.deletion.id.partition)
    }

    /// Whether the log certainly has every tombstone and marker that was appended after a piece.
    pub(super) fn has_tombstones_after(&self, piece: &Piece) -> bool {
        let age_ms = self.deletion.time.0.saturating_sub(piece.time.0);
        self.compaction.is_some_and(|it| {
            it.cleaned_to <= piece.to && (0..it.delete_retention_ms / 2).contains(&age_ms)
        })
    }

    pub(super) fn save(&self, disk: &dyn Disk) {
        let Some(description) = &self.description else {
            return; // It was read from the file.
        };
        let name = self.deletion.name();
        let text = format!("{VERSION}\n{name}\n{}\n", self.recovery_point);
        let saved = run_blocking(|| {
            replace(
                disk,
                &self.path.join(DESCRIPTION_FILE),
                &description.encode(),
            )?;
            replace(disk, &self.path.join(FILE), text.as_bytes())
        });
        if let Err(error) = saved {
            warn!(
                "A restart would end the final upload of {}: {error}",
                self.name()
            );
        }
    }

    /// If this fails, a restart before the removal of the directory only repeats the upload.
    pub(super) fn mark_uploaded(&self, disk: &dyn Disk) {
        drop(disk.remove_file(&self.path.join(FILE)));
    }

    /// Opens the log with all its records in closed segments.
    pub(super) fn open(&self, disk: &Arc<dyn Disk>, now: Now) -> Result<Log, Error> {
        if !matches!(disk.stat(&self.path), Ok(Some(_))) {
            return Err(Error::local(
                "its directory was removed, probably because the disk was full",
            ));
        }
        let options = LogOptions {
            cleanup: Cleanup {
                delete: false,
                compact: self.kind() == LogKind::Compacted,
            },
            tiering: (self.kind() == LogKind::Tiered).then(Tiering::default),
            ..LogOptions::default()
        };
        let hints = OpenHints {
            clean: false,
            recovery_point: self.recovery_point,
            log_start: self.deletion.log_start,
        };
        let opened = Log::open(disk.clone(), &self.path, self.name(), options, hints, now);
        let (mut log, _) = opened.map_err(Error::local)?;
        log.truncate_to(self.deletion.log_end, now)
            .map_err(Error::local)?;
        log.cover_with_epochs();
        drop(log.roll(now).map_err(Error::local)?);
        Ok(log)
    }
}
