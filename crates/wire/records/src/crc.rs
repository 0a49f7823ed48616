//! CRC-32C, the checksum of record batches and producer snapshots. The CPU's fastest instructions are chosen at run time.

use crc_fast::{CrcAlgorithm::Crc32Iscsi, Digest};

pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Continues the checksum `crc` over further bytes.
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

/// The checksum of two byte strings in a row, given their checksums and the length of the second.
pub(crate) fn crc32c_combine(first: u32, second: u32, second_bytes: usize) -> u32 {
    crc_fast::checksum_combine(Crc32Iscsi, first.into(), second.into(), second_bytes as u64) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checksum_is_the_same_in_one_piece_or_two() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        let mut bytes = vec![0; 5000];
        milena_base::Prng::new(1).fill(&mut bytes);
        for split in [0, 1, 40, 255, 256, 4000, 4999] {
            let (first, second) = bytes.split_at(split);
            assert_eq!(crc32c_append(crc32c(first), second), crc32c(&bytes));
            assert_eq!(
                crc32c_combine(crc32c(first), crc32c(second), second.len()),
                crc32c(&bytes)
            );
        }
    }
}
