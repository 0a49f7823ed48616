//! `cargo xtask fuzz`: runs the targets of `dev/fuzz` with cargo-fuzz, one after another.
//!
//! Sanitizers need a nightly compiler, and the parsers have no unsafe code. So the targets are built with the pinned
//! compiler and the checks of a debug build.

use std::process::Command;

use milena_xtask::files;
use milena_xtask::release::{run_checked, target_dir, without_package_variables};

use crate::program::output_lines;

const DEFAULT_SECONDS: u32 = 300;
const LIBFUZZER_OPTIONS: &[&str] = &[
    "-rss_limit_mb=512",
    "-timeout=60",
    "-max_len=8192",
    "-dict=dev/fuzz/extremes.dict",
    // Otherwise, the few inputs that derive a key or exhaust a work limit take most of the time.
    "-entropic_scale_per_exec_time=1",
    "-print_final_stats=1",
];

#[derive(Debug, PartialEq)]
struct Options {
    seconds: u32,
    targets: Vec<String>,
}

pub fn run(arguments: &[String]) -> Result<(), String> {
    let known = output_lines(&mut cargo_fuzz("list"))?;
    let options = parse(arguments, known)?;
    run_checked(&mut instrumented("build"))?;

    let mut failed = Vec::new();
    for target in options.targets {
        if let Err(reason) = fuzz(&target, options.seconds) {
            eprintln!("{reason}");
            failed.push(target);
        }
    }
    if !failed.is_empty() {
        return Err(format!(
            "these targets failed: {}. See dev/fuzz/README.md",
            failed.join(", ")
        ));
    }
    Ok(())
}

fn parse(arguments: &[String], known: Vec<String>) -> Result<Options, String> {
    let mut seconds = DEFAULT_SECONDS;
    let mut targets = Vec::new();
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        if word == "--seconds" {
            // For libFuzzer, zero means no limit.
            let number = words.next().and_then(|text| text.parse().ok());
            seconds = number
                .filter(|number| *number > 0)
                .ok_or("--seconds requires a positive number")?;
        } else if known.contains(word) {
            targets.push(word.clone());
        } else {
            return Err(format!(
                "unknown target {word}. The targets are: {}",
                known.join(", ")
            ));
        }
    }

    if targets.is_empty() {
        targets = known;
    }
    Ok(Options { seconds, targets })
}

fn fuzz(target: &str, seconds: u32) -> Result<(), String> {
    let corpus = target_dir().join("fuzz/corpus").join(target);
    let mut command = instrumented("run");
    command.env("MILENA_FUZZ_CORPUS", &corpus);
    command.arg(target).arg(&corpus).arg("--");
    command.args(LIBFUZZER_OPTIONS);
    run_checked(command.arg(format!("-max_total_time={seconds}")))
}

fn instrumented(subcommand: &str) -> Command {
    let mut command = cargo_fuzz(subcommand);
    command.args(["--dev", "--sanitizer=none", "--features=libfuzzer"]);
    command.arg("--target-dir").arg(target_dir().join("fuzz"));
    // cargo-fuzz cannot select a custom profile.
    command.env("CARGO_PROFILE_DEV_OPT_LEVEL", "1");
    command.env("CARGO_PROFILE_DEV_LTO", "off");
    command
}

fn cargo_fuzz(subcommand: &str) -> Command {
    let mut command = without_package_variables("cargo");
    command.args(["fuzz", subcommand, "--fuzz-dir=dev/fuzz"]);
    command.current_dir(files::root());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn arguments_select_known_targets_and_a_finite_time() {
        let parse_line = |line| parse(&words(line), words("avro jaas"));
        let options = |seconds, targets| Options {
            seconds,
            targets: words(targets),
        };

        assert_eq!(parse_line(""), Ok(options(300, "avro jaas")));
        assert_eq!(parse_line("jaas --seconds 5"), Ok(options(5, "jaas")));
        for line in ["xml", "--seconds", "--seconds 0"] {
            assert!(parse_line(line).is_err(), "{line}");
        }
    }
}
