//! Downloaded parts of a segment, and the record of which of their bytes have passed a checksum.
//!
//! Downloads ignore the boundaries of batches, so a batch can span several extents. Each extent records its own
//! verified bytes. If one of them is evicted and downloaded again, the batch is therefore verified again.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use milena_base::{Offset, Plant, planted};
use milena_records::{Batch, BatchError, BatchPrefix, LOG_OVERHEAD_BYTES};

use super::Slices;

/// The bytes of one download, decrypted and decompressed. All positions are those of the segment.
pub(super) struct Extent {
    pub start: u32,
    pub bytes: Bytes,
    /// The start and the end of a range in which this extent's bytes are verified. The end is that of a batch, and may
    /// lie in a later extent.
    verified: AtomicU64,
}

fn unpack(range: u64) -> Range<u32> {
    (range >> 32) as u32..range as u32
}

impl Extent {
    pub fn new(start: u32, bytes: Bytes) -> Arc<Extent> {
        let verified = AtomicU64::new(0);
        Arc::new(Extent {
            start,
            bytes,
            verified,
        })
    }

    pub fn end(&self) -> u32 {
        self.start + self.bytes.len() as u32
    }

    pub fn slice(&self, range: Range<u32>) -> Bytes {
        self.bytes.slice(self.indexes(range))
    }

    /// A copy of the bytes from `position` on, which does not keep this extent's memory alive.
    pub fn copy_tail(&self, position: u32) -> Arc<Extent> {
        Arc::new(Extent {
            start: position,
            bytes: Bytes::copy_from_slice(&self.slice(position..self.end())),
            verified: AtomicU64::new(self.verified.load(Relaxed)),
        })
    }

    /// The position of the batch after the verified ones, if any is verified.
    pub fn verified_end(&self) -> Option<u32> {
        let verified = unpack(self.verified.load(Relaxed));
        (!verified.is_empty()).then_some(verified.end)
    }

    fn indexes(&self, range: Range<u32>) -> Range<usize> {
        (range.start - self.start) as usize..(range.end - self.start) as usize
    }

    fn is_verified(&self, range: &Range<u32>) -> bool {
        let verified = unpack(self.verified.load(Relaxed));
        verified.start <= range.start && range.end <= verified.end
    }

    /// Extends the verified range, or replaces it if there is a gap between the two.
    fn mark_verified(&self, range: Range<u32>) {
        let _always_updated = self.verified.try_update(Relaxed, Relaxed, |old| {
            let old = unpack(old);
            let mut new = range.clone();
            if old.start <= new.end && new.start <= old.end {
                new = old.start.min(new.start)..old.end.max(new.end);
            }
            Some(u64::from(new.start) << 32 | u64::from(new.end))
        });
    }
}

/// Consecutive bytes of a segment, in any number of extents. It always ends where its last extent does.
pub(super) struct Span {
    start: u32,
    /// Each extent supplies the bytes from the end of the previous one, even if it starts earlier.
    extents: Vec<Arc<Extent>>,
}

impl Span {
    pub fn at(start: u32) -> Span {
        let extents = Vec::new();
        Span { start, extents }
    }

    pub fn range(&self) -> Range<u32> {
        self.start..self.end()
    }

    pub fn end(&self) -> u32 {
        self.extents.last().map_or(self.start, |last| last.end())
    }

    pub fn len(&self) -> usize {
        self.range().len()
    }

    /// Appends an extent that contains the position [`Span::end`].
    pub fn push(&mut self, extent: Arc<Extent>) {
        assert!((extent.start..extent.end()).contains(&self.end()));
        self.extents.push(extent);
    }

    /// Drops the bytes before `position`.
    pub fn advance_to(&mut self, position: u32) {
        self.extents.retain(|extent| extent.end() > position);
        self.start = position;
    }

    /// Copies a small end of a large first extent, so that the span does not keep it alive after its eviction.
    pub fn unpin(&mut self) {
        if let Some(first) = self.extents.first_mut()
            && ((first.end() - self.start) as usize) < first.bytes.len() / 8
        {
            *first = first.copy_tail(self.start);
        }
    }

