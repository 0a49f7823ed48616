//! Mutates examples as broken or hostile clients would: changed bytes or lengths, and missing or duplicated pieces.

use milena_base::Prng;

/// Numbers at which a length or a count is likely to be read wrongly.
const EDGES: [i32; 8] = [0, -1, 1, 127, 128, 65_536, i32::MIN, i32::MAX];
/// Longer inputs add no coverage.
const INPUT_BYTES_MAX: usize = 4096;

/// One of the examples with one to four changes.
pub fn mutate(examples: &[Vec<u8>], prng: &mut Prng) -> Vec<u8> {
    let mut input = pick(examples, prng).to_vec();
    for _ in 0..=prng.below(4) {
        change(&mut input, examples, prng);
    }
    input.truncate(INPUT_BYTES_MAX);
    input
}

fn pick<'a>(examples: &'a [Vec<u8>], prng: &mut Prng) -> &'a [u8] {
    &examples[prng.below(examples.len() as u64) as usize]
}

fn change(input: &mut Vec<u8>, examples: &[Vec<u8>], prng: &mut Prng) {
    let at = prng.below(input.len() as u64 + 1) as usize;
    let end = (at + 1 + prng.below(8) as usize).min(input.len());
    match prng.below(7) {
        0 if at < input.len() => input[at] ^= 1 << prng.below(8),
        1 if at < input.len() => input[at] = prng.next_u64() as u8,
        2 => drop(input.drain(at.min(end)..end)),
        3 => input.truncate(at),
        4 => {
            let piece = input[at.min(end)..end].to_vec();
            input.splice(at..at, piece);
        }
        5 => {
            let edge = EDGES[prng.below(EDGES.len() as u64) as usize].to_be_bytes();
            let width = 1 << prng.below(3); // of one, two or four bytes
            let end = (at + width).min(input.len());
            input.splice(at..end, edge[4 - width..].iter().copied());
        }
        _ => {
            let other = pick(examples, prng);
            let from = prng.below(other.len() as u64 + 1) as usize;
            input.truncate(at);
            input.extend_from_slice(&other[from..]);
        }
    }
}
