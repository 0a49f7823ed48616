//! Reads batches through the cache. The result consists of slices of its extents.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{Epoch, Offset, Timestamp};
use milena_log::{FoundOffset, parse_time_index};
use milena_records::{LOG_OVERHEAD_BYTES, Limits, batches};

use super::cache::{Cache, DELIVERED_LEASE, Lookup, Part, SegmentKey, segment_key};
use super::download::{DOWNLOAD_BYTES_MAX, Job, Layout};
use super::extent::Span;
use super::read_ahead::{Progress, ReadAhead};
use super::scan::{BatchLocation, Scan, Selected, Step};
use super::streams::Cursor;
use super::{IndexKind, RecordRange, RemoteError, RemoteRecords, SegmentLookup, Shared, Slices};
use crate::objects::{Invalid, ObjectKeys};
use crate::store::lock;
use crate::{SegmentMetadata, StoreError};

const DOWNLOAD_BYTES_MIN: usize = 32 << 10;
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
    buffered: Span,
    lookup: &'a SegmentLookup<'a>,
    progress: Progress,
    /// Set once a download that this read has not requested was corrupt.
    has_retried: bool,
}

pub(super) async fn read(
    shared: &Arc<Shared>,
    segment: &SegmentMetadata,
    lookup: &SegmentLookup<'_>,
    range: RecordRange,
) -> Result<RemoteRecords, RemoteError> {
    let (mut read, is_located) = Read::begin(shared, segment, lookup, range);
    read.scan.may_verify = true;
    if !is_located {
        let index = index_or_empty(shared.index(segment, IndexKind::Offset).await)?;
        read.move_to(BatchLocation::from_index(segment, &index, range.offset));
    }
    // Every round adds bytes or moves the place forward, except for one retry and one return to the start.
    loop {
        match read.step(0) {
            Ok(Step::Done(selected)) => return Ok(read.finish(selected)),
            Ok(Step::Need(bytes)) => read.download(bytes).await?,
            Err(reason) => {
                let error = shared.reject(segment, ObjectKeys::log, reason);
                if !read.location.is_hint() {
                    return Err(error);
                }
                read.move_to(BatchLocation::start(segment));
            }
        }
    }
}

