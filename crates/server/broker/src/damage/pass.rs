//! Schedules the passes over a log directory, and keeps their progress across restarts.
//!
//! A pass can take two weeks, so a broker that began again after each restart might never reach its last logs. The
//! progress is only a hint: its file is not synced, and if it is lost or invalid, a new pass begins.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Instant, Now, Offset, Timestamp, TopicIdPartition};
use milena_disk::{commit_staged, read_all, stage};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::Findings;
use super::walk::{Place, Walk};
use crate::dir_index::DirIndex;
use crate::partitions::hosted::Hosted;

const FILE_NAME: &str = "scan-progress.json";
const FILE_BYTES_MAX: u64 = 4096;
const VERSION: u32 = 1;
/// After a start, the replicas need the disk to catch up.
const START_DELAY: Duration = Duration::from_mins(1);
const SAVE_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Serialize, Deserialize)]
struct ProgressFile {
    version: u32,
    pass_began_ms: i64,
    /// The segment that is being checked. `None` if the pass has ended.
    position: Option<StoredPlace>,
}

#[derive(Serialize, Deserialize)]
struct StoredPlace {
    topic_id: String,
    partition: i32,
    offset: i64,
}

impl StoredPlace {
    fn new(place: Place) -> StoredPlace {
        StoredPlace {
            topic_id: place.id.topic_id.to_string(),
            partition: place.id.partition,
            offset: place.offset.0,
        }
    }

    fn parse(&self) -> Option<Place> {
        Some(Place {
            id: TopicIdPartition::new(self.topic_id.parse().ok()?, self.partition),
            offset: Offset(self.offset),
        })
    }
}

/// The latest pass.
#[derive(Clone, Copy)]
struct Progress {
    began_at: Timestamp,
    position: Option<Place>,
}

pub(super) struct Passes {
    findings: Arc<Findings>,
    dir: DirIndex,
    started_at: Instant,
    /// The rest of the running pass.
    walk: Option<Walk>,
    progress: Option<Progress>,
    is_saved: bool,
    saved_at: Instant,
}

impl Passes {
    pub(super) fn load(findings: Arc<Findings>, dir: DirIndex, now: Instant) -> Passes {
        let mut passes = Passes {
            findings,
            dir,
            started_at: now,
            walk: None,
            progress: None,
            is_saved: true,
            saved_at: now,
        };
        passes.progress = passes.read();
        passes
    }

    /// Begins or resumes a pass if one is due, and saves the progress from time to time.
    pub(super) fn poll(&mut self, interval: Duration, now: Now) {
        if now.mono.since(self.saved_at) >= SAVE_INTERVAL {
            self.saved_at = now.mono;
            self.save();
        }
        if self.walk.is_some() || now.mono.since(self.started_at) < START_DELAY.min(interval) {
            return;
        }

        // The clock may have been set back.
        let is_recent =
            |time: Timestamp| Duration::from_millis(now.wall.0.abs_diff(time.0)) < interval;
        let progress = match self.progress {
            Some(progress) if progress.position.is_some() => progress,
            Some(progress) if is_recent(progress.began_at) => return,
            _ => Progress {
                began_at: now.wall,
                position: None,
            },
        };

        let mut walk = Walk::new(&self.findings.partitions, self.dir);
        if let Some(position) = progress.position {
            walk.skip_to(position);
        }
        self.walk = Some(walk);
        self.progress = Some(progress);
        *self.findings.stats(self.dir).pass_began_at() = Some(progress.began_at);
    }

    /// Stops the running pass. The next poll resumes it with the same segment.
    pub(super) fn suspend(&mut self) {
        self.walk = None;
        *self.findings.stats(self.dir).pass_began_at() = None;
    }

    /// Call this when the previous segment is checked.
    pub(super) fn next_segment(&mut self) -> Option<(Arc<Hosted>, Offset)> {
        let next = self.walk.as_mut()?.next_segment(&self.findings.partitions);
        let position = next.as_ref().map(|(hosted, offset)| Place {
            id: hosted.partition.id,
            offset: *offset,
        });

        // A directory without closed segments gets no file.
        let progress = self.progress.as_mut()?;
        self.is_saved &= progress.position == position;
        progress.position = position;

        if next.is_none() {
            self.suspend();
            self.findings.stats(self.dir).passes.increment();
        }
        next
    }

    pub(super) fn save(&mut self) {
        let dir = self.findings.partitions.dirs.get(self.dir);
        let is_writable = !dir.is_offline() && !dir.is_full() && !dir.health.is_stalled();
        let Some(progress) = self.progress.filter(|_| is_writable && !self.is_saved) else {
            return;
        };
        match self.write(progress) {
            Ok(()) => self.is_saved = true,
            Err(error) => warn!("The progress of the scan for damage was not saved: {error}"),
        }
    }

    fn path(&self) -> PathBuf {
        let dir = self.findings.partitions.dirs.get(self.dir);
        dir.log_dir.path().join(FILE_NAME)
    }

    fn write(&self, progress: Progress) -> io::Result<()> {
        let file = ProgressFile {
            version: VERSION,
            pass_began_ms: progress.began_at.0,
            position: progress.position.map(StoredPlace::new),
        };
        let disk = &*self.findings.partitions.dirs.disk;
        stage(disk, &self.path(), &milena_stored_json::to_bytes(&file))?;
        commit_staged(disk, &self.path())
    }

    fn read(&self) -> Option<Progress> {
        let disk = &*self.findings.partitions.dirs.disk;
        let bytes = read_all(disk, &self.path(), FILE_BYTES_MAX).ok()??;
        let file: ProgressFile = milena_stored_json::parse(&bytes).ok()?;
        let position = match file.position {
            Some(stored) => Some(stored.parse()?),
            None => None,
        };
        (file.version == VERSION).then_some(Progress {
            began_at: Timestamp(file.pass_began_ms),
            position,
        })
    }
}
