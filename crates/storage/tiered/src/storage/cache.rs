//! The cache: what is downloaded, being downloaded, or waiting to be, within one budget of memory.
//!
//! Records are cached in extents of any length. An extent that a reader still needs has a lease and is not evicted, so
//! no byte is downloaded twice. If leases fill the cache, new downloads wait in line until readers have consumed them.
//! An idle lease ends as soon as a download needs its memory, so a slow reader does not stall the others.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use milena_base::{Instant, TopicIdPartition, Uuid};

use super::budget::Budget;
use super::download::{Job, Layout};
use super::extent::{Extent, Span};
use super::loans::{Loan, Loans};
use super::waiting::Signal;
use super::{CacheUsage, IndexKind, ReadLimits, RemoteError};
use crate::SegmentMetadata;

/// How long bytes that no reader has received are protected.
const LEASE: Duration = Duration::from_secs(5);
/// A lease that was not renewed for this long gives way to a download that a reader waits for.
const IDLE_LEASE: Duration = Duration::from_millis(250);
/// How long bytes that a reader has received are protected, in case its response was no longer needed.
pub(super) const DELIVERED_LEASE: Duration = Duration::from_millis(100);
/// How long unused records stay in the cache.
const RECORDS_TTL: Duration = Duration::from_mins(5);
/// What an entry costs beside its bytes.
const ENTRY_BYTES: usize = 512;
/// The most that is copied to separate the unread end of an extent from the rest.
const TAIL_BYTES_MAX: usize = 256 << 10;

pub(super) type SegmentKey = (TopicIdPartition, Uuid);
pub(super) type Key = (SegmentKey, Part);
pub(super) type Outcome = Result<Value, RemoteError>;

pub(super) fn segment_key(segment: &SegmentMetadata) -> SegmentKey {
    (segment.id.partition, segment.id.id)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Manifest,
    Index(IndexKind),
    /// The extent that starts at this position of the segment.
    Records(u32),
}

#[derive(Clone)]
pub(super) enum Value {
    Layout(Arc<Layout>),
    Index(Bytes),
    Records(Arc<Extent>),
}

#[derive(Clone)]
pub(super) enum Lookup {
    Ready(Value),
    Loading(Arc<Signal<Outcome>>),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Records,
    Metadata,
    Leased,
}

/// The class, the last use or the end of the lease, and a sequence number.
type Rank = (Class, Instant, u64);

struct Entry {
    found: Lookup,
    /// The end of an extent.
    end: u32,
    cost: usize,
    /// `None` until the download is complete.
    rank: Option<Rank>,
    /// Set while responses hold these bytes.
    loan: Weak<Loan>,
    /// The bytes at the end of an extent that are charged to the budget for read-ahead.
    borrowed: usize,
}

impl Entry {
    fn downloaded(&self) -> Option<&Arc<Extent>> {
        match &self.found {
            Lookup::Ready(Value::Records(extent)) => Some(extent),
            _ => None,
        }
    }
}

pub(super) struct Download {
    pub job: Job,
    pub signal: Arc<Signal<Outcome>>,
    /// Whether it was requested before any reader needed it.
    pub is_ahead: bool,
    key: Key,
    cost: usize,
}

/// What the caller does once it has released the lock.
#[derive(Default)]
pub(super) struct Effects {
    pub started: Vec<Download>,
    /// Large buffers take time to free.
    pub evicted: Vec<Lookup>,
    /// Whether downloads wait for a lease to expire. The caller then calls [`Cache::timer_fired`] later.
    pub needs_timer: bool,
}

pub(super) struct Cache {
    bytes_max: usize,
    limits: ReadLimits,
    now: Instant,
    entries: BTreeMap<Key, Entry>,
    ranks: BTreeMap<Rank, Key>,
    sequence: u64,
    /// The cost of the complete entries of each class.
    bytes: [usize; 3],
    /// The cost and number of the running downloads.
    reserved: usize,
    downloads: usize,
    queue: VecDeque<Download>,
    has_timer: bool,
    effects: Effects,
    pub loans: Arc<Loans>,
    pub budget: Budget,
}

