//! Reads batches through the cache, and reads ahead of sequential readers.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{Epoch, Offset, Timestamp};
use milena_log::{FoundOffset, parse_time_index};
use milena_records::{LOG_OVERHEAD_BYTES, Limits, batches};

use super::cache::{Cache, DELIVERED_LEASE, Lookup, Part, SegmentKey, segment_key};
use super::download::{Job, Layout};
use super::scan::{BatchLocation, Scan, Selected, Step};
use super::streams::Cursor;
use super::{IndexKind, RecordRange, RemoteError, RemoteRecords, Shared};
use crate::objects::{Invalid, ObjectKeys};
use crate::store::lock;
use crate::{SegmentMetadata, StoreError};

const DOWNLOAD_BYTES_MIN: usize = 32 << 10;
/// Also the most that one read returns, unless its first batch is larger.
const DOWNLOAD_BYTES_MAX: usize = 4 << 20;
/// Sustains about 500 MB/s if a request takes 50 ms.
const AHEAD_BYTES_MAX: usize = 28 << 20;
/// Read-ahead is at most this fraction of what the reader has consumed, so wherever the reader stops, less than a tenth
/// was downloaded in vain.
const AHEAD_DIVISOR: u64 = 11;
/// The size of a read while unsent responses hold all the memory that they may.
const SMALL_READ_BYTES: usize = 256 << 10;
/// The bytes that a search for a timestamp reads at once.
const SEARCH_BYTES: u32 = 64 << 10;

struct Read<'a> {
    shared: &'a Arc<Shared>,
    scan: Scan<'a>,
    key: SegmentKey,
    location: BatchLocation,
    /// The bytes of the segment from the place on.
    buffered: Bytes,
    /// The size of the allocation that `buffered` keeps alive.
    pinned: usize,
    sequential_bytes: u64,
}

pub(super) async fn read(
    shared: &Arc<Shared>,
    segment: &SegmentMetadata,
    next: Option<&SegmentMetadata>,
    range: RecordRange,
) -> Result<RemoteRecords, RemoteError> {
    let (mut read, is_located) = Read::begin(shared, segment, range);
    if !is_located {
        let index = index_or_empty(shared.index(segment, IndexKind::Offset).await)?;
        read.location = BatchLocation::from_index(segment, &index, range.offset);
    }
    // Every round adds bytes or moves the place forward, except for the one return to the start.
    loop {
        match read.step(0) {
            Ok(Step::Done(selected)) => return Ok(read.finish(selected, next)),
            Ok(Step::Need(bytes)) => read.download(bytes).await?,
            Err(reason) => {
                let error = shared.reject(segment, ObjectKeys::log, reason);
                if !read.location.is_hint() {
                    return Err(error);
                }
                (read.location, read.buffered) = (BatchLocation::start(segment), Bytes::new());
            }
        }
    }
}

pub(super) fn read_cached(
    shared: &Arc<Shared>,
    segment: &SegmentMetadata,
    next: Option<&SegmentMetadata>,
    range: RecordRange,
) -> Option<RemoteRecords> {
    let (mut read, is_located) = Read::begin(shared, segment, range);
    if !is_located {
        let key = (read.key, Part::Index(IndexKind::Offset));
        let Lookup::Ready(index) = shared.with_cache(|cache| cache.metadata(key))? else {
            return None;
        };
        read.location = BatchLocation::from_index(segment, &index.into_bytes(), range.offset);
    }
    let mut needed = 0;
    // A few rounds cover a skipped batch and a large first one, and limit the time on a network thread.
    for _ in 0..4 {
        // `read` reports a corrupt batch and drops it from the cache.
        match read.step(needed).ok()? {
            Step::Done(selected) => return Some(read.finish(selected, next)),
            Step::Need(bytes) => needed = bytes,
        }
    }
    None
}

/// An offset or time index only speeds up a search, so a damaged one is treated as empty.
fn index_or_empty(index: Result<Option<Bytes>, RemoteError>) -> Result<Bytes, RemoteError> {
    match index {
        Err(RemoteError::Corrupt { .. } | RemoteError::Store(StoreError::NotFound(_))) => {
            Ok(Bytes::new())
        }
        index => Ok(index?.unwrap_or_default()),
    }
}

