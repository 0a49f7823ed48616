//! `milena-interop`: compares Milena with Apache Kafka itself, and writes KAFKA.md from the code. `cargo xtask interop`,
//! `cargo xtask replace`, `cargo xtask compat` and `cargo xtask kafka-diff` start it.
#![forbid(unsafe_code)]

mod compat;
mod parts;

use std::process::ExitCode;

// Cargo would report it as unused, because it only selects features.
#[cfg(test)]
use milena_test_features as _;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match arguments.split_first() {
        Some((task, rest)) if task == "interop" => parts::run(rest),
        Some((task, [name])) if task == "part" => parts::run_part(name),
        Some((task, rest)) if task == "replace" => parts::replace::command(rest),
        Some((task, rest)) if task == "compat" => compat::run(rest),
        Some((task, rest)) if task == "kafka-diff" => parts::kafka_diff::run(rest),
        _ => Err("it takes interop, replace, compat or kafka-diff, as cargo xtask does".into()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("{reason}");
            if parts::prerequisites::is_marked(&reason) {
                return ExitCode::from(parts::prerequisites::STATUS);
            }
            if parts::retriable::is_marked(&reason) {
                return ExitCode::from(parts::retriable::STATUS);
            }
            ExitCode::FAILURE
        }
    }
}