impl Cache {
    pub fn new(bytes_max: usize, limits: ReadLimits) -> Cache {
        Cache {
            bytes_max,
            limits,
            now: Instant::ZERO,
            entries: BTreeMap::new(),
            ranks: BTreeMap::new(),
            sequence: 0,
            bytes: [0; 3],
            reserved: 0,
            downloads: 0,
            queue: VecDeque::new(),
            has_timer: false,
            effects: Effects::default(),
            loans: Loans::new(bytes_max / 2),
            budget: Budget::new(bytes_max / 2),
        }
    }

    pub fn usage(&self) -> CacheUsage {
        CacheUsage {
            bytes: self.bytes.iter().sum::<usize>() + self.reserved,
            downloads: self.downloads,
            downloads_max: self.limits.downloads_max,
            queued: self.queue.len(),
        }
    }

    /// Ends the leases that have expired. Call this first.
    pub fn begin(&mut self, now: Instant) {
        self.now = self.now.max(now);
        self.budget.expire_waste(self.now);
        while let Some((_, key)) = self.oldest(Class::Leased).filter(|(end, _)| *end <= now) {
            self.rank(key, Class::Records, self.now);
        }
    }

    /// Starts the downloads that have room. Call this last.
    pub fn end(&mut self) -> Effects {
        // New loans displace cached entries.
        self.evict_to_fit(0);
        self.admit();
        let is_blocked = !self.queue.is_empty() && self.downloads < self.limits.downloads_max;
        self.effects.needs_timer = is_blocked && !self.has_timer;
        self.has_timer |= is_blocked;
        std::mem::take(&mut self.effects)
    }

    pub fn timer_fired(&mut self) {
        self.has_timer = false;
    }

    pub fn maintain(&mut self, limits: ReadLimits) {
        self.limits = limits;
        let now = self.now;
        for (class, ttl) in [
            (Class::Records, Some(RECORDS_TTL)),
            (Class::Metadata, limits.index_ttl),
        ] {
            let is_old = |(used, _): &(Instant, Key)| ttl.is_some_and(|ttl| now.since(*used) > ttl);
            while let Some((_, key)) = self.oldest(class).filter(is_old) {
                self.remove(key);
            }
        }
    }

    /// A manifest or an index.
    pub fn metadata(&mut self, key: Key) -> Option<Lookup> {
        let found = self.entries.get(&key)?.found.clone();
        self.rank(key, Class::Metadata, self.now);
        Some(found)
    }

    /// The extent that contains `position`, which is leased because a reader is in it.
    pub fn extent(&mut self, segment: SegmentKey, position: u32) -> Option<Lookup> {
        let start = self.extent_at(segment, position)?.start;
        let key = (segment, Part::Records(start));
        self.rank(key, Class::Leased, self.now + LEASE);
        Some(self.entries[&key].found.clone())
    }

    /// The batches that can be verified now that the extent at `position` has arrived. They start after the nearest
    /// verified batch before it, because only that batch shows where the next one starts.
    pub fn unverified(&self, segment: SegmentKey, position: u32) -> Option<Span> {
        let mut extent = self.downloaded(segment, position)?;
        while extent.verified_end().is_none() && extent.start > 0 {
            extent = self.downloaded(segment, extent.start - 1)?;
        }
        let mut span = Span::at(extent.verified_end().unwrap_or(0));
        while let Some(next) = self.downloaded(segment, span.end()) {
            span.push(next.clone());
        }
        Some(span)
    }

    /// The first part of `range` that is neither cached nor being downloaded. The leases before it are renewed.
    pub fn first_gap(&mut self, segment: SegmentKey, mut range: Range<u32>) -> Option<Range<u32>> {
        while !range.is_empty() {
            let Some(extent) = self.extent_at(segment, range.start) else {
                let next = self.extents(segment, range.clone()).next();
                return Some(range.start..next.map_or(range.end, |next| next.start));
            };
            let key = (segment, Part::Records(extent.start));
            if self.is_leased(key) {
                self.rank(key, Class::Leased, self.now + LEASE);
            }
            range.start = extent.end;
        }
        None
    }

