//! The offset and the length with which a batch of any message format begins. A reader of a file or a stream needs them
//! first, to know how many bytes to read.

use milena_base::Offset;

use crate::LOG_OVERHEAD_BYTES;

/// The first [`LOG_OVERHEAD_BYTES`] of a batch. No checksum covers them, and they are not validated here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchPrefix {
    /// The base offset. In formats 0 and 1, the offset of the last record.
    pub offset: Offset,
    /// The number of bytes after the prefix.
    pub length: i32,
}

impl BatchPrefix {
    /// The prefix at the beginning of these bytes; `None` if they are too few.
    #[inline]
    pub fn parse(bytes: &[u8]) -> Option<BatchPrefix> {
        bytes.first_chunk().copied().map(BatchPrefix::from_bytes)
    }

    #[inline]
    pub fn from_bytes(bytes: [u8; LOG_OVERHEAD_BYTES]) -> BatchPrefix {
        let [offset @ .., l0, l1, l2, l3] = bytes;
        BatchPrefix {
            offset: Offset(i64::from_be_bytes(offset)),
            length: i32::from_be_bytes([l0, l1, l2, l3]),
        }
    }

    /// The size of the whole batch. A negative length yields more than 2 GiB, so a caller's upper limit rejects it.
    #[inline]
    pub fn size(self) -> u64 {
        u64::from(self.length as u32) + LOG_OVERHEAD_BYTES as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_includes_the_prefix_and_is_never_negative() {
        let bytes = [0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 1, 0, 9];
        let prefix = BatchPrefix::parse(&bytes).unwrap();
        assert_eq!(prefix.offset, Offset(7));
        assert_eq!(prefix.size(), 268);
        assert_eq!(BatchPrefix::parse(&bytes[..11]), None);
        assert_eq!(BatchPrefix::from_bytes([0xff; 12]).size(), (1 << 32) + 11);
    }
}
