//! `cargo xtask`: what a developer and CI run beside `cargo`. It decides nothing about Kafka; it drives programs
//! and compares what they say. Start at the table in [`main`].
#![forbid(unsafe_code)]

mod arrows;
mod bench;
mod check;
mod faults;
mod floors;
mod fuzz;
mod history;
mod image;
mod interop;
mod long_test;
mod program;
mod sim;
mod soak;
mod tidy;

use std::process::ExitCode;

use milena_xtask::package;

/// A task and the rest of the command line.
type Task = fn(&[String]) -> Result<(), String>;

const TASKS: &[(&str, &str, Task)] = &[
    (
        "check",
        "what should hold before a commit: format, tidy, arrows, clippy, and the unit tests of what you changed",
        check::run,
    ),
    (
        "fmt",
        "[--check]  formats every Rust file that git tracks",
        check::format,
    ),
    (
        "tidy",
        "[--update]  the rules of style that a machine can keep; --update writes the list of exceptions anew",
        tidy::run,
    ),
    (
        "arrows",
        "[--update]  no crate depends on one of its own row or above, no folder of a crate on one above it",
        arrows::run,
    ),
    (
        "compat",
        "writes KAFKA.md: which APIs, tools and keys of Kafka are here",
        interop::compat,
    ),
    (
        "bench",
        "[OPTION…] [PHASE…]  Milena beside Apache Kafka under the same load (bench/compare --help); --against BINARY  beside another build of Milena; --micro [FILTER]  what its parts cost; --metadata [BROKERS PARTITIONS]  a cluster larger than this machine, on paper; --growth  ten times as much; --soak  whether anything drifts",
        bench::run,
    ),
    (
        "faults",
        "[--seed N] [--faults N] [--records N]  three nodes killed, stopped, paused and cut off at random under writers and a reader",
        faults::run,
    ),
    (
        "sim",
        "--seed N | --seeds A..B [--twice K] [--shrink]  whole nodes in one thread, under seeded faults",
        sim::run,
    ),
    (
        "fuzz",
        "[--cases N] [--seed N] [TARGET…]  wrong bytes for everything that reads them before a login",
        fuzz::run,
    ),
    (
        "image",
        "[--platform linux/amd64,linux/arm64] FILE.tar  the container image, for docker load and podman load",
        image::run,
    ),
    (
        "package",
        "[--platform linux/amd64,linux/arm64] [DIR]  a Debian package, with a unit for systemd",
        package::run,
    ),
    (
        "interop",
        "[PART…]  compare with Apache Kafka itself, all parts or the named ones",
        interop::run,
    ),
    (
        "replace",
        "[--kafka RELEASE] [--rate N] [--between N]  interop's part `cluster` as large as wanted: N records a second, N between replacements",
        interop::replace,
    ),
    (
        "history",
        "[--seed N] [--faults N] [--nodes 1|3]  random clients of nodes that are killed, and a check of all that they did and saw",
        history::run,
    ),
    (
        "soak",
        "[--nodes 1|3] [--minutes N] [--seed N]  everything that comes, ends and expires, at once, and then a look at what stays",
        soak::run,
    ),
];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let found = arguments
        .first()
        .and_then(|name| TASKS.iter().find(|(task, ..)| task == name));
    let Some((name, _, task)) = found else {
        for (name, help, _) in TASKS {
            eprintln!("cargo xtask {name} {help}");
        }
        return ExitCode::from(2);
    };
    match task(&arguments[1..]) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("xtask {name}: {why}");
            ExitCode::FAILURE
        }
    }
}