    /// Queues a download that a reader waits for. Its key must not be in the cache.
    pub fn request(&mut self, job: Job) -> Result<Lookup, RemoteError> {
        if self.queue.len() >= self.limits.queued_max {
            return Err(RemoteError::Busy);
        }
        Ok(self.enqueue(job, false, 0))
    }

    fn enqueue(&mut self, job: Job, is_ahead: bool, borrowed: usize) -> Lookup {
        let key = job.key();
        let cost = job.cost() + ENTRY_BYTES;
        let signal = Signal::new();
        let found = Lookup::Loading(signal.clone());
        let entry = Entry {
            found: found.clone(),
            end: job.end(),
            cost: 0,
            rank: None,
            loan: Weak::new(),
            borrowed,
        };
        self.budget.charge(borrowed);
        self.entries.insert(key, entry);
        self.queue.push_back(Download {
            job,
            signal,
            is_ahead,
            key,
            cost,
        });
        self.admit();
        found
    }

    /// Starts a download that no reader waits for yet, if that leaves room for those that do, and returns whether it
    /// has. Its last `borrowed` bytes are charged to the budget.
    pub fn request_ahead(&mut self, job: Job, borrowed: usize) -> bool {
        let needed = self.unevictable() + job.cost();
        let has_capacity = needed <= self.bytes_max / 4 * 3
            && self.queue.is_empty()
            && self.downloads < self.limits.downloads_max.div_ceil(4) * 3;
        if has_capacity {
            self.enqueue(job, true, borrowed);
        }
        has_capacity
    }

    pub fn finish(&mut self, download: &Download, outcome: &Outcome) {
        self.reserved -= download.cost;
        self.downloads -= 1;
        if let Err(RemoteError::Store(_)) = outcome {
            // A request that has failed has wasted no bytes.
            let borrowed = self.take_borrowed(download.key);
            self.budget.repay(borrowed);
        }
        let (Ok(value), Some(entry)) = (outcome, self.entries.get_mut(&download.key)) else {
            self.remove(download.key);
            return;
        };
        let size = match value {
            Value::Layout(layout) => layout.cost(),
            Value::Index(bytes) => bytes.len(),
            Value::Records(extent) => extent.bytes.len(),
        };
        entry.cost = size + ENTRY_BYTES;
        entry.found = Lookup::Ready(value.clone());
        if let (_, Part::Records(_)) = download.key {
            self.rank(download.key, Class::Leased, self.now + LEASE);
        } else {
            self.rank(download.key, Class::Metadata, self.now);
        }
        self.evict_to_fit(0);
    }

    /// Shortens the leases of the extents that a reader has received up to their end, because it has received `range`.
    pub fn release(&mut self, segment: SegmentKey, range: Range<u32>, lease: Duration) {
        let first = self.extent_at(segment, range.start);
        let start = first.map_or(range.start, |extent| extent.start);
        // If that extent is a tail, the one that it was split from overlaps it.
        let whole = self.extents(segment, 0..start).next_back();
        let start = whole
            .filter(|it| it.end > start)
            .map_or(start, |it| it.start);
        let extents = self.extents(segment, start..range.end.max(start));
        let received: Vec<_> = extents.filter(|extent| extent.end <= range.end).collect();
        for extent in received {
            self.shorten_lease((segment, Part::Records(extent.start)), lease);
        }
    }

    /// Repays what was borrowed for the bytes up to the end of `range`, which a reader has received.
    pub fn repay(&mut self, segment: SegmentKey, range: Range<u32>) {
        let first = self.extent_at(segment, range.start);
        let start = first.map_or(range.start, |extent| extent.start);
        let keys = (segment, Part::Records(start))..(segment, Part::Records(range.end));
        for (_, entry) in self.entries.range_mut(keys) {
            let repaid = entry.borrowed.saturating_sub((range.end..entry.end).len());
            entry.borrowed -= repaid;
            self.budget.repay(repaid);
        }
    }

