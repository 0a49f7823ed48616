//! `cargo xtask mutants` breaks one expression at a time with `cargo-mutants`, and checks that the tests of the same
//! crate fail.
//!
//! It works in a copy of the sources with a target directory of its own, so an interrupted run leaves no mutant in the
//! checkout or its artifacts. The copy is kept for incremental builds, and restored before each run.

use std::fmt;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use milena_xtask::files;
use milena_xtask::release::without_package_variables;

use crate::program::{git_command, output_of};

/// The crates that decide commitment, election, truncation and fencing.
const DEFAULT_CRATES: [&str; 4] = ["replica", "raft", "controller", "txn"];
/// It is below 100 because some mutants do not change the behaviour.
const SAMPLE_PERCENT_MIN: usize = 90;
/// The exit statuses of a complete run of `cargo-mutants`: all were caught, some were missed, and some timed out.
const COMPLETED: [i32; 3] = [0, 2, 3];
/// Transcripts are fast and catch most mutants, so they run first.
const NEXTEST_CONFIG: &str =
    "[[profile.default.overrides]]\nfilter = 'test(transcripts)'\npriority = 100\n";
const USAGE: &str = "expected [--against COMMIT | --sample N [--seed N]] [CRATE…]";

#[derive(Debug, PartialEq)]
enum Selection {
    /// The mutants in the lines that have changed since the merge base with this commit.
    Change { against: String },
    /// `size` mutants of each crate.
    Sample { size: usize, seed: u64 },
}

pub fn run(arguments: &[String]) -> Result<(), String> {
    let (selection, crates) = parse(arguments)?;
    let copy = SourceCopy::restore()?;
    match &selection {
        Selection::Change { against } => {
            let base = copy.write_diff(against)?;
            println!("mutants in the lines that differ from {base}");
        }
        Selection::Sample { size, seed } => println!("{size} mutants of each crate, seed {seed}"),
    }
    let mut total = Tally::default();
    for krate in crates {
        let tally = test_crate(&copy, krate, &selection)?;
        println!("{krate}: {tally}");
        total.add(&tally);
    }
    println!("total: {total}");
    println!("logs: {}", copy.dir.join("results").display());
    total.verdict(&selection)
}

fn parse(arguments: &[String]) -> Result<(Selection, Vec<&str>), String> {
    let change = |against: &str| Selection::Change {
        against: against.into(),
    };
    let sample = |size: &str, seed: &str| match (size.parse(), seed.parse()) {
        (Ok(size), Ok(seed)) => Ok(Selection::Sample { size, seed }),
        _ => Err(USAGE),
    };
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (selection, crates) = match &arguments[..] {
        ["--sample", size, "--seed", seed, crates @ ..] => (sample(size, seed)?, crates),
        ["--sample", size, crates @ ..] => (sample(size, "1")?, crates),
        ["--against", commit, crates @ ..] => (change(commit), crates),
        crates => (change("main"), crates),
    };
    match crates {
        [] => Ok((selection, DEFAULT_CRATES.to_vec())),
        _ if crates.iter().any(|name| name.starts_with('-')) => Err(USAGE.into()),
        _ => Ok((selection, crates.to_vec())),
    }
}

