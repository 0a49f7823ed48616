//! A simulated file: its current content, and what is left of it after a power cut.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::{Prng, Timestamp};

/// The unit of writeback, which is atomic unless the page is torn.
pub(super) const PAGE: u64 = 4096;
/// The unit that is written atomically even if the page is torn.
const SECTOR: usize = 512;

type Page = [u8; PAGE as usize];

/// The bytes of a file. Invariant: the last page has zeros after `len`, and there is no page after it.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    pub len: u64,
    pages: BTreeMap<u64, Arc<Page>>,
}

impl Content {
    pub fn page_count(&self) -> u64 {
        self.pages.len() as u64
    }

    /// Number of new pages that a write needs.
    pub fn pages_missing(&self, position: u64, len: u64) -> u64 {
        pages_of(position, len)
            .filter(|page| !self.pages.contains_key(page))
            .count() as u64
    }

    pub fn read(&self, buf: &mut [u8], position: u64) -> usize {
        let length = (buf.len() as u64).min(self.len.saturating_sub(position));
        let mut copied = 0;
        while copied < length {
            let (page, at, count) = piece(position + copied, length - copied);
            let target = &mut buf[copied as usize..][..count];
            match self.pages.get(&page) {
                Some(bytes) => target.copy_from_slice(&bytes[at..at + count]),
                None => target.fill(0),
            }
            copied += count as u64;
        }
        length as usize
    }

    fn write(&mut self, bytes: &[u8], position: u64) {
        let mut copied = 0;
        while copied < bytes.len() as u64 {
            let (page, at, count) = piece(position + copied, bytes.len() as u64 - copied);
            let stored = self
                .pages
                .entry(page)
                .or_insert_with(|| Arc::new([0; PAGE as usize]));
            Arc::make_mut(stored)[at..at + count]
                .copy_from_slice(&bytes[copied as usize..][..count]);
            copied += count as u64;
        }
        self.len = self.len.max(position + bytes.len() as u64);
    }

    /// Changes the size, and removes the pages after it.
    fn set_len(&mut self, len: u64) {
        self.len = len;
        self.pages.split_off(&len.div_ceil(PAGE));
        let used = (len % PAGE) as usize;
        if used > 0
            && let Some(page) = self.pages.get_mut(&(len / PAGE))
        {
            Arc::make_mut(page)[used..].fill(0);
        }
    }

    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.len as usize];
        self.read(&mut bytes, 0);
        bytes
    }

    fn flip_bit(&mut self, position: u64, bit: u8) {
        if position < self.len {
            let mut byte = [0];
            self.read(&mut byte, position);
            self.write(&[byte[0] ^ (1 << (bit % 8))], position);
        }
    }

    /// Copies a page from `other`. With `torn`, only some of its sectors.
    fn take_page(&mut self, other: &Content, page: u64, torn: Option<&mut Prng>) {
        let Some(prng) = torn else {
            match other.pages.get(&page) {
                Some(bytes) => self.pages.insert(page, bytes.clone()),
                None => self.pages.remove(&page),
            };
            return;
        };
        let mut mixed = self.page(page);
        let new = other.page(page);
        for sector in (0..PAGE as usize).step_by(SECTOR) {
            if prng.chance(1, 2) {
                mixed[sector..sector + SECTOR].copy_from_slice(&new[sector..sector + SECTOR]);
            }
        }
        self.pages.insert(page, Arc::new(mixed));
    }

    fn page(&self, page: u64) -> Page {
        self.pages.get(&page).map_or([0; PAGE as usize], |p| **p)
    }
}

/// The page of `position`, the position within the page, and how many of `rest` bytes fit there.
fn piece(position: u64, rest: u64) -> (u64, usize, usize) {
    let at = position % PAGE;
    let count = rest.min(PAGE - at);
    (position / PAGE, at as usize, count as usize)
}

fn pages_of(position: u64, len: u64) -> std::ops::Range<u64> {
    let end = match len {
        0 => position / PAGE,
        _ => (position + len).div_ceil(PAGE),
    };
    position / PAGE..end
}

/// The chance that an unsynced page, name or size survives a power cut, in quarters.
#[derive(Clone, Copy, Debug)]
pub(super) struct SurvivalChance(pub u64);

impl SurvivalChance {
    pub fn survives(self, prng: &mut Prng) -> bool {
        prng.chance(self.0, 4)
    }
}