    /// The extents that supply `range`, each with its part of the range.
    pub fn parts(&self, range: Range<u32>) -> impl Iterator<Item = (&Arc<Extent>, Range<u32>)> {
        let first = self.extents.partition_point(|it| it.end() <= range.start);
        let mut position = range.start;
        self.extents[first..].iter().map_while(move |extent| {
            let part = position..extent.end().min(range.end);
            position = part.end;
            (!part.is_empty()).then_some((extent, part))
        })
    }

    /// Fills as much of `buffer` as possible with the bytes from `position` on, and returns that part.
    pub fn peek<'a>(&self, position: u32, buffer: &'a mut [u8]) -> &'a [u8] {
        let mut filled = 0;
        for (extent, part) in self.parts(position..position.saturating_add(buffer.len() as u32)) {
            let bytes = &extent.bytes[extent.indexes(part)];
            buffer[filled..][..bytes.len()].copy_from_slice(bytes);
            filled += bytes.len();
        }
        &buffer[..filled]
    }

    /// The offset and the whole size with which a batch of any format starts.
    pub fn batch_prefix(&self, position: u32) -> Option<(Offset, usize)> {
        let mut buffer = [0; LOG_OVERHEAD_BYTES];
        let prefix = BatchPrefix::parse(self.peek(position, &mut buffer))?;
        Some((prefix.offset, prefix.size() as usize))
    }

    pub fn is_verified(&self, batch: Range<u32>) -> bool {
        batch.end <= self.end() && self.parts(batch).all(|(it, part)| it.is_verified(&part))
    }

    /// Checks the structure and the checksum of one batch, and records its bytes as verified.
    pub fn verify(&self, batch: Range<u32>) -> Result<(), BatchError> {
        let slices = self.parts(batch.clone()).map(|(it, part)| it.slice(part));
        let parsed = Batch::parse(slices.collect::<Slices>().to_bytes())?;
        if !planted(Plant::UncheckedRemoteRead) {
            parsed.check_crc()?;
        }
        for (extent, part) in self.parts(batch.clone()) {
            extent.mark_verified(part.start..batch.end);
        }
        Ok(())
    }

    /// Verifies the batches from the start, up to one that is incomplete, corrupt or verified already. The reader that
    /// reaches a corrupt batch reports it.
    pub fn verify_leading_batches(&self) {
        let mut position = self.start;
        while let Some((_, size)) = self.batch_prefix(position)
            && size <= (position..self.end()).len()
        {
            let batch = position..position + size as u32;
            position = batch.end;
            if self.is_verified(batch.clone()) || self.verify(batch).is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_records::{BatchBuilder, Codec, NewRecord};

    use super::*;

    fn span_of(extents: &[&Arc<Extent>]) -> Span {
        let mut span = Span::at(0);
        extents.iter().for_each(|it| span.push(Arc::clone(it)));
        span
    }

    #[test]
    fn only_the_bytes_that_were_checked_count_as_verified() {
        let mut builder = BatchBuilder::new(Codec::NONE);
        builder.append(NewRecord::default()).unwrap();
        let batch = builder.build().to_bytes();
        let all = 0..batch.len() as u32;
        let damaged = |start: usize, at: usize| {
            let mut bytes = batch.to_vec();
            bytes[at] ^= 1;
            Extent::new(start as u32, Bytes::from(bytes).slice(start..))
        };
        // The second extent overlaps the first, and its damage lies in the part that is not used.
        let head = Extent::new(0, batch.slice(..40));
        let overlapping = damaged(30, 35);
        let span = span_of(&[&head, &overlapping]);
        assert!(!span.is_verified(all.clone()));
        span.verify_leading_batches();
        assert!(span.is_verified(all.clone()));

        let short_head = Extent::new(0, batch.slice(..30));
        let downloaded_again = damaged(40, 50);
        span_of(&[&short_head, &Extent::new(30, batch.slice(30..))]).verify_leading_batches();
        for extents in [[&head, &downloaded_again], [&short_head, &overlapping]] {
            let span = span_of(&extents);
            assert!(span.verify(all.clone()).is_err() && !span.is_verified(all.clone()));
        }
    }
}