fn test_crate(copy: &SourceCopy, krate: &str, selection: &Selection) -> Result<Tally, String> {
    let all = output_of(copy.cargo_mutants(krate).arg("--list"))?;
    if all.is_empty() {
        return Err(format!("there is no crate {krate} with mutants"));
    }
    let output = copy.dir.join("results").join(krate);
    let lists = output.join("mutants.out");
    if output.exists() {
        fs::remove_dir_all(&output).map_err(at(&output))?;
    }
    fs::create_dir_all(&lists).map_err(at(&lists))?;
    let mut command = copy.cargo_mutants(krate);
    command.arg("--in-place").arg("--output").arg(&output);
    command.args(fail_fast_options(&copy.dir)?);
    match selection {
        Selection::Change { .. } => command.arg("--in-diff").arg(copy.diff_file()),
        Selection::Sample { size, seed } => {
            // `--iterate` skips the mutants in this file. `--re` would not filter those that delete a field.
            let file = lists.join("previously_caught.txt");
            let skipped: Vec<&str> = shuffled(&all, *seed).into_iter().skip(*size).collect();
            fs::write(&file, skipped.join("\n")).map_err(at(&file))?;
            command.arg("--iterate")
        }
    };
    let status = command
        .status()
        .map_err(|error| format!("cargo: {error}"))?;
    match status.code() {
        Some(code) if COMPLETED.contains(&code) => Tally::read(&lists),
        _ => Err(format!("cargo mutants did not complete {krate}: {status}")),
    }
}

/// Unlike `cargo test`, nextest can stop at the first failure.
fn fail_fast_options(dir: &Path) -> Result<[String; 3], String> {
    let config = dir.join("nextest.toml");
    fs::write(&config, NEXTEST_CONFIG).map_err(at(&config))?;
    Ok([
        "--test-tool=nextest".into(),
        "--cargo-test-arg=--max-fail=1:immediate".into(),
        format!(
            "--cargo-test-arg=--tool-config-file=xtask:{}",
            config.display()
        ),
    ])
}

/// The order depends only on the lines, the seed and the pinned toolchain.
fn shuffled(lines: &str, seed: u64) -> Vec<&str> {
    let mut lines: Vec<&str> = lines.lines().collect();
    lines.sort_by_cached_key(|line| {
        let mut hasher = DefaultHasher::new();
        (seed, line).hash(&mut hasher);
        hasher.finish()
    });
    lines
}

/// The files of a checkout that git does not ignore, with their uncommitted changes.
struct SourceCopy {
    dir: PathBuf,
    /// The id of git's tree object with these files.
    tree: String,
    _lock: File,
}

impl SourceCopy {
    /// Rewrites only the files that differ, so that cargo rebuilds only those.
    fn restore() -> Result<SourceCopy, String> {
        let dir = files::root().join("target/mutants");
        let sources = dir.join("sources");
        fs::create_dir_all(&sources).map_err(at(&sources))?;
        let lock = File::create(dir.join("lock")).map_err(at(&dir))?;
        lock.try_lock()
            .map_err(|error| format!("another run uses {}: {error}", dir.display()))?;
        // Separate index files leave the user's staged changes alone.
        let with_index = |name: &str| {
            let mut git = git_command();
            git.env("GIT_INDEX_FILE", dir.join(name));
            git
        };
        output_of(with_index("checkout.index").args(["read-tree", "--reset", "HEAD"]))?;
        output_of(with_index("checkout.index").args(["add", "--all"]))?;
        let tree = output_of(with_index("checkout.index").arg("write-tree"))?;
        let mut update = with_index("sources.index");
        update.arg("--work-tree").arg(&sources);
        output_of(update.args(["read-tree", "--reset", "-u", &tree]))?;
        Ok(SourceCopy {
            dir,
            tree,
            _lock: lock,
        })
    }

    fn diff_file(&self) -> PathBuf {
        self.dir.join("change.diff")
    }

    /// Returns the id and the subject of the commit with which the files were compared.
    fn write_diff(&self, against: &str) -> Result<String, String> {
        let base = output_of(git_command().args(["merge-base", "HEAD", against]))?;
        let mut diff = git_command();
        diff.args(["diff-tree", "--patch", "--find-renames", "--output"]);
        output_of(
            diff.arg(self.diff_file())
                .args([&base, &self.tree, "--", "*.rs"]),
        )?;
        output_of(git_command().args(["log", "-1", "--format=%h (%s)", &base]))
    }

