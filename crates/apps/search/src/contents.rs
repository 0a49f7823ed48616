//! The key, value and headers of the record that is being scanned. One buffer serves all records, so a record that does
//! not match causes no allocation.

use std::ops::Range;

use bytes::Bytes;
use milena_records::{Field, Header, Piece};

#[derive(Default)]
pub struct Contents {
    bytes: Vec<u8>,
    /// The key, the value, and then the name and the value of each header. `None` stands for null.
    fields: Vec<Option<Range<usize>>>,
    /// The memory that a copy of the record would need.
    needed_bytes: usize,
    bytes_max: usize,
}

impl Contents {
    /// Prepares for the next record, which is left out if it needs more than `bytes_max`.
    pub fn clear(&mut self, bytes_max: usize) {
        self.bytes.clear();
        self.fields.clear();
        self.needed_bytes = 0;
        self.bytes_max = bytes_max;
    }

    #[inline]
    pub fn add(&mut self, piece: Piece<'_>) {
        match piece {
            Piece::Length(Field::Headers, count) => {
                self.needed_bytes += count.max(0) as usize * size_of::<Header>();
            }
            Piece::Length(_, length) => {
                let length = usize::try_from(length).ok();
                self.needed_bytes += length.unwrap_or(0);
                if !self.is_omitted() {
                    let start = self.bytes.len();
                    self.fields.push(length.map(|length| start..start + length));
                }
            }
            Piece::Bytes(_, bytes) if !self.is_omitted() => self.bytes.extend_from_slice(bytes),
            Piece::Bytes(..) => {}
        }
    }

    pub fn is_omitted(&self) -> bool {
        self.needed_bytes > self.bytes_max
    }

    /// The memory of the buffer, and of a copy of its record.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.capacity()
            + if self.is_omitted() {
                0
            } else {
                self.needed_bytes
            }
    }

    fn field(&self, index: usize) -> Option<&[u8]> {
        let range = self.fields.get(index).filter(|_| !self.is_omitted())?;
        self.bytes.get(range.clone()?)
    }

    pub fn key(&self) -> Option<&[u8]> {
        self.field(0)
    }

    pub fn value(&self) -> Option<&[u8]> {
        self.field(1)
    }

    pub fn headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone {
        let end = if self.is_omitted() {
            0
        } else {
            self.fields.len()
        };
        let header = |index| (self.field(index).unwrap_or_default(), self.field(index + 1));
        (2..end).step_by(2).map(header)
    }

    /// The value of the last header with this name.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        let named = self.headers().filter(|(key, _)| *key == name.as_bytes());
        named.last()?.1
    }

    pub fn copy_headers(&self) -> Vec<Header> {
        let copy = |(key, value): (_, Option<_>)| Header {
            key: Bytes::copy_from_slice(key),
            value: value.map(Bytes::copy_from_slice),
        };
        self.headers().map(copy).collect()
    }
}
