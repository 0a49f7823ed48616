//! `fuzz` gives wrong bytes to every parser that reads them before anybody has logged in. None may panic, and none may take much
//! more memory than its input has.
//!
//! `cargo xtask fuzz` runs it with the compiler that the project pins. The table of targets is in `targets.rs`.
#![forbid(unsafe_code)]

mod answers;
mod certificates;
mod connection;
mod listener;
mod login;
mod mutate;
mod targets;
mod tokens;

use std::process::ExitCode;

use milena_base::Prng;
use milena_testkit::peak_memory;

use mutate::mutate;
use targets::{TARGETS, Target};

/// Cases of a target, where nothing else is asked for.
const CASES: u64 = 10_000_000;
/// What a parser may take beyond twice its input.
const OWN_MEMORY_BYTES_MAX: u64 = 64 * 1024;

struct Options {
    cases: u64,
    seed: u64,
    names: Vec<String>,
}

fn main() -> ExitCode {
    let options = match parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(why) => {
            let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            eprintln!("{why}\nfuzz [--cases N] [--seed N] [TARGET…]");
            eprintln!("targets: {}", names.join(", "));
            return ExitCode::from(2);
        }
    };
    let wanted = |target: &&Target| {
        options.names.is_empty() || options.names.iter().any(|name| name == target.name)
    };
    for target in TARGETS.iter().filter(wanted) {
        let most = run(target, &options);
        println!(
            "{}: {} cases, no panic, at most {most} bytes beyond twice the input",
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

/// Gives the most memory that a case took, beyond twice its input.
///
/// # Panics
/// With the input, where the target panics or takes too much.
fn run(target: &Target, options: &Options) -> u64 {
    let examples = (target.examples)();
    // What is made once and kept is not the input's.
    examples.iter().for_each(|example| (target.parse)(example));
    let mut prng = Prng::new(options.seed);
    let mut most = 0;
    for _ in 0..options.cases {
        let input = mutate(&examples, &mut prng);
        let guard = SayInput(target.name, &input);
        let peak = peak_memory(|| (target.parse)(&input));
        let beyond = peak.bytes.saturating_sub(2 * input.len() as u64);
        assert!(beyond <= OWN_MEMORY_BYTES_MAX, "it took {beyond} bytes");
        std::mem::forget(guard);
        most = most.max(beyond);
    }
    most
}

/// Says which input made the target panic.
struct SayInput<'a>(&'static str, &'a [u8]);

impl Drop for SayInput<'_> {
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
    fn wrong_bytes_end_no_parser() {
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
