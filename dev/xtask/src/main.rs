//! `cargo xtask`: development and CI tasks. It contains no Kafka logic; it runs programs and compares their output.
//! Start at the table in [`main`].
#![forbid(unsafe_code)]

mod arrows;
mod bench;
mod book;
mod changes;
mod check;
mod features;
mod floors;
mod fuzz;
mod interop;
mod lint;
mod mutants;
mod prerequisites;
mod program;
mod release_notes;
mod sim;
mod soak;
mod tidy;
#[cfg(test)]
mod workflows;
mod workspace;

use std::process::ExitCode;

use milena_xtask::{dist, image, licenses, macos, package};

/// A task, which receives the remaining command-line arguments.
type Task = fn(&[String]) -> Result<(), String>;

const TASKS: &[(&str, &str, Task)] = &[
    (
        "check",
        "[--base COMMIT]  runs format, tidy, arrows, clippy, and all tests of the changed crates and their dependents",
        check::run,
    ),
    (
        "fmt",
        "[--check]  formats every Rust file that git does not ignore",
        check::format,
    ),
    (
        "tidy",
        "[--update]  checks the style rules; --update regenerates the list of exceptions",
        tidy::run,
    ),
    (
        "arrows",
        "[--update]  checks the direction of dependencies between crates and between the folders of a crate",
        arrows::run,
    ),
    (
        "features",
        "checks that the tests of each crate reuse the build of `cargo test --workspace`",
        features::run,
    ),
    (
        "lint",
        "runs ruff, mypy, ESLint, tsc, go vet and javac on new Python, JavaScript, Go and benchmark code",
        lint::run,
    ),
    (
        "compat",
        "generates KAFKA.md, which lists the supported Kafka APIs, tools and configuration keys",
        interop::compat,
    ),
    (
        "kafka-diff",
        "[RELEASE]  prints how the messages, keys, error codes and feature levels of a Kafka release differ from Milena's",
        interop::kafka_diff,
    ),
    (
        "book",
        "builds the manual in target/book/html with mdbook, and checks its links",
        book::run,
    ),
    (
        "bench",
        "[OPTION…] [ROW…]  compares Milena with Apache Kafka under the same load (bench/compare --help); \
         --binary BINARY (as the first option)  measures that binary without building; \
         --pgo (as the first option)  builds with profile-guided optimization, as for a release; \
         --against BINARY  compares with another build of Milena; --micro [FILTER]  runs microbenchmarks; \
         --metadata [BROKERS PARTITIONS]  models a large cluster",
        bench::run,
    ),
    (
        "sim",
        "--seed N | --seeds A..B [--twice K] [--shrink]  simulates whole nodes in one thread under seeded faults",
        sim::run,
    ),
    (
        "fuzz",
        "[--seconds N] [TARGET…]  runs each fuzz target with cargo-fuzz, by default for 300 seconds",
        fuzz::run,
    ),
    (
        "mutants",
        "[--against COMMIT | --sample N [--seed N]] [CRATE…]  checks that a crate's own tests notice a wrong line: \
         in the lines that differ from COMMIT (default: main), or in N mutants of each crate (default: replica, raft, \
         controller and txn)",
        mutants::run,
    ),
    (
        "image",
        "[--platform linux/amd64,linux/arm64] FILE.tar  builds the container image for docker load or podman load",
        image::run,
    ),
    (
        "package",
        "[--platform linux/amd64,linux/arm64] [DIR]  builds a Debian package with a systemd unit",
        package::run,
    ),
    (
        "licenses",
        "DIR  writes LICENSE, NOTICE and the third-party notices that accompany the binary",
        licenses::run,
    ),
    (
        "macos",
        "[--debug]  cross-links the binary for macOS on arm64",
        macos::run,
    ),
    (
        "binary",
        "[--no-pgo]  builds only the binary of a release for this machine, and prints its path",
        dist::pgo::run,
    ),
    (
        "dist",
        "[--platform PLATFORM,…] [--binary PLATFORM=FILE]… [--only KIND,…] [--any-glibc] [--no-pgo] [DIR]  builds the \
         files of a release, and runs the README's commands with them; --check DIR  only runs that check",
        dist::run,
    ),
    (
        "release-notes",
        "URL  prints this version's section of CHANGELOG.md, with links to the source tree at URL",
        release_notes::run,
    ),
    (
        "wheel",
        "[--binary FILE] DIR  builds the Python package for this machine; `pip install` of a checkout runs this",
        dist::embedded::run_wheel,
    ),
    (
        "interop",
        "[--jobs N] [--long] [PART…] | --list  tests against Apache Kafka; runs the named parts or those of CI, with \
         --long their long forms, or lists what CI leaves out",
        interop::run,
    ),
    (
        "replace",
        "[--kafka RELEASE] [--rate N] [--between N]  runs the interop part `cluster` with N records per second and \
         N records between replacements",
        interop::replace,
    ),
    (
        "soak",
        "[--nodes 1|3] [--minutes N] [--seed N] [--rate N] [--binary FILE]  creates, closes and expires all kinds \
         of state beside a stream of N records per second, and checks for leaks; one node must not drift, and three \
         get faults and rolling restarts",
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
    match prerequisites::check(name).and_then(|()| task(&arguments[1..])) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("xtask {name}: {reason}");
            ExitCode::FAILURE
        }
    }
}
