//! The findings of a log, and the file that keeps them across restarts.
//!
//! The file is in the partition's directory, so it leaves with a replica that is deleted or set aside, and never
//! describes a new copy. It exists only while there are findings. An operator or another release may change the segments
//! while the broker is stopped, so a restored finding is unconfirmed until its segment is checked again.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};

use milena_base::Offset;
use milena_disk::{read_all, replace};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::open::TEXT_BYTES_MAX;
use super::{Log, Shared};
use crate::damage::{Damage, DamageKind};
use crate::error::Fault;
use crate::names::{FINDINGS, FileKind};
use crate::reader::{LogReader, floor};
use crate::segment::{Env, Segment, Status, remove_files};

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct FindingsFile {
    version: u32,
    findings: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The base offset of the segment.
    segment: i64,
    kind: DamageKind,
    first_offset: i64,
    end_offset: i64,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum FileState {
    #[default]
    Absent,
    Holds(Vec<Entry>),
}

impl LogReader {
    /// False if the log has had no finding, suspect segment or epoch fall since it was opened. This takes no lock.
    pub fn was_suspected(&self) -> bool {
        self.shared.env.was_suspected.load(Ordering::Acquire)
    }

    /// Requests a check of the segment that holds `offset`. A caller that cannot parse a slice calls this.
    pub fn suspect(&self, offset: Offset) {
        // At a gap, a read continues in the next segment.
        let slice = self.read(offset, 0, Offset::MAX, false);
        if let Ok(slice) = slice {
            let segments = self.shared.segments.load();
            segments[floor(&segments, slice.segment_base)].suspect();
        }
    }

    /// The base offsets of the segments that wait for a check.
    pub fn suspect_segments(&self) -> Vec<Offset> {
        let segments = self.shared.segments.load();
        let suspects = segments
            .iter()
            .filter(|segment| segment.condition().status == Status::Suspect);
        suspects.map(|segment| segment.base()).collect()
    }

    /// The known damage, in the order of the segments.
    pub fn findings(&self) -> Vec<Damage> {
        let dir = self.shared.env.dir();
        let damage =
            |entry: Entry| Damage::new(&dir, Offset(entry.segment), entry.kind, entry.offsets());
        self.entries().into_iter().map(damage).collect()
    }

    /// The last offset at which a verification has seen the leader epochs fall, unless the earlier records are deleted.
    pub fn epoch_fall(&self) -> Option<Offset> {
        if !self.was_suspected() {
            return None;
        }
        let segments = self.shared.segments.load();
        let last = segments
            .iter()
            .rev()
            .find_map(|segment| segment.condition().epoch_fall);
        last.filter(|offset| *offset > self.log_start())
    }

    /// Whether the log has confirmed damage that only a copy from another replica removes.
    pub fn needs_repair(&self) -> bool {
        !self.confirmed_damage().is_empty()
    }

    /// The kinds of the findings that need no further check.
    pub fn confirmed_damage(&self) -> Vec<DamageKind> {
        let segments = self.shared.segments.load();
        let damaged = segments
            .iter()
            .filter(|segment| segment.condition().status == Status::Damaged);
        let entries = damaged.flat_map(|segment| self.entries_of(segment));
        let start = self.missing_start().map(|missing| missing.kind);
        entries.map(|entry| entry.kind).chain(start).collect()
    }

    /// The base offsets of the segments with confirmed damage.
    pub fn damaged_segments(&self) -> Vec<Offset> {
        let segments = self.shared.segments.load();
        let is_damaged = |segment: &&Arc<Segment>| {
            let status = segment.condition().status;
            status == Status::Damaged && !self.entries_of(segment).is_empty()
        };
        let damaged = segments.iter().filter(is_damaged);
        damaged.map(|segment| segment.base()).collect()
    }

    /// Writes or removes the file of the findings, if they have changed. This waits for the disk.
    pub fn store_findings(&self) -> Result<(), Fault> {
        let entries = self.entries();
        let current = if entries.is_empty() {
            FileState::Absent
        } else {
            FileState::Holds(entries)
        };

        let mut stored = self.shared.lock_stored_findings();
        if *stored != current {
            let env = &self.shared.env;
            env.change_files(|dir| write_findings(env, dir, &current))
                .map_err(|error| env.fault(error))?;
            *stored = current;
        }
        Ok(())
    }

    fn entries(&self) -> Vec<Entry> {
        let segments = self.shared.segments.load();
        let start = self
            .missing_start()
            .map(|missing| Entry::new(&segments[0], missing.kind, &missing.offsets));
        let in_segments = segments.iter().flat_map(|segment| self.entries_of(segment));
        start.into_iter().chain(in_segments).collect()
    }

    /// Damage below the log start offset affects no record.
    fn entries_of(&self, segment: &Segment) -> Vec<Entry> {
        let condition = segment.condition();
        let current = condition
            .findings
            .iter()
            .filter(|(_, offsets)| offsets.end > self.log_start());
        current
            .map(|(kind, offsets)| Entry::new(segment, *kind, offsets))
            .collect()
    }
}

impl Entry {
    fn new(segment: &Segment, kind: DamageKind, offsets: &Range<Offset>) -> Entry {
        Entry {
            segment: segment.base().0,
            kind,
            first_offset: offsets.start.0,
            end_offset: offsets.end.0,
        }
    }

    fn offsets(&self) -> Range<Offset> {
        Offset(self.first_offset)..Offset(self.end_offset)
    }

    /// The segment and the kind of this finding after a restart. A damaged segment that is gone has left a hole after
    /// its predecessor. Below the gap marker, nothing else tells that from compaction.
    fn place_in<'a>(&self, segments: &'a [Arc<Segment>]) -> Option<(&'a Arc<Segment>, DamageKind)> {
        let base = Offset(self.segment);
        let at = floor(segments, base);
        let segment = &segments[at];
        let is_between_segments = segment.base() < base && at + 1 < segments.len();

        match self.kind {
            DamageKind::MissingStart => None,
            kind if segment.base() == base => Some((segment, kind)),
            // Compaction continues after these findings, so it may have removed the segment.
            kind if kind == DamageKind::LeaderEpoch || kind.file() != FileKind::Log => None,
            _ => is_between_segments.then_some((segment, DamageKind::MissingRecords)),
        }
    }
}

