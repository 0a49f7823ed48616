//! The first phase of opening a log: normalizes the files in its directory. Before they are listed, interrupted work is
//! finished or removed: files that wait for their deletion, and the output of a cleaning or a split.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use milena_base::{Offset, reached};
use milena_disk::DirEntry;

use super::wide::Splitter;
use crate::log::Segments;
use crate::log::gaps::gaps_allowed_by;
use crate::log::kept_tails::KeptTail;
use crate::log::purge::purge_offset_in;
use crate::names::{
    CLEANED, DELETED, FINDINGS, FileKind, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, SWAP,
    leading_offset,
};
use crate::segment::scan::{Scan, Step};
use crate::segment::{
    Env, FileLens, OFFSET_ENTRY_BYTES, Segment, TIME_ENTRY_BYTES, TXN_ENTRY_BYTES, parse_abort_flag,
};

#[derive(Debug, Default)]
pub(super) struct Listing {
    /// Whether the directory was just created.
    pub is_new: bool,
    pub segments: BTreeMap<Offset, FileLens>,
    pub snapshots: BTreeSet<Offset>,
    /// The segments that had a transaction index.
    pub abort_flags: BTreeSet<Offset>,
    pub kept_tails: Vec<KeptTail>,
    pub epochs_len: Option<u64>,
    pub metadata_len: Option<u64>,
    pub has_findings: bool,
    /// The offset up to which gaps are allowed, if there is a gap marker file.
    pub gaps_allowed_to: Option<Offset>,
    pub purge_offset: Option<Offset>,
}

impl Listing {
    /// Whether the segment at `base` lacks an index file.
    pub fn lacks_index(&self, base: Offset) -> bool {
        let lens = &self.segments[&base];
        lens.offset_index.is_none() || lens.time_index.is_none() || self.lacks_txn_index(base)
    }

    /// Whether an index file of the segment at `base` is missing, or has an impossible length.
    pub fn has_damaged_index(&self, base: Offset) -> bool {
        !are_plausible(&self.segments[&base]) || self.lacks_txn_index(base)
    }

    fn lacks_txn_index(&self, base: Offset) -> bool {
        self.segments[&base].txn_index == 0 && self.abort_flags.contains(&base)
    }

    /// Each closed segment ends where the next one begins.
    fn to_segments(&self, env: &Arc<Env>) -> Segments {
        let mut segments = Segments::new();
        let mut next_bases = self.segments.keys().skip(1);
        for (base, lens) in &self.segments {
            if self.lacks_txn_index(*base) {
                reached("a start rebuilds a transaction index that has vanished");
            }
            let furthest = *base + (i64::from(i32::MAX) + 1);
            let next = next_bases
                .next()
                .map_or(*base, |next| (*next).min(furthest));
            segments.push(Arc::new(Segment::from_files(env, *base, *lens, next)));
        }
        segments
    }
}

/// Returns the files and the segments of a log. Its directory is created if it is missing.
pub(super) fn normalize(env: &Arc<Env>, recovery_point: Offset) -> io::Result<(Listing, Segments)> {
    // The clean-up completes each split, and the second part may need another one.
    loop {
        let listing = match clean_up_and_list(env) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                env.disk.create_dir_all(&env.dir())?;
                Listing {
                    is_new: true,
                    ..Listing::default()
                }
            }
            found => found?,
        };
        let segments = listing.to_segments(env);
        if !split_first_wide(env, &segments, recovery_point)? {
            return Ok((listing, segments));
        }
    }
}