impl<'a> Read<'a> {
    /// Also returns whether the place is known without the index.
    fn begin(
        shared: &'a Arc<Shared>,
        segment: &'a SegmentMetadata,
        range: RecordRange,
    ) -> (Read<'a>, bool) {
        let (key, now) = (segment_key(segment), shared.runtime.now().mono);
        let cursor = lock(&shared.streams).begin(key, range.offset, now);
        if let Some(Cursor {
            segment, returned, ..
        }) = cursor.clone()
        {
            shared.with_cache(|cache| cache.release(segment, returned, Duration::ZERO));
        }
        let location = match &cursor {
            Some(cursor) if cursor.segment == key => {
                Some(BatchLocation::at(cursor.returned.end, cursor.offset))
            }
            _ => (range.offset <= segment.start_offset).then(|| BatchLocation::start(segment)),
        };
        let batch_bytes_max = shared.settings.batch_bytes_max;
        let read = Read {
            shared,
            scan: Scan {
                segment,
                range,
                batch_bytes_max,
            },
            key,
            location: location.unwrap_or(BatchLocation::start(segment)),
            buffered: Bytes::new(),
            pinned: 0,
            sequential_bytes: cursor.map_or(0, |cursor| cursor.sequential_bytes),
        };
        (read, location.is_some())
    }

    fn buffered_end(&self) -> u32 {
        self.location.position + self.buffered.len() as u32
    }

    fn response_bytes(&self) -> usize {
        (self.scan.range.bytes_max as usize).min(DOWNLOAD_BYTES_MAX)
    }

    /// The part of the cache for one partition. Half of the cache is divided among those that are being read.
    fn cache_share(&self) -> usize {
        self.shared.settings.cache_bytes / 2 / lock(&self.shared.streams).active()
    }

    fn download_bytes(&self) -> usize {
        self.response_bytes()
            .min(self.cache_share())
            .max(DOWNLOAD_BYTES_MIN)
    }

    /// Takes bytes from the cache, at least `needed` if it has them, and selects batches from them.
    fn step(&mut self, needed: usize) -> Result<Step, Invalid> {
        if self.scan.range.at_least_one {
            let available = lock(&self.shared.cache)
                .loans
                .available()
                .max(SMALL_READ_BYTES);
            self.scan.range.bytes_max = available.min(self.scan.range.bytes_max as usize) as u32;
        }
        let target_bytes = needed.max(self.response_bytes()) + LOG_OVERHEAD_BYTES;
        // A single extent is shared instead of copied, which is worth a somewhat shorter response.
        let sufficient_bytes = needed.max(self.response_bytes() / 4 * 3) + LOG_OVERHEAD_BYTES;
        let is_shared = |parts: usize, length: usize| parts == 1 && length >= sufficient_bytes;
        let buffered_parts = usize::from(!self.buffered.is_empty());
        let (key, mut position, mut length) = (self.key, self.buffered_end(), self.buffered.len());
        let mut extents = Vec::new();
        self.shared.with_cache(|cache| {
            while length < target_bytes
                && !is_shared(buffered_parts + extents.len(), length)
                && let Some((start, Lookup::Ready(value))) = cache.extent(key, position)
            {
                let bytes = value.into_bytes();
                let skip = (position - start) as usize;
                length += bytes.len() - skip;
                position = start + bytes.len() as u32;
                extents.push((bytes, skip));
            }
        });
        self.append(&extents, target_bytes);
        let before = self.location.position;
        let step = self.scan.select(&mut self.location, &self.buffered);
        self.buffered = self
            .buffered
            .slice((self.location.position - before) as usize..);
        if self.location.position > before {
            let skipped = before..self.location.position;
            self.shared
                .with_cache(|cache| cache.release(key, skipped, DELIVERED_LEASE));
        }
        step
    }

    /// Appends extents, each without its first bytes, up to a length of `target_bytes`. One extent alone is not copied.
    fn append(&mut self, extents: &[(Bytes, usize)], target_bytes: usize) {
        match extents {
            [] => {}
            [(bytes, skip)] if self.buffered.is_empty() => {
                self.buffered = bytes.slice(*skip..bytes.len().min(skip + target_bytes));
                self.pinned = bytes.len();
            }
            _ => {
                let added: usize = extents.iter().map(|(bytes, skip)| bytes.len() - skip).sum();
                let length = target_bytes.min(self.buffered.len() + added);
                let mut joined = Vec::with_capacity(length);
                joined.extend_from_slice(&self.buffered);
                for (bytes, skip) in extents {
                    let end = bytes.len().min(skip + length - joined.len());
                    joined.extend_from_slice(&bytes[*skip..end]);
                }
                (self.buffered, self.pinned) = (joined.into(), length);
            }
        }
    }

