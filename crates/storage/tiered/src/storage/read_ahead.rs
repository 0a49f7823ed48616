//! Downloads what a sequential reader needs next, in its segment and the following ones.
//!
//! A reader's window grows with what it has read whenever it has to wait for the store, so a slow reader keeps a small
//! one. The reader has earned the first part of its window by what it has consumed. The rest is borrowed from the
//! broker's [`Budget`](super::budget::Budget).

use std::ops::Range;
use std::sync::Arc;

use super::cache::{Cache, Lookup, Part, segment_key};
use super::download::{DOWNLOAD_BYTES_MAX, Job, Layout};
use super::{SegmentLookup, Shared};
use crate::SegmentMetadata;

/// Sustains about 500 MB/s if a request takes 50 ms.
const WINDOW_BYTES_MAX: u64 = 28 << 20;
/// The window of a waiting reader is this multiple of what it has consumed. It at least doubles with each round trip.
const WINDOW_FACTOR: u64 = 3;
/// A reader earns this fraction of what it has consumed, so wherever it stops, that part wastes less than a tenth.
const EARNED_DIVISOR: u64 = 11;
/// Manifests are requested this many windows ahead, because they must arrive a round trip before their records.
const MANIFEST_WINDOWS: u64 = 3;
/// Limits the work of a read if segments are tiny.
const FOLLOWING_SEGMENTS_MAX: usize = 64;

/// What one reader has read in sequence, also in earlier segments.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    consumed_bytes: u64,
    window_bytes: u64,
}

impl Progress {
    pub fn record_consumed(&mut self, bytes: usize) {
        self.consumed_bytes += bytes as u64;
    }

    pub fn record_wait(&mut self) {
        self.window_bytes = self.consumed_bytes * WINDOW_FACTOR;
    }
}

/// One round of read-ahead. Positions count from the start of the reader's segment, and continue in the following ones.
pub(super) struct ReadAhead {
    pub position: u64,
    pub progress: Progress,
    /// The reader's part of the cache.
    pub cache_share: usize,
    /// The size of the reader's own downloads.
    pub download_bytes: usize,
    pub is_waiting: bool,
}

impl ReadAhead {
    pub fn start(&self, shared: &Arc<Shared>, segment: &SegmentMetadata, lookup: &SegmentLookup) {
        if self.window() < self.download_bytes as u64 {
            return;
        }
        let following = self.following_segments(segment, lookup);
        shared.with_cache(|cache| {
            let mut base = 0;
            let mut previous = None::<&SegmentMetadata>;
            let mut is_filling = true;
            for segment in std::iter::once(segment).chain(&following) {
                // In a segment that overlaps the previous one, the reader continues at an unknown position.
                is_filling &= previous.is_none_or(|it| segment.start_offset > it.end_offset);
                let layout = layout_or_request(cache, segment);
                is_filling &= layout
                    .filter(|_| is_filling)
                    .is_some_and(|layout| self.fill(cache, &layout, segment, base));
                base += u64::from(segment.size);
                previous = Some(segment);
            }
        });
    }

    fn earned(&self) -> u64 {
        self.progress.consumed_bytes / EARNED_DIVISOR
    }

    fn window(&self) -> u64 {
        let window = self.progress.window_bytes.max(self.earned());
        window.min(self.cache_share as u64).min(WINDOW_BYTES_MAX)
    }

    /// The segments after the reader's whose manifests are needed soon.
    fn following_segments(
        &self,
        segment: &SegmentMetadata,
        lookup: &SegmentLookup,
    ) -> Vec<SegmentMetadata> {
        let horizon = self.position + self.window() * MANIFEST_WINDOWS;
        let mut following = Vec::new();
        let mut end = u64::from(segment.size);
        while end < horizon
            && following.len() < FOLLOWING_SEGMENTS_MAX
            && let Some(next) = lookup(following.last().unwrap_or(segment).end_offset + 1)
        {
            end += u64::from(next.size);
            following.push(next);
        }
        following
    }

    /// Requests the missing parts of the window in the segment that starts at `base`. Returns whether none is left.
    fn fill(
        &self,
        cache: &mut Cache,
        layout: &Arc<Layout>,
        segment: &SegmentMetadata,
        base: u64,
    ) -> bool {
        let in_segment = |position: u64| position.saturating_sub(base).min(segment.size.into());
        let rounded_down = |end: u64| match in_segment(end) as u32 {
            end if end == segment.size => end,
            end => end / layout.unit() * layout.unit(),
        };
        let window_end = rounded_down(self.position + self.window());
        let earned_end = self.position + self.earned();
        let mut start = in_segment(self.position) as u32;
        while let Some(gap) = cache.first_gap(segment_key(segment), start..window_end) {
            let borrowed_from = earned_end.max(base + u64::from(gap.start));
            let available = cache.budget.available(self.progress.window_bytes as usize);
            let limit = rounded_down(borrowed_from + available as u64).min(window_end);
            let end = limit
                .min(gap.end)
                .min(gap.start + DOWNLOAD_BYTES_MAX as u32);
            if end <= gap.start {
                return false;
            }
            let piece = layout.aligned(gap.start..end);
            // A short piece at the limit is postponed until it has grown.
            let is_short =
                piece.end == limit && limit < segment.size && self.is_short(&piece, base);
            let borrowed = (base + u64::from(piece.end)).saturating_sub(borrowed_from);
            let job = Job::Records(layout.clone(), piece.clone());
            if is_short || piece.start != gap.start || !cache.request_ahead(job, borrowed as usize)
            {
                return false;
            }
            start = piece.end;
        }
        true
    }

    /// Larger windows are filled with fewer, larger requests, unless that would leave a waiting reader's partly empty.
    fn is_short(&self, piece: &Range<u32>, base: u64) -> bool {
        let distance = (base + u64::from(piece.end) - self.position) as usize;
        let preferred = if self.is_waiting { 0 } else { distance / 4 };
        piece.len() < preferred.max(self.download_bytes).min(DOWNLOAD_BYTES_MAX)
    }
}

/// The layout of a segment if it is cached. Otherwise its manifest is requested.
fn layout_or_request(cache: &mut Cache, segment: &SegmentMetadata) -> Option<Arc<Layout>> {
    match cache.metadata((segment_key(segment), Part::Manifest)) {
        Some(Lookup::Ready(layout)) => Some(layout.into_layout()),
        Some(Lookup::Loading(_)) => None,
        None => {
            cache.request_ahead(Job::Manifest(Box::new(segment.clone())), 0);
            None
        }
    }
}
