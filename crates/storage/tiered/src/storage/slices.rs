//! Consecutive bytes that lie in several allocations.

use std::ops::Range;

use bytes::Bytes;

/// The bytes of a read, as slices of the cache's extents. A batch can continue from one slice in the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slices(Vec<Bytes>);

impl Slices {
    pub fn len(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The slices of the bytes in `range`, which may exceed the length. Nothing is copied.
    pub fn range(&self, range: Range<usize>) -> impl Iterator<Item = Bytes> {
        let mut end = 0;
        self.0.iter().filter_map(move |slice| {
            let start = end;
            end += slice.len();
            let from = range.start.max(start);
            let to = range.end.min(end);
            (from < to).then(|| slice.slice(from - start..to - start))
        })
    }

    /// Copies the bytes from `position` on into `buffer`, and returns their number.
    pub fn read_at(&self, buffer: &mut [u8], position: usize) -> usize {
        let mut filled = 0;
        for slice in self.range(position..position.saturating_add(buffer.len())) {
            buffer[filled..][..slice.len()].copy_from_slice(&slice);
            filled += slice.len();
        }
        filled
    }

    /// All bytes in one allocation. They are copied unless there is only one slice.
    pub fn to_bytes(&self) -> Bytes {
        match &self.0[..] {
            [only] => only.clone(),
            slices => slices.concat().into(),
        }
    }
}

impl FromIterator<Bytes> for Slices {
    fn from_iter<I: IntoIterator<Item = Bytes>>(slices: I) -> Slices {
        Slices(slices.into_iter().filter(|it| !it.is_empty()).collect())
    }
}