/// A file: its current content, and the content on the disk.
#[derive(Clone, Debug, Default)]
pub(super) struct SimFileData {
    pub current: Content,
    durable: Content,
    /// Pages that have changed since they were last written to the disk.
    dirty: BTreeSet<u64>,
    /// Pages whose writeback failed. The page cache considers them clean, so a later sync skips them.
    never_written: BTreeSet<u64>,
    /// The smallest size of the file since the last sync. A truncation reaches the disk before all later writes, as
    /// with a journal, so old bytes never come back between new ones.
    truncated_to: Option<u64>,
    pub modified: Timestamp,
    pub read_only: bool,
}

impl SimFileData {
    pub fn write(&mut self, bytes: &[u8], position: u64) {
        if bytes.is_empty() {
            return;
        }
        self.current.write(bytes, position);
        self.dirty.extend(pages_of(position, bytes.len() as u64));
    }

    pub fn set_len(&mut self, len: u64) {
        if len < self.current.len {
            self.truncated_to = Some(self.truncated_to.map_or(len, |min| min.min(len)));
            self.dirty.split_off(&len.div_ceil(PAGE));
        }
        self.current.set_len(len);
        self.dirty.insert(len / PAGE);
        self.dirty.split_off(&len.div_ceil(PAGE));
    }

    pub fn sync(&mut self) {
        self.write_truncation();
        for page in std::mem::take(&mut self.dirty) {
            self.durable.take_page(&self.current, page, None);
            self.never_written.remove(&page);
        }
        self.durable.set_len(self.current.len);
    }

    /// Simulates a failed sync: dirty pages are marked clean without being written.
    pub fn fail_sync(&mut self) {
        self.never_written.append(&mut self.dirty);
    }

    /// The kernel writes some pages to the disk without a sync.
    pub fn write_back_some(&mut self, prng: &mut Prng) {
        self.write_truncation();
        for page in self.dirty.clone() {
            if prng.chance(1, 2) {
                self.durable.take_page(&self.current, page, None);
                let end = self.current.len.min((page + 1) * PAGE);
                self.durable.len = self.durable.len.max(end);
                self.dirty.remove(&page);
            }
        }
    }

    pub fn power_cut(&mut self, survival: SurvivalChance, prng: &mut Prng) {
        self.never_written.append(&mut self.dirty);
        let unsynced = std::mem::take(&mut self.never_written);
        let cut = self.truncated_to.take();
        let cut_is_lost = cut.is_some() && !survival.survives(prng);
        if !cut_is_lost && let Some(len) = cut {
            self.durable.set_len(self.durable.len.min(len));
        }
        let bound = cut.filter(|_| cut_is_lost).map(|len| len / PAGE);
        let mut surviving_end = 0;
        for page in unsynced {
            let possible = bound.is_none_or(|bound| page < bound);
            if possible && survival.survives(prng) {
                let torn = prng.chance(1, 4);
                let new = &self.current;
                self.durable
                    .take_page(new, page, torn.then_some(&mut *prng));
                surviving_end = (page + 1) * PAGE;
            }
        }
        let old = self.durable.len;
        let len = if cut_is_lost {
            old
        } else {
            surviving_length(old, self.current.len, surviving_end, survival, prng)
        };
        self.durable.set_len(len);
        self.current = self.durable.clone();
    }

    /// Changes a bit on the disk and in the page cache.
    pub fn flip_bit(&mut self, position: u64, bit: u8) {
        self.current.flip_bit(position, bit);
        self.durable.flip_bit(position, bit);
    }

    fn write_truncation(&mut self) {
        if let Some(len) = self.truncated_to.take() {
            self.durable.set_len(self.durable.len.min(len));
        }
    }
}

/// The size after a power cut, for a file that has grown from `old` to `new` without a sync. If it is larger than the
/// surviving content, the rest is zeros, as on a file system whose journal does not order data.
fn surviving_length(
    old: u64,
    new: u64,
    surviving_end: u64,
    survival: SurvivalChance,
    prng: &mut Prng,
) -> u64 {
    if new <= old || survival.0 == 0 {
        return old;
    }
    if survival.0 == 4 {
        return new;
    }
    match prng.below(4) {
        0 => old,
        1 => new,
        2 => surviving_end.clamp(old, new),
        _ => old + prng.below(new - old + 1),
    }
}