/// Where a log began before it lost its first segments. After a crash, only the findings show that loss.
fn start_before_losses(entries: &[Entry], log_start: Offset) -> Offset {
    let mut start = log_start;
    for entry in entries.iter().rev() {
        let offsets = entry.offsets();
        let is_missing = matches!(
            entry.kind,
            DamageKind::MissingStart | DamageKind::MissingFile
        );
        if is_missing && offsets.start >= Offset::ZERO && offsets.end == start {
            start = offsets.start;
        }
    }
    start
}

impl Shared {
    fn lock_stored_findings(&self) -> MutexGuard<'_, FileState> {
        self.stored_findings
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

fn write_findings(env: &Env, dir: &Path, state: &FileState) -> io::Result<()> {
    let path = dir.join(FINDINGS);
    let FileState::Holds(entries) = state else {
        return remove_files(&*env.disk, &[path]);
    };
    let file = FindingsFile {
        version: VERSION,
        findings: entries.clone(),
    };
    replace(&*env.disk, &path, &milena_stored_json::to_bytes(&file))
}

fn read_findings(env: &Env) -> io::Result<Vec<Entry>> {
    let path = env.dir().join(FINDINGS);
    let bytes = read_all(&*env.disk, &path, TEXT_BYTES_MAX)?.unwrap_or_default();
    let file: FindingsFile = milena_stored_json::parse(&bytes)?;
    if file.version != VERSION {
        return Err(io::Error::other(format!(
            "version {} is unknown",
            file.version
        )));
    }
    Ok(file.findings)
}

/// Adds a finding to the file of a log that is being opened. An unreadable file stays, because it makes all segments
/// suspect.
pub(super) fn store_before_load(env: &Env, segment: &Segment, damage: &Damage) -> io::Result<()> {
    let has_file = env
        .disk
        .list(&env.dir())?
        .iter()
        .any(|entry| entry.name == FINDINGS);
    let stored = if has_file {
        read_findings(env)
    } else {
        Ok(Vec::new())
    };
    let Ok(mut entries) = stored else {
        return Ok(());
    };
    entries.push(Entry::new(segment, damage.kind, &damage.offsets));
    write_findings(env, &env.dir(), &FileState::Holds(entries))
}

impl Log {
    /// Reads the file of a log that was just opened.
    pub(super) fn restore_findings(&mut self) {
        let segments = self.shared.segments.load_full();
        let entries = read_findings(&self.shared.env).unwrap_or_else(|error| {
            let path = self.dir().join(FINDINGS);
            warn!(
                "Cannot read {}, so all segments of its log are checked: {error}",
                path.display()
            );
            segments.iter().for_each(|segment| segment.suspect());
            Vec::new()
        });

        self.mark_missing_from(start_before_losses(&entries, self.log_start()));
        for entry in &entries {
            if let Some((segment, kind)) = entry.place_in(&segments) {
                segment.condition().findings.insert(kind, entry.offsets());
                segment.suspect();
            }
        }

        // Even if no entry applies any more, the file has to be removed.
        self.shared.env.was_suspected.store(true, Ordering::Release);
        *self.shared.lock_stored_findings() = FileState::Holds(entries);
    }
}