    /// Whether downloads wait for memory, or soon will.
    pub fn is_crowded(&self) -> bool {
        !self.queue.is_empty() || self.unevictable() > self.bytes_max / 4 * 3
    }

    /// If a reader needs only a small end of an extent, from `position` on, gives that end its own entry and lease. A
    /// batch usually continues in the next extent, and the memory of this one may be needed to download that.
    pub fn split_tail(&mut self, segment: SegmentKey, position: u32) {
        let Some(extent) = self.downloaded(segment, position).cloned() else {
            return;
        };
        let key = (segment, Part::Records(extent.start));
        let tail_bytes = (position..extent.end()).len();
        if tail_bytes > TAIL_BYTES_MAX.min(extent.bytes.len() / 4) {
            return;
        }
        let entry = Entry {
            found: Lookup::Ready(Value::Records(extent.copy_tail(position))),
            end: extent.end(),
            cost: tail_bytes + ENTRY_BYTES,
            rank: None,
            loan: Weak::new(),
            borrowed: self.take_borrowed(key),
        };
        self.shorten_lease(key, DELIVERED_LEASE);
        if !self.evict_to_fit(entry.cost) {
            self.remove(key);
        }
        let key = (segment, Part::Records(position));
        self.remove(key);
        self.entries.insert(key, entry);
        self.rank(key, Class::Leased, self.now + LEASE);
    }

    /// The loan under which a response may hold `bytes` of an extent, and so keep all of it in memory. With `None`, the
    /// response must copy them.
    pub fn lend(
        &mut self,
        segment: SegmentKey,
        extent: &Arc<Extent>,
        bytes: usize,
    ) -> Option<Arc<Loan>> {
        let entry = self
            .entries
            .get_mut(&(segment, Part::Records(extent.start)));
        let entry = entry.filter(|it| it.downloaded().is_some_and(|it| Arc::ptr_eq(it, extent)));
        let Some(entry) = entry else {
            let loan = self.loans.open_for_slice(bytes, extent.bytes.len())?;
            loan.mark_uncached();
            return Some(loan);
        };
        let open = || self.loans.open_for_slice(bytes, extent.bytes.len());
        let loan = entry.loan.upgrade().or_else(open)?;
        entry.loan = Arc::downgrade(&loan);
        Some(loan)
    }

