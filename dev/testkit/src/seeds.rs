//! Seeded test cases. A run tries many seeds; `SEED=n` reproduces one.

use milena_base::Prng;

/// Runs `case` with seeds `0..count`, or only with `SEED` from the environment. A failing case prints its seed.
pub fn for_each_seed(count: u64, mut case: impl FnMut(u64)) {
    let only_seed = std::env::var("SEED").ok();
    let only_seed: Option<u64> = only_seed.map(|seed| seed.parse().expect("SEED is a number"));
    let seeds = only_seed.map_or(0..count, |seed| seed..seed + 1);
    for seed in seeds {
        let guard = PrintSeedOnPanic(seed);
        case(seed);
        std::mem::forget(guard);
    }
}

/// The number of cases that an expensive sweep tries: `full` if `MILENA_FULL_SWEEPS` is set, as it is in CI, and
/// `short` otherwise. A case that once found a bug must be among the first `short`.
pub fn sweep_size<T>(short: T, full: T) -> T {
    match std::env::var_os("MILENA_FULL_SWEEPS") {
        Some(_) => full,
        None => short,
    }
}

struct PrintSeedOnPanic(u64);

impl Drop for PrintSeedOnPanic {
    fn drop(&mut self) {
        eprintln!("failed with SEED={}", self.0);
    }
}

/// Random values that tests of codecs and logs need.
pub trait Arbitrary {
    /// `0..=len_max` random bytes; every second time they repeat, so that they compress.
    fn bytes(&mut self, len_max: usize) -> Vec<u8>;
    /// Text of up to `chars_max` characters, among them some of two, three and four bytes.
    fn text(&mut self, chars_max: usize) -> String;
    /// One of the items.
    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T;
}

impl Arbitrary for Prng {
    fn bytes(&mut self, len_max: usize) -> Vec<u8> {
        let mut bytes = vec![0; self.below(len_max as u64 + 1) as usize];
        if self.chance(1, 2) {
            self.fill(&mut bytes);
        } else {
            bytes.fill(self.next_u64() as u8);
        }
        bytes
    }

    fn text(&mut self, chars_max: usize) -> String {
        let chars = self.below(chars_max as u64 + 1);
        let alphabet: Vec<char> = "abcxyz-._019 äßÉ日本語🦀".chars().collect();
        (0..chars).map(|_| *self.pick(&alphabet)).collect()
    }

    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_has_characters_of_every_width() {
        let mut prng = Prng::new(1);
        let all: String = (0..100).map(|_| prng.text(20)).collect();
        let widths: std::collections::BTreeSet<_> = all.chars().map(char::len_utf8).collect();
        assert_eq!(widths.len(), 4);
    }
}
