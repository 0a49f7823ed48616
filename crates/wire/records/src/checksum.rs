//! Computes the checksum of a batch that is not in memory as a whole. The algorithm and the covered bytes depend on the
//! message format.

use crate::{OldCrc, crc32c_append, header, old};

/// The checksum of a batch, computed piece by piece.
#[derive(Debug)]
pub enum Checksum {
    Current(u32),
    /// Formats 0 and 1.
    Legacy(OldCrc),
}

impl Checksum {
    #[inline]
    pub fn of_format(magic: u8) -> Checksum {
        match magic {
            0 | 1 => Checksum::Legacy(OldCrc::new()),
            _ => Checksum::Current(0),
        }
    }

    /// The number of bytes at the beginning of a batch that are not covered.
    #[inline]
    pub fn covers_from(&self) -> usize {
        match self {
            Checksum::Current(_) => header::COVERED_AT,
            Checksum::Legacy(_) => old::COVERED_AT,
        }
    }

    #[inline]
    pub fn add(&mut self, bytes: &[u8]) {
        match self {
            Checksum::Current(crc) => *crc = crc32c_append(*crc, bytes),
            Checksum::Legacy(crc) => crc.update(bytes),
        }
    }

    #[inline]
    pub fn value(&self) -> u32 {
        match self {
            Checksum::Current(crc) => *crc,
            Checksum::Legacy(crc) => crc.sum(),
        }
    }
}
