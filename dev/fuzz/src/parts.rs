//! Packs several files or texts into one input. A separator divides them, because a length prefix would become wrong
//! whenever the fuzzer inserts or removes a byte.

use std::borrow::Borrow;

const SEPARATOR: &[u8; 6] = b"\n====\n";

pub fn join(parts: &[impl Borrow<[u8]>]) -> Vec<u8> {
    parts.join(&SEPARATOR[..])
}

/// Returns the first `N` parts. Missing ones are empty.
pub fn split<const N: usize>(mut input: &[u8]) -> [&[u8]; N] {
    std::array::from_fn(|_| {
        let end = input
            .array_windows::<6>()
            .position(|window| window == SEPARATOR);
        let (part, rest) = input.split_at(end.unwrap_or(input.len()));
        input = rest.get(SEPARATOR.len()..).unwrap_or_default();
        part
    })
}
