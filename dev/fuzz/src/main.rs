//! Feeds malformed input to every parser that runs before authentication. No parser may panic or use much more memory
//! than the size of its input.
//!
//! `cargo xtask fuzz` runs it with the project's pinned compiler. The targets are listed in `targets.rs`.
#![forbid(unsafe_code)]

mod certificates;
mod connection;
mod listener;
mod login;
mod mutate;
mod responses;
mod targets;
mod tokens;

use std::process::ExitCode;

use milena_base::Prng;
use milena_testkit::peak_memory;

use mutate::mutate;
use targets::{TARGETS, Target};

/// The default number of cases per target.
const CASES: u64 = 10_000_000;
/// The memory that a parser may use beyond twice its input size.
const EXCESS_MEMORY_BYTES_MAX: u64 = 64 * 1024;

struct Options {
    cases: u64,
    seed: u64,
    names: Vec<String>,
}

fn main() -> ExitCode {
    let options = match parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(reason) => {
            let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            eprintln!("{reason}\nfuzz [--cases N] [--seed N] [TARGET…]");
            eprintln!("targets: {}", names.join(", "));
            return ExitCode::from(2);
        }
    };
    let is_selected = |target: &&Target| {
        options.names.is_empty() || options.names.iter().any(|name| name == target.name)
    };
    for target in TARGETS.iter().filter(is_selected) {
        let peak_max = run(target, &options);
        println!(
            "{}: {} cases, no panic, at most {peak_max} bytes beyond twice the input",
            target.name, options.cases
        );
    }
    ExitCode::SUCCESS
}

fn parse(words: impl Iterator<Item = String>) -> Result<Options, String> {
    let mut options = Options {
        cases: CASES,
        seed: 1,
        names: Vec::new(),
    };
    let mut words = words;
    while let Some(word) = words.next() {
        let number = match word.as_str() {
            "--cases" => &mut options.cases,
            "--seed" => &mut options.seed,
            name if TARGETS.iter().any(|target| target.name == name) => {
                options.names.push(word);
                continue;
            }
            _ => return Err(format!("unknown target {word}")),
        };
        let value = words.next().and_then(|text| text.parse().ok());
        *number = value.ok_or_else(|| format!("{word} requires a number"))?;
    }
    Ok(options)
}

/// Returns the peak memory of any case, beyond twice its input size.
///
/// # Panics
/// Panics with the input if the target panics or uses too much memory.
fn run(target: &Target, options: &Options) -> u64 {
    let examples = (target.examples)();
    // One-time initialization is not attributed to the input.
    examples.iter().for_each(|example| (target.parse)(example));
    let mut prng = Prng::new(options.seed);
    let mut peak_max = 0;
    for _ in 0..options.cases {
        let input = mutate(&examples, &mut prng);
        let guard = PrintInputOnPanic(target.name, &input);
        let peak = peak_memory(|| (target.parse)(&input));
        let excess = peak.bytes.saturating_sub(2 * input.len() as u64);
        assert!(excess <= EXCESS_MEMORY_BYTES_MAX, "it took {excess} bytes");
        std::mem::forget(guard);
        peak_max = peak_max.max(excess);
    }
    peak_max
}

/// Prints the input that made the target panic.
struct PrintInputOnPanic<'a>(&'static str, &'a [u8]);

impl Drop for PrintInputOnPanic<'_> {
    fn drop(&mut self) {
        eprintln!(
            "{} failed with {:?}",
            self.0,
            self.1.escape_ascii().to_string()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_input_crashes_no_parser() {
        let options = Options {
            cases: 5_000,
            seed: 7,
            names: Vec::new(),
        };
        for target in TARGETS {
            run(target, &options);
        }
    }
}
