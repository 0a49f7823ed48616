//! `cargo xtask bench`: compares Milena with Apache Kafka under the same load using `bench/compare`, or runs the
//! criterion microbenchmarks.

use std::path::{Path, PathBuf};
use std::process::Command;

use milena_xtask::dist::pgo;
use milena_xtask::files;
use milena_xtask::release::cargo;

/// Programs that `bench/compare` runs.
const NEEDED: &[(&str, &str)] = &[
    ("python3", "--version"),
    ("go", "version"),
    ("java", "-version"),
    ("mvn", "-v"),
];
/// The number of those programs that are also needed without Apache Kafka.
const NEEDED_WITHOUT_KAFKA: usize = 2;

/// The binary that is measured.
#[derive(Clone, Copy)]
enum Build<'a> {
    Release,
    DistPgo,
    Existing(&'a Path),
}

pub fn run(arguments: &[String]) -> Result<(), String> {
    match arguments.split_first() {
        Some((first, rest)) if first == "--micro" => benchmark("costs", rest),
        Some((first, rest)) if first == "--metadata" => benchmark("metadata", rest),
        Some((first, _)) if first == "--soak" => Err("The soak is now `cargo xtask soak`.".into()),
        Some((first, rest)) if first == "--binary" => match rest.split_first() {
            Some((binary, rest)) => compare(Build::Existing(Path::new(binary)), rest),
            None => Err("--binary needs the path of a Milena binary".into()),
        },
        Some((first, rest)) if first == "--pgo" => compare(Build::DistPgo, rest),
        _ => compare(Build::Release, arguments),
    }
}

/// Runs a benchmark of `microbench`. For `costs`, the `arguments` are passed to criterion.
fn benchmark(name: &str, arguments: &[String]) -> Result<(), String> {
    let status = cargo()
        .args([
            "bench",
            "--package",
            "milena-microbench",
            "--bench",
            name,
            "--",
        ])
        .args(arguments)
        .current_dir(files::root())
        .status();
    succeeded("cargo bench", status)
}

fn compare(measured: Build, arguments: &[String]) -> Result<(), String> {
    // A comparison with another build of Milena needs no JVM.
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let is_milena_only = has("--against") && !has("--with-kafka");
    let needed = &NEEDED[..if is_milena_only {
        NEEDED_WITHOUT_KAFKA
    } else {
        NEEDED.len()
    }];
    if let Some((program, _)) = needed
        .iter()
        .find(|(program, flag)| !is_installed(program, flag))
    {
        return Err(format!("bench needs {program} on the path"));
    }
    let (binary, name) = match measured {
        Build::Release => (build()?, "release"),
        Build::DistPgo => (pgo::binary()?, "dist-pgo"),
        Build::Existing(path) => {
            let binary = path
                .canonicalize()
                .map_err(|error| format!("{}: {error}", path.display()))?;
            return run_script("bench/compare", &binary, arguments);
        }
    };
    let arguments = [&[format!("--build=HEAD,{name}")], arguments].concat();
    run_script("bench/compare", &binary, &arguments)
}

/// Builds Milena as `cargo run --release` does, and returns the binary.
fn build() -> Result<PathBuf, String> {
    let root = files::root();
    let built = cargo()
        .args(["build", "--release"])
        .current_dir(&root)
        .status();
    succeeded("cargo build --release", built)?;
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| root.join("target").into());
    Ok(root.join(target).join("release/milena"))
}

fn run_script(script: &str, binary: &Path, arguments: &[String]) -> Result<(), String> {
    let root = files::root();
    let status = Command::new(root.join(script))
        .args(arguments)
        .env("MILENA_BIN", binary)
        .current_dir(&root)
        .status();
    succeeded(script, status)
}

fn is_installed(program: &str, flag: &str) -> bool {
    let output = Command::new(program).arg(flag).output();
    output.is_ok_and(|output| output.status.success())
}

fn succeeded(
    command: &str,
    status: std::io::Result<std::process::ExitStatus>,
) -> Result<(), String> {
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{command}: {status}")),
        Err(error) => Err(format!("{command}: {error}")),
    }
}
