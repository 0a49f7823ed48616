//! Runs a parser under a memory limit.
//!
//! libFuzzer limits only the resident memory of the process. That misses a buffer that is allocated for a declared
//! length and never filled, and an amplification that is harmless only because the input is small. So each run also
//! counts its allocations, and compares their peak with a limit that depends on the size of the input.

use std::fs;
use std::path::{Path, PathBuf};

use milena_testkit::peak_memory;

/// A parser, and the inputs from which the fuzzer starts.
pub struct Target {
    pub name: &'static str,
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Returns whether the input was accepted.
    pub parse: fn(&[u8]) -> bool,
    pub memory: MemoryLimit,
}

/// The most memory that a run may hold at one time. Allocations by C libraries are not counted.
pub struct MemoryLimit {
    pub fixed_bytes: usize,
    pub bytes_per_input_byte: usize,
}

impl Target {
    /// Parses one input, and panics if that takes too much memory.
    pub fn run(&self, input: &[u8]) {
        let peak = peak_memory(|| {
            (self.parse)(input);
        });

        let limit = self.memory.fixed_bytes + self.memory.bytes_per_input_byte * input.len();
        assert!(
            peak.bytes <= limit as u64,
            "{} allocated {} bytes for an input of {}, but its limit is {limit}",
            self.name,
            peak.bytes,
            input.len()
        );
    }

    /// Parses and returns the seeds, so that no later input is charged for one-time initialization.
    ///
    /// # Panics
    /// Panics if all seeds are rejected, because the fuzzer would then test little more than the first check.
    pub fn warm_up(&self) -> Vec<Vec<u8>> {
        let seeds = (self.seeds)();
        let accepted = seeds.iter().filter(|seed| (self.parse)(seed)).count();
        assert!(accepted > 0, "{} accepts none of its seeds", self.name);
        eprintln!("{} accepts {accepted} of {} seeds", self.name, seeds.len());
        seeds
    }

    /// The files with the inputs that once made this target fail.
    pub fn regressions(&self) -> Vec<PathBuf> {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("regressions")
            .join(self.name);
        if !dir.exists() {
            return Vec::new();
        }
        let entries = dir.read_dir().expect("the folder is readable");
        entries
            .map(|entry| entry.expect("the folder is readable").path())
            .collect()
    }

    /// Warms up. If `MILENA_FUZZ_CORPUS` is set, this also writes the seeds and the regression inputs to that folder.
    pub fn prepare_fuzzing(&self) {
        let seeds = self.warm_up();
        let Some(corpus) = std::env::var_os("MILENA_FUZZ_CORPUS").map(PathBuf::from) else {
            return;
        };

        fs::create_dir_all(&corpus).expect("the corpus is writable");
        for (number, seed) in seeds.iter().enumerate() {
            fs::write(corpus.join(format!("seed-{number}")), seed).expect("the corpus is writable");
        }
        for path in self.regressions() {
            let name = path.file_name().expect("it is a file");
            fs::copy(&path, corpus.join(name)).expect("the corpus is writable");
        }
    }
}