    /// Waits for the bytes after those that are held, of which `needed` in all are required.
    async fn download(&mut self, needed: usize) -> Result<(), RemoteError> {
        let (shared, key, position) = (self.shared, self.key, self.buffered_end());
        // The next batch's size comes along, so that each of a series of large batches takes one request.
        let needed = needed + LOG_OVERHEAD_BYTES;
        let mut extent = shared.with_cache(|cache| cache.extent(key, position));
        if !matches!(extent, Some((_, Lookup::Ready(_)))) {
            self.release_buffered();
        }
        if extent.is_none() {
            let layout = shared.layout(self.scan.segment).await?;
            let missing = needed.max(self.download_bytes()) - self.buffered.len();
            let missing = missing
                .min(DOWNLOAD_BYTES_MAX)
                .min(shared.settings.cache_bytes / 4);
            let end = (position + missing.max(1) as u32).min(self.scan.segment.size);
            extent = Some(shared.with_cache(|cache| request(cache, key, layout, position..end))?);
        }
        if let Some((start, found)) = extent {
            let bytes = found.wait().await?.into_bytes();
            let target_bytes = needed.max(self.response_bytes() + LOG_OVERHEAD_BYTES);
            self.append(&[(bytes, (position - start) as usize)], target_bytes);
        }
        Ok(())
    }

    /// Keeps only a copy of an incomplete batch while waiting, so that the cache can reuse the memory of its extents.
    fn release_buffered(&mut self) {
        if self.buffered.is_empty() {
            self.buffered = Bytes::new();
            return;
        }
        self.buffered = unpinned(self.buffered.clone(), self.pinned);
        let (key, buffered) = (self.key, self.location.position..self.buffered_end());
        self.shared.with_cache(|cache| {
            cache.release(key, buffered.clone(), DELIVERED_LEASE);
            cache.split_tail(key, buffered.start);
        });
    }

    fn finish(self, selected: Selected, next: Option<&SegmentMetadata>) -> RemoteRecords {
        let (key, returned) = (self.key, selected.bytes);
        let Some(offset) = selected.next_offset else {
            return RemoteRecords::default();
        };
        let sequential_bytes = self.sequential_bytes + returned.len() as u64;
        lock(&self.shared.streams).add(Cursor {
            segment: key,
            offset,
            returned: returned.clone(),
            sequential_bytes,
        });
        let window = ((sequential_bytes / AHEAD_DIVISOR) as usize)
            .min(self.cache_share())
            .min(AHEAD_BYTES_MAX);
        let read_ahead = ReadAhead {
            download_bytes_min: self
                .download_bytes()
                .max(window / 4)
                .min(DOWNLOAD_BYTES_MAX) as u32,
            window: window as u32,
        };
        let batches = self.lend(&returned);
        self.shared.with_cache(|cache| {
            cache.release(key, returned.clone(), DELIVERED_LEASE);
            cache.split_tail(key, returned.end);
            read_ahead.start(cache, self.scan.segment, returned.end, next);
        });
        RemoteRecords {
            batches,
            next_offset: Some(offset),
        }
    }

    /// The held bytes that are returned. They count against the cache's limit until the reader drops them.
    fn lend(&self, returned: &Range<u32>) -> Bytes {
        let bytes = self.buffered.slice(..returned.len());
        let mut cache = lock(&self.shared.cache);
        let loans = cache.loans.clone();
        let may_pin = bytes.len() >= self.pinned / 8 && self.pinned <= loans.available();
        if let Some(shared) = cache.lend(self.key, returned.start, &bytes, may_pin) {
            return shared;
        }
        drop(cache);
        let (size, bytes) = if may_pin {
            (self.pinned, bytes)
        } else {
            (bytes.len(), Bytes::copy_from_slice(&bytes))
        };
        let loan = loans.open(size);
        loan.mark_uncached();
        loan.attach(bytes)
    }
}

/// Copies a small part of a large allocation, so that it does not keep the allocation alive after its eviction.
fn unpinned(bytes: Bytes, pinned: usize) -> Bytes {
    if bytes.len() < pinned / 8 {
        Bytes::copy_from_slice(&bytes)
    } else {
        bytes
    }
}