pub(super) fn read_cached(
    shared: &Arc<Shared>,
    segment: &SegmentMetadata,
    lookup: &SegmentLookup<'_>,
    range: RecordRange,
) -> Option<RemoteRecords> {
    let (mut read, is_located) = Read::begin(shared, segment, lookup, range);
    if !is_located {
        let key = (read.key, Part::Index(IndexKind::Offset));
        let Lookup::Ready(index) = shared.with_cache(|cache| cache.metadata(key))? else {
            return None;
        };
        read.move_to(BatchLocation::from_index(
            segment,
            &index.into_index(),
            range.offset,
        ));
    }
    let mut needed = 0;
    // A few rounds cover a skipped batch and a large first one, and limit the time on a network thread.
    for _ in 0..4 {
        // `read` verifies a batch that no download has verified, or reports it and drops it from the cache.
        match read.step(needed).ok()? {
            Step::Done(selected) => return Some(read.finish(selected)),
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
        lookup: &'a SegmentLookup<'a>,
        mut range: RecordRange,
    ) -> (Read<'a>, bool) {
        let key = segment_key(segment);
        let now = shared.runtime.now().mono;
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
        let start = location.unwrap_or(BatchLocation::start(segment));
        range.bytes_max = range.bytes_max.min(DOWNLOAD_BYTES_MAX as u32);
        let read = Read {
            shared,
            scan: Scan {
                segment,
                range,
                batch_bytes_max: shared.settings.batch_bytes_max,
                may_verify: false,
            },
            key,
            location: start,
            buffered: Span::at(start.position),
            lookup,
            progress: cursor.map(|cursor| cursor.progress).unwrap_or_default(),
            has_retried: false,
        };
        (read, location.is_some())
    }

    fn move_to(&mut self, location: BatchLocation) {
        self.location = location;
        self.buffered = Span::at(location.position);
    }

    fn response_bytes(&self) -> usize {
        self.scan.range.bytes_max as usize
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
        let key = self.key;
        self.shared.with_cache(|cache| {
            while self.buffered.len() < target_bytes
                && let Some(Lookup::Ready(value)) = cache.extent(key, self.buffered.end())
            {
                self.buffered.push(value.into_extent());
            }
        });
        let before = self.location.position;
        let step = self.scan.select(&mut self.location, &self.buffered);
        self.buffered.advance_to(self.location.position);
        if self.location.position > before {
            let skipped = before..self.location.position;
            self.shared
                .with_cache(|cache| cache.release(key, skipped, DELIVERED_LEASE));
        }
        step
    }

    /// Waits for the bytes after those that are held, of which `needed` in all are required.
    async fn download(&mut self, needed: usize) -> Result<(), RemoteError> {
        let key = self.key;
        let position = self.buffered.end();
        let cached = self.shared.with_cache(|cache| cache.extent(key, position));
        let is_shared = cached.is_some();
        let must_wait = !matches!(cached, Some(Lookup::Ready(_)));
        if must_wait {
            self.release_buffered();
        }
        let found = match cached {
            Some(found) => found,
            None => self.request(needed).await?,
        };
        if must_wait {
            self.progress.record_wait();
            self.read_ahead(position, true);
        }
        match found.wait().await {
            Ok(value) => self.buffered.push(value.into_extent()),
            // A large download may be damaged only after the bytes that this read needs.
            Err(RemoteError::Corrupt { .. }) if is_shared && !self.has_retried => {
                self.has_retried = true;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn request(&self, needed: usize) -> Result<Lookup, RemoteError> {
        let shared = self.shared;
        let position = self.buffered.end();
        let layout = shared.layout(self.scan.segment).await?;
        // The next batch's size comes along, so that each of a series of large batches takes one request.
        let needed = (needed + LOG_OVERHEAD_BYTES).max(self.download_bytes());
        let missing = (needed - self.buffered.len())
            .min(DOWNLOAD_BYTES_MAX)
            .min(shared.settings.cache_bytes / 4);
        let end = (position + missing.max(1) as u32).min(self.scan.segment.size);
        shared.with_cache(|cache| request(cache, self.key, layout, position..end))
    }

    /// Keeps only a copy of an incomplete batch while waiting, so that the cache can reuse the memory of its extents.
    fn release_buffered(&mut self) {
        let key = self.key;
        let buffered = self.buffered.range();
        if buffered.is_empty() {
            return;
        }
        self.buffered.unpin();
        self.shared.with_cache(|cache| {
            cache.repay(key, buffered.clone());
            cache.release(key, buffered.clone(), DELIVERED_LEASE);
            cache.split_tail(key, buffered.start);
        });
    }

    fn read_ahead(&self, position: u32, is_waiting: bool) {
        let read_ahead = ReadAhead {
            position: position.into(),
            progress: self.progress,
            cache_share: self.cache_share(),
            download_bytes: self.download_bytes(),
            is_waiting,
        };
        read_ahead.start(self.shared, self.scan.segment, self.lookup);
    }

    fn finish(mut self, selected: Selected) -> RemoteRecords {
        let key = self.key;
        let returned = selected.bytes;
        let Some(offset) = selected.next_offset else {
            return RemoteRecords::default();
        };
        self.progress.record_consumed(returned.len());
        lock(&self.shared.streams).add(Cursor {
            segment: key,
            offset,
            returned: returned.clone(),
            progress: self.progress,
        });
        let batches = self.lend(returned.clone());
        self.shared.with_cache(|cache| {
            cache.repay(key, returned.clone());
            cache.release(key, returned.clone(), DELIVERED_LEASE);
            if cache.is_crowded() {
                cache.split_tail(key, returned.end);
            }
        });
        self.read_ahead(returned.end, false);
        RemoteRecords {
            batches,
            next_offset: Some(offset),
            is_transactional: selected.is_transactional,
        }
    }

    /// The held bytes that are returned. They count against the cache's limit until the reader drops them.
    fn lend(&self, returned: Range<u32>) -> Slices {
        let slices = self.buffered.parts(returned).map(|(extent, part)| {
            let bytes = extent.slice(part);
            let mut cache = lock(&self.shared.cache);
            let loan = cache.lend(self.key, extent, bytes.len());
            let loans = cache.loans.clone();
            drop(cache);
            match loan {
                Some(loan) => loan.attach(bytes),
                None => loans.copy(&bytes),
            }
        });
        slices.collect()
    }
}

/// The extent at the start of `range`, which is requested unless another reader has done so.
fn request(
    cache: &mut Cache,
    key: SegmentKey,
    layout: Arc<Layout>,
    range: Range<u32>,
) -> Result<Lookup, RemoteError> {
    if let Some(extent) = cache.extent(key, range.start) {
        return Ok(extent);
    }
    let range = layout.aligned(cache.first_gap(key, range.clone()).unwrap_or(range));
    cache.request(Job::Records(layout, range))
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
        let records = read(shared, segment, &|_| None, range).await?;
        found = first_record(records.batches.to_bytes(), timestamp, from)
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
