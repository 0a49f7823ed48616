//! Builds the release archive for this machine with `cargo xtask dist`, which unpacks it and runs the README's commands.

use milena_xtask::dist;
use milena_xtask::release::Platform;

use super::prerequisites;
use super::server::milena;

pub fn run() -> Result<(), String> {
    build_and_check("archive")
}

/// `kinds` is the value of the option `--only`.
pub fn build_and_check(kinds: &str) -> Result<(), String> {
    prerequisites::root()?;
    let temp_dir = milena_testkit::temp_dir();
    let binary = format!("linux/{}={}", Platform::host().arch, milena()?.display());
    let dir = temp_dir.path().display().to_string();
    dist::run(&["--only", kinds, "--any-glibc", "--binary", &binary, &dir].map(String::from))
}