/// The extent at the start of `range`, which is requested unless another reader has done so.
fn request(
    cache: &mut Cache,
    key: SegmentKey,
    layout: Arc<Layout>,
    range: Range<u32>,
) -> Result<(u32, Lookup), RemoteError> {
    if let Some(extent) = cache.extent(key, range.start) {
        return Ok(extent);
    }
    let range = layout.aligned(cache.first_gap(key, range.clone()).unwrap_or(range));
    Ok((range.start, cache.request(Job::Records(layout, range))?))
}

struct ReadAhead {
    /// How far to read ahead.
    window: u32,
    download_bytes_min: u32,
}

impl ReadAhead {
    fn start(
        &self,
        cache: &mut Cache,
        segment: &SegmentMetadata,
        position: u32,
        next: Option<&SegmentMetadata>,
    ) {
        if self.window < self.download_bytes_min {
            return;
        }
        let end = position + self.window;
        self.fill(cache, segment, position..end);
        // In a segment that overlaps this one, the reader continues at an unknown position.
        if let Some(next) = next.filter(|next| next.start_offset > segment.end_offset)
            && end > segment.size
        {
            self.fill(cache, next, 0..end - segment.size);
        }
    }

    fn fill(&self, cache: &mut Cache, segment: &SegmentMetadata, range: Range<u32>) {
        let key = segment_key(segment);
        let layout = match cache.metadata((key, Part::Manifest)) {
            Some(Lookup::Ready(layout)) => layout.into_layout(),
            Some(Lookup::Loading(_)) => return,
            None => {
                cache.request_ahead(Job::Manifest(Box::new(segment.clone())));
                return;
            }
        };
        let (unit, mut start) = (layout.unit(), range.start);
        let end = if range.end < segment.size {
            range.end / unit * unit
        } else {
            segment.size
        };
        while let Some(gap) = cache.first_gap(key, start..end) {
            let piece = gap.start..gap.end.min(gap.start + DOWNLOAD_BYTES_MAX as u32);
            let piece = layout.aligned(piece);
            // A short piece at the end of the window waits until it has grown.
            let is_short = piece.end == end
                && end < segment.size
                && (piece.len() as u32) < self.download_bytes_min;
            start = piece.end;
            let job = Job::Records(layout.clone(), piece.clone());
            if is_short || piece.start != gap.start || cache.request_ahead(job).is_none() {
                return;
            }
        }
    }
}

pub(super) async fn find_timestamp(
    shared: &Arc<Shared>,
    segment: &SegmentMetadata,
    timestamp: Timestamp,
    from: Offset,
) -> Result<Option<FoundOffset>, RemoteError> {
    let index = index_or_empty(shared.index(segment, IndexKind::Timestamp).await)?;
    let entries = parse_time_index(&index).unwrap_or_default();
    let earlier = entries
        .into_iter()
        .rfind(|entry| entry.timestamp < timestamp);
    let hint = earlier.map(|entry| entry.offset(segment.start_offset));
    let mut range = RecordRange {
        offset: from.max(
            hint.filter(|hint| *hint <= segment.end_offset)
                .unwrap_or(from),
        ),
        bound: Offset::MAX,
        bytes_max: SEARCH_BYTES,
        at_least_one: true,
    };
    let mut found = None;
    while found.is_none() && range.offset <= segment.end_offset {
        let records = read(shared, segment, None, range).await?;
        found = first_record(records.batches, timestamp, from)
            .map_err(|reason| shared.reject(segment, ObjectKeys::log, reason))?;
        range.offset = records.next_offset.unwrap_or(Offset::MAX);
    }
    // No reader continues from here.
    let key = segment_key(segment);
    shared.with_cache(|cache| cache.release(key, 0..segment.size, DELIVERED_LEASE));
    Ok(found)
}

fn first_record(
    bytes: Bytes,
    timestamp: Timestamp,
    from: Offset,
) -> Result<Option<FoundOffset>, Invalid> {
    for batch in batches(bytes).flatten() {
        if batch.header().max_timestamp() < timestamp {
            continue;
        }
        let epoch = batch.header().leader_epoch();
        for record in batch.scan(Limits::default()) {
            let record = record.map_err(|error| Invalid(error.to_string()))?;
            if record.offset >= from && record.timestamp >= timestamp {
                return Ok(Some(FoundOffset {
                    offset: record.offset,
                    timestamp: record.timestamp,
                    leader_epoch: (epoch != Epoch::NONE).then_some(epoch),
                }));
            }
        }
    }
    Ok(None)
}
