//! The wheel and the npm package, installed outside the checkout. `dev/interop/embedded` has the tests of the long part.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use milena_xtask::dist::{self, embedded};
use milena_xtask::release::Platform;

use super::image::is_root;
use super::server::milena;
use super::{java, python};

const NODE_PACKAGES: [&str; 2] = ["kafkajs@2.2.4", "typescript@5.9.3"];
/// The timeout for each test runner, in seconds.
const TIMEOUT_SECONDS: &str = "900";

/// `cargo xtask dist` installs each package, starts a cluster through its library, and runs the README's commands.
pub fn run() -> Result<(), String> {
    if !is_root() {
        return Ok(());
    }
    let temp_dir = milena_testkit::temp_dir();
    let binary = format!("linux/{}={}", Platform::host().arch, milena()?.display());
    let dir = temp_dir.path().display().to_string();
    dist::run(&["--only", "wheel,npm", "--binary", &binary, &dir].map(String::from))
}

pub fn run_long() -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let (dir, host) = (temp_dir.path(), Platform::host());
    let platform = format!("linux/{}", host.arch);
    let binary = host.strip(&milena()?, dir.join("stripped"))?;
    let tests = java::root().join("dev/interop/embedded/.");
    python::run(Command::new("cp").arg("-R").arg(tests).arg(dir))?;

    let bin = embedded::install(&embedded::wheel(&platform, &binary, dir)?, dir)?;
    let mut pip = Command::new(bin.join("pip"));
    pip.args(["install", "--quiet", "--requirement", "requirements.txt"]);
    python::run(pip.current_dir(dir))?;
    run_tests(
        dir,
        &bin,
        "pytest --quiet --numprocesses=4 --strict-markers --basetemp=pytest",
    )?;

    let bin = embedded::install(&embedded::npm(&platform, &binary, dir)?, dir)?;
    let mut npm = Command::new("npm");
    npm.args(["install", "--loglevel=error", "--no-audit", "--no-fund"]);
    python::run(npm.args(NODE_PACKAGES).current_dir(dir))?;
    run_tests(
        dir,
        &bin,
        "tsc --noEmit --strict --module node16 typed.mts typed.cts",
    )?;
    run_tests(dir, &bin, "node --test-reporter=dot cluster.test.mjs")
}

/// Runs a command with its own temporary directory, and fails if a cluster's directory or process is left.
fn run_tests(dir: &Path, bin: &Path, line: &str) -> Result<(), String> {
    let clusters = dir.join("clusters");
    fs::create_dir_all(&clusters).map_err(|error| error.to_string())?;
    let mut command = Command::new("timeout");
    command
        .args(["--kill-after=5", TIMEOUT_SECONDS])
        .args(line.split(' '));
    embedded::as_user_of(&mut command, bin).current_dir(dir);
    command.env("TMPDIR", &clusters).env("no_proxy", "*");
    python::run(command.env("KAFKAJS_NO_PARTITIONER_WARNING", "1"))?;
    let is_cluster = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"milena-"))
    };
    let runs_package = |process: &PathBuf| {
        fs::read_link(process.join("exe")).is_ok_and(|exe| exe.starts_with(dir))
    };
    let mut left: Vec<PathBuf> = list(&clusters)?.filter(is_cluster).collect();
    left.extend(list(Path::new("/proc"))?.filter(runs_package));
    if !left.is_empty() {
        return Err(format!("`{line}` left {left:?} behind"));
    }
    Ok(())
}

fn list(dir: &Path) -> Result<impl Iterator<Item = PathBuf> + use<>, String> {
    let entries = fs::read_dir(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    Ok(entries.flatten().map(|entry| entry.path()))
}