    /// Removes the complete entries of a segment.
    pub fn invalidate(&mut self, segment: SegmentKey) {
        let all = (segment, Part::Manifest)..=(segment, Part::Records(u32::MAX));
        let complete = self.entries.range(all).filter(|(_, it)| it.rank.is_some());
        for key in complete.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove(key);
        }
    }

    fn used(&self) -> usize {
        self.usage().bytes + self.loans.charged()
    }

    fn unevictable(&self) -> usize {
        self.bytes[Class::Leased as usize] + self.reserved + self.loans.charged()
    }

    /// Ends idle leases until `cost` fits, and returns whether it does.
    fn reclaim(&mut self, cost: usize) -> bool {
        // The short leases of delivered bytes end by themselves.
        let from = (Class::Leased, self.now + DELIVERED_LEASE, u64::MAX);
        let to = (Class::Leased, self.now + (LEASE - IDLE_LEASE), u64::MAX);
        while !self.evict_to_fit(cost) {
            let Some((_, key)) = self.ranks.range(from..to).next() else {
                return false;
            };
            self.rank(*key, Class::Records, self.now);
        }
        true
    }

    fn admit(&mut self) {
        while self.downloads < self.limits.downloads_max
            && let Some(cost) = self.queue.front().map(|download| download.cost)
            && (self.reclaim(cost) || self.may_exceed(cost))
        {
            self.reserved += cost;
            self.downloads += 1;
            self.effects.started.extend(self.queue.pop_front());
        }
    }

    /// A chunk or an index that is too large for this cache is downloaded alone, because it could otherwise never be read.
    fn may_exceed(&mut self, cost: usize) -> bool {
        let quarter = self.bytes_max / 4;
        let is_allowed = cost + self.loans.charged() > 3 * quarter
            && self.downloads == 0
            && self.bytes[Class::Leased as usize] <= quarter;
        while is_allowed && self.evict() {}
        is_allowed
    }

    /// Evicts entries until `cost` fits. If it cannot fit, nothing is evicted.
    fn evict_to_fit(&mut self, cost: usize) -> bool {
        if self.unevictable() + cost > self.bytes_max {
            return false;
        }
        while self.used() + cost > self.bytes_max && self.evict() {}
        true
    }

    fn evict(&mut self) -> bool {
        let records = self.oldest(Class::Records);
        let metadata = self.oldest(Class::Metadata);
        let metadata_max = self.limits.index_bytes_max.min(self.bytes_max / 4);
        let victim = if self.bytes[Class::Metadata as usize] > metadata_max {
            metadata
        } else {
            records.or(metadata)
        };
        victim.map(|(_, key)| self.remove(key)).is_some()
    }

    fn oldest(&self, class: Class) -> Option<(Instant, Key)> {
        let (&(found_class, at, _), key) = self.ranks.range((class, Instant::ZERO, 0)..).next()?;
        (found_class == class).then_some((at, *key))
    }

    /// The extents that start in `starts`.
    fn extents(
        &self,
        segment: SegmentKey,
        starts: Range<u32>,
    ) -> impl DoubleEndedIterator<Item = Range<u32>> {
        let keys = (segment, Part::Records(starts.start))..(segment, Part::Records(starts.end));
        self.entries
            .range(keys)
            .filter_map(|(&(_, part), entry)| match part {
                Part::Records(start) => Some(start..entry.end),
                _ => None,
            })
    }

    fn extent_at(&self, segment: SegmentKey, position: u32) -> Option<Range<u32>> {
        let last = self.extents(segment, 0..position + 1).next_back();
        last.filter(|extent| extent.contains(&position))
    }

    fn downloaded(&self, segment: SegmentKey, position: u32) -> Option<&Arc<Extent>> {
        let start = self.extent_at(segment, position)?.start;
        self.entries[&(segment, Part::Records(start))].downloaded()
    }

    fn take_borrowed(&mut self, key: Key) -> usize {
        let entry = self.entries.get_mut(&key);
        entry.map_or(0, |entry| std::mem::take(&mut entry.borrowed))
    }

    fn is_leased(&self, key: Key) -> bool {
        let rank = self.entries.get(&key).and_then(|entry| entry.rank);
        rank.is_some_and(|rank| rank.0 == Class::Leased)
    }

    fn shorten_lease(&mut self, key: Key, lease: Duration) {
        if lease.is_zero() {
            self.rank(key, Class::Records, self.now);
        } else if self.is_leased(key) {
            self.rank(key, Class::Leased, self.now + lease);
        }
    }

    /// Moves a complete entry to its new place in the order of eviction.
    fn rank(&mut self, key: Key, class: Class, time: Instant) {
        let entry = self.entries.get_mut(&key);
        let Some(entry) = entry.filter(|entry| matches!(entry.found, Lookup::Ready(_))) else {
            return;
        };
        if class != Class::Leased {
            let wasted = std::mem::take(&mut entry.borrowed);
            self.budget.record_waste(wasted, self.now);
        }
        self.sequence += 1;
        let rank = (class, time, self.sequence);
        if let Some(old) = entry.rank.replace(rank) {
            self.ranks.remove(&old);
            self.bytes[old.0 as usize] -= entry.cost;
        }
        self.ranks.insert(rank, key);
        self.bytes[class as usize] += entry.cost;
    }

    fn remove(&mut self, key: Key) {
        let Some(entry) = self.entries.remove(&key) else {
            return;
        };
        self.budget.record_waste(entry.borrowed, self.now);
        if let Some(rank) = entry.rank {
            self.ranks.remove(&rank);
            self.bytes[rank.0 as usize] -= entry.cost;
        }
        if let Some(loan) = entry.loan.upgrade() {
            loan.mark_uncached();
        }
        self.effects.evicted.push(entry.found);
    }
}
