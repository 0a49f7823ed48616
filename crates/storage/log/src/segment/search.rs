//! Binary search in a file of sorted entries with a fixed size: a few small reads, and then one block.

use std::io;

use milena_disk::File;

/// The most bytes that are read at once, such as at the end of a search.
pub(super) const BLOCK_BYTES: usize = 3072;

/// Number of entries at the beginning of the file for which `below` holds. It must not hold for any later one.
pub(crate) fn partition_point<const N: usize>(
    file: &dyn File,
    count: u32,
    below: impl Fn(&[u8; N]) -> bool,
) -> io::Result<u32> {
    let mut low = 0;
    let mut high = count;
    let mut entry = [0; N];
    while (high - low) as usize > BLOCK_BYTES / N {
        let middle = low + (high - low) / 2;
        file.read_exact_at(&mut entry, u64::from(middle) * N as u64)?;
        if below(&entry) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    let mut block = [0; BLOCK_BYTES];
    let block = &mut block[..(high - low) as usize * N];
    file.read_exact_at(block, u64::from(low) * N as u64)?;
    let (entries, _) = block.as_chunks::<N>();
    Ok(low + entries.partition_point(below) as u32)
}

/// Number of valid entries at the beginning of a file whose end may be damaged, and the last of them. `follows` gets an
/// entry and the next one, and returns whether the next one is valid.
pub(crate) fn valid_prefix<const N: usize>(
    file: &dyn File,
    follows: impl Fn(Option<&[u8; N]>, &[u8; N]) -> bool,
) -> io::Result<(u32, Option<[u8; N]>)> {
    let mut count = 0;
    let mut last = None;
    let mut block = [0; BLOCK_BYTES];
    loop {
        let read = file.read_at(&mut block, u64::from(count) * N as u64)?;
        let (entries, _) = block[..read].as_chunks::<N>();
        for entry in entries {
            if !follows(last.as_ref(), entry) {
                return Ok((count, last));
            }
            last = Some(*entry);
            count += 1;
        }
        if entries.is_empty() {
            return Ok((count, last));
        }
    }
}

/// Entry `index` of `file`.
pub(crate) fn entry<const N: usize>(file: &dyn File, index: u32) -> io::Result<[u8; N]> {
    let mut entry = [0; N];
    file.read_exact_at(&mut entry, u64::from(index) * N as u64)?;
    Ok(entry)
}