/// Returns whether there was a closed segment to split.
fn split_first_wide(
    env: &Env,
    segments: &[Arc<Segment>],
    recovery_point: Offset,
) -> io::Result<bool> {
    for index in 0..segments.len() {
        if Splitter::new(env, &segments[index..], recovery_point).split_if_wide()? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a segment's index files have a possible length.
fn are_plausible(lens: &FileLens) -> bool {
    let is_aligned = |len: u64, entry: usize| len.is_multiple_of(entry as u64);
    lens.offset_index
        .is_some_and(|len| is_aligned(len, OFFSET_ENTRY_BYTES))
        && lens
            .time_index
            .is_some_and(|len| is_aligned(len, TIME_ENTRY_BYTES))
        && is_aligned(lens.txn_index, TXN_ENTRY_BYTES)
        && lens.log <= i32::MAX as u64
}

fn clean_up_and_list(env: &Env) -> io::Result<Listing> {
    let mut entries = env.disk.list(&env.dir())?;
    let interrupted = |entry: &DirEntry| {
        [DELETED, CLEANED, SWAP]
            .iter()
            .any(|suffix| entry.name.ends_with(suffix))
    };
    if entries.iter().any(interrupted) {
        clean_up(env, &entries)?;
        entries = env.disk.list(&env.dir())?;
    }
    let mut listing = Listing::default();
    let mut orphans = BTreeMap::new();
    for entry in entries.iter().filter(|entry| !entry.is_dir) {
        add_entry(&mut listing, &mut orphans, entry);
    }
    // In descending order, the highest purge offset comes first.
    for ((kind, base), len) in orphans.into_iter().rev() {
        let purge_offset = purge_offset_in(kind, base).filter(|_| listing.purge_offset.is_none());
        match listing.segments.get_mut(&base) {
            Some(lens) => set_len(lens, kind, len),
            None if purge_offset.is_some() => listing.purge_offset = purge_offset,
            // An index without its log file comes from an interrupted deletion.
            None => env.disk.remove_file(&kind.path(&env.dir(), base))?,
        }
    }
    Ok(listing)
}

fn add_entry(
    listing: &mut Listing,
    indexes: &mut BTreeMap<(FileKind, Offset), u64>,
    entry: &DirEntry,
) {
    match FileKind::parse(&entry.name) {
        Some((FileKind::Log, base)) => {
            listing.segments.entry(base).or_default().log = entry.len;
        }
        Some((FileKind::ProducerSnapshot, offset)) => {
            listing.snapshots.insert(offset);
        }
        Some((kind, base)) => match gaps_allowed_by(kind, base) {
            Some(upto) => listing.gaps_allowed_to = Some(upto),
            None => drop(indexes.insert((kind, base), entry.len)),
        },
        None if entry.name == LEADER_EPOCH_CHECKPOINT => listing.epochs_len = Some(entry.len),
        None if entry.name == PARTITION_METADATA => listing.metadata_len = Some(entry.len),
        None if entry.name == FINDINGS => listing.has_findings = true,
        None => {
            listing.abort_flags.extend(parse_abort_flag(&entry.name));
            listing.kept_tails.extend(KeptTail::parse(&entry.name));
        }
    }
}

fn set_len(lens: &mut FileLens, kind: FileKind, len: u64) {
    match kind {
        FileKind::OffsetIndex => lens.offset_index = Some(len),
        FileKind::TimeIndex => lens.time_index = Some(len),
        FileKind::TxnIndex => lens.txn_index = len,
        FileKind::Log => lens.log = len,
        FileKind::ProducerSnapshot => {}
    }
}

/// Finishes or removes interrupted cleanings. A `.swap` file is complete, and replaces the segments with the same
/// offsets. But a `.cleaned` file with a smaller offset shows that the group of `.swap` files is incomplete.
fn clean_up(env: &Env, entries: &[DirEntry]) -> io::Result<()> {
    let mut swaps = Vec::new();
    let mut cleaned = Vec::new();
    let mut first_cleaned = Offset::MAX;
    for entry in entries.iter().filter(|entry| !entry.is_dir) {
        let name = entry.name.as_str();
        if name.ends_with(DELETED) && !name.ends_with(".checkpoint.deleted") {
            env.disk.remove_file(&env.dir().join(name))?;
        } else if name.ends_with(CLEANED) {
            let offset = leading_offset(name).unwrap_or(Offset::ZERO);
            first_cleaned = first_cleaned.min(offset);
            cleaned.push(entry);
        } else if name.ends_with(SWAP) {
            swaps.push(entry);
        }
    }
    let (complete, partial): (Vec<_>, Vec<_>) = swaps
        .into_iter()
        .partition(|entry| leading_offset(&entry.name).is_some_and(|at| at < first_cleaned));
    if !complete.is_empty() {
        reached("a start finishes the replacement of a cleaned segment");
    }
    if !cleaned.is_empty() {
        reached("a start removes the output of an interrupted cleaning");
    }
    remove(env, &partial)?;
    // The `.cleaned` files are removed after the `.swap` files, durably. If this is interrupted, the next start still
    // sees that the group is incomplete.
    if !partial.is_empty() {
        env.disk.sync_dir(&env.dir())?;
    }
    remove(env, &cleaned)?;
    if let Some(covered) = covered_by(env, &complete)? {
        let is_replaced = |entry: &&DirEntry| {
            // The new segment begins with the same producer state, and its next repair needs that.
            let first_snapshot = (FileKind::ProducerSnapshot, covered.start);
            let parsed = FileKind::parse(&entry.name).filter(|it| *it != first_snapshot);
            !entry.is_dir && parsed.is_some_and(|(_, offset)| covered.contains(&offset))
        };
        let replaced: Vec<&DirEntry> = entries.iter().filter(is_replaced).collect();
        remove(env, &replaced)?;
        // As in `Log::replace_segments`: the old segments must not come back after `.swap` has lost its suffix.
        env.disk.sync_dir(&env.dir())?;
    }
    rename_swaps(env, &complete)
}

fn remove(env: &Env, entries: &[&DirEntry]) -> io::Result<()> {
    entries
        .iter()
        .try_for_each(|entry| env.disk.remove_file(&env.dir().join(&entry.name)))
}

/// The offsets of the batches in the `.swap` files.
fn covered_by(env: &Env, swaps: &[&DirEntry]) -> io::Result<Option<std::ops::Range<Offset>>> {
    let mut covered: Option<std::ops::Range<Offset>> = None;
    for entry in swaps {
        let plain = entry.name.strip_suffix(SWAP).unwrap_or(&entry.name);
        let Some((FileKind::Log, base)) = FileKind::parse(plain) else {
            continue;
        };
        let path = env.dir().join(&entry.name);
        let file = env.disk.open(&path, milena_disk::OpenMode::Read)?;
        let mut scan = Scan::large(file, 0, entry.len.min(i32::MAX as u64) as u32);
        // A `.swap` file without batches still replaces the segment of the same name.
        let mut next = base + 1;
        while let Step::Batch(batch) = scan.step()? {
            next = batch.last_offset + 1;
        }
        covered = Some(match covered {
            Some(range) => range.start.min(base)..range.end.max(next),
            None => base..next,
        });
    }
    Ok(covered)
}

fn rename_swaps(env: &Env, swaps: &[&DirEntry]) -> io::Result<()> {
    for entry in swaps {
        let plain = entry.name.strip_suffix(SWAP).unwrap_or(&entry.name);
        env.disk
            .rename(&env.dir().join(&entry.name), &env.dir().join(plain))?;
    }
    Ok(())
}