    fn cargo_mutants(&self, krate: &str) -> Command {
        let sources = self.dir.join("sources");
        let mut command = without_package_variables("cargo");
        command
            .args(["mutants", "--colors=never", "--cargo-arg=--locked"])
            .arg(format!("--package=milena-{krate}"))
            .env("CARGO_TARGET_DIR", sources.join("target"))
            .env("CARGO_BUILD_BUILD_DIR", sources.join("target"))
            .env("CARGO_INCREMENTAL", "1")
            .env("RUST_BACKTRACE", "0")
            // With this variable, transcripts accept any output.
            .env_remove("UPDATE")
            .current_dir(sources);
        command
    }
}

#[derive(Default)]
struct Tally {
    failed: usize,
    timed_out: usize,
    missed: usize,
    unviable: usize,
}

impl Tally {
    /// There are no lists if a change does not touch the crate.
    fn read(lists: &Path) -> Result<Tally, String> {
        let count = |name: &str| match fs::read_to_string(lists.join(name)) {
            Ok(list) => Ok(list.lines().count()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(at(lists)(error)),
        };
        Ok(Tally {
            failed: count("caught.txt")?,
            timed_out: count("timeout.txt")?,
            missed: count("missed.txt")?,
            unviable: count("unviable.txt")?,
        })
    }

    fn add(&mut self, other: &Tally) {
        self.failed += other.failed;
        self.timed_out += other.timed_out;
        self.missed += other.missed;
        self.unviable += other.unviable;
    }

    fn caught(&self) -> usize {
        self.failed + self.timed_out
    }

    fn tested(&self) -> usize {
        self.caught() + self.missed
    }

    fn verdict(&self, selection: &Selection) -> Result<(), String> {
        let required = match selection {
            Selection::Change { .. } => 100,
            Selection::Sample { .. } => SAMPLE_PERCENT_MIN,
        };
        match (100 * self.caught()).checked_div(self.tested()) {
            None => Err("nothing was tested: no mutant was selected, or none compiles".into()),
            Some(percent) if percent < required => Err(format!(
                "the tests caught {percent} % of the mutants, but {required} % are required"
            )),
            Some(_) => Ok(()),
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of {} caught ({} by a timeout); {} more do not compile",
            self.caught(),
            self.tested(),
            self.timed_out,
            self.unviable
        )
    }
}

fn at(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(line: &str) -> Result<Selection, String> {
        let arguments: Vec<String> = line.split_whitespace().map(String::from).collect();
        parse(&arguments).map(|(selection, _)| selection)
    }

    #[test]
    fn incomplete_and_contradictory_options_are_rejected() {
        assert_eq!(
            selection("--sample 5 --seed 7 raft"),
            Ok(Selection::Sample { size: 5, seed: 7 })
        );
        for line in [
            "--sample",
            "--sample raft",
            "--seed 7",
            "--sample 5 --against main",
        ] {
            assert_eq!(selection(line), Err(USAGE.into()), "{line}");
        }
    }

    #[test]
    fn a_run_fails_if_it_tests_nothing_or_misses_too_much() {
        for (line, failed, missed, passes) in [
            ("", 0, 0, false),
            ("", 1, 0, true),
            ("", 999, 1, false),
            ("--sample 9", 0, 0, false),
            ("--sample 9", 9, 1, true),
            ("--sample 9", 899, 101, false),
        ] {
            let tally = Tally {
                failed,
                timed_out: 0,
                missed,
                unviable: 3,
            };
            let verdict = tally.verdict(&selection(line).unwrap());
            assert_eq!(verdict.is_ok(), passes, "{line}: {tally}");
        }
    }

    #[test]
    fn the_seed_determines_the_sample() {
        let names: String = (0..50).map(|line| format!("lib.rs:{line}\n")).collect();
        assert_eq!(shuffled(&names, 1), shuffled(&names, 1));
        assert_ne!(shuffled(&names, 1)[..5], shuffled(&names, 2)[..5]);
    }
}
