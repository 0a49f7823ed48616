//! Profile-guided optimization: builds an instrumented binary, runs `bench/train` with it, and builds again with the
//! profile. Each step keeps its result in `target/pgo`, so a second run continues where the first has failed.

use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::profdata::Profdata;
use crate::files;
use crate::release::{Platform, run_checked, target_dir};

const TRAINING: &str = "bench/train";
/// Zig rejects the argument with which rustc links the profiler's runtime. The rest of the build still goes through
/// `cargo-zigbuild`, because Cargo's settings enter the symbol names, by which the profile identifies functions.
const INSTRUMENTATION: [&str; 2] = ["-Cprofile-generate", "-Clinker=cc"];

/// `cargo xtask binary`.
pub fn run(arguments: &[String]) -> Result<(), String> {
    let host = Platform::host();
    let binary = match arguments {
        [] => binary()?,
        [flag] if flag == "--no-pgo" => {
            host.check_strip()?;
            host.check_portable_compilers()?;
            host.portable_binary()?
        }
        _ => return Err("the only option is --no-pgo".into()),
    };
    println!("{}", binary.display());
    Ok(())
}

pub(super) fn check_prerequisites() -> Result<Profdata, String> {
    let training = run_checked(Command::new("python3").args([TRAINING, "--check"]));
    let profdata = training.and_then(|()| Profdata::find(&dir()));
    profdata.map_err(|reason| {
        format!("profile-guided optimization is not possible: {reason}; --no-pgo builds without it")
    })
}

/// Builds the binary of a release for this machine's platform.
pub fn binary() -> Result<PathBuf, String> {
    let host = Platform::host();
    host.check_strip()?;
    host.check_portable_compilers()?;
    let profdata = check_prerequisites()?;
    println!("pgo: building the instrumented binary");
    // The counters are inserted before link-time optimization, so its faster kind gives the same profile.
    let instrumented = host.zigbuild(&dir().join("instrumented"), &INSTRUMENTATION, "thin")?;
    let profile = profile_path(&instrumented)?;
    if !profile.exists() {
        println!("pgo: training");
        train(&instrumented, &profdata, &profile)?;
    }
    println!("pgo: building with {}", profile.display());
    let flag = format!("-Cprofile-use={}", profile.display());
    let binary = host.portable_binary_with(&dir().join("optimized"), &[&flag])?;
    // The compiler silently ignores a profile whose names it does not know.
    if !has_any_symbol(&read(&binary)?, &profdata.hottest_functions(&profile)?) {
        return Err("the profile had no effect: the two builds have different symbol names".into());
    }
    Ok(binary)
}

fn dir() -> PathBuf {
    target_dir().join("pgo")
}

/// The name changes with the binary and the training script, so that neither gets an outdated profile.
fn profile_path(instrumented: &Path) -> Result<PathBuf, String> {
    let mut hasher = DefaultHasher::new();
    hasher.write(&read(instrumented)?);
    hasher.write(&read(&files::root().join(TRAINING))?);
    Ok(dir().join(format!("{:016x}.profdata", hasher.finish())))
}

fn train(instrumented: &Path, profdata: &Profdata, profile: &Path) -> Result<(), String> {
    let raw = dir().join("raw");
    let failed = |error| format!("{}: {error}", raw.display());
    if raw.exists() {
        fs::remove_dir_all(&raw).map_err(failed)?;
    }
    let mut training = Command::new("python3");
    training.arg(TRAINING).arg("--profiles").arg(&raw);
    run_checked(training.env("MILENA_BIN", instrumented)).map_err(|reason| {
        format!("the training failed ({reason}); the next run reuses the instrumented binary")
    })?;
    let entries = fs::read_dir(&raw).map_err(failed)?;
    let loads: Result<Vec<PathBuf>, _> = entries
        .map(|entry| entry.map(|entry| entry.path()))
        .collect();
    let merged = raw.join("merged");
    profdata.merge_equally(&loads.map_err(failed)?, &merged)?;
    fs::rename(merged, profile).map_err(failed)?;
    fs::remove_dir_all(&raw).map_err(failed)
}

fn has_any_symbol(binary: &[u8], names: &[String]) -> bool {
    let strings = binary.split(|byte| *byte == 0);
    let mut symbols = strings.filter(|string| string.starts_with(b"_"));
    symbols.any(|symbol| names.iter().any(|name| symbol.starts_with(name.as_bytes())))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    fs::read(path).map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_symbol_with_another_hash_does_not_match() {
        let names = ["_ZN6milena4work17h01E".to_owned()];
        assert!(has_any_symbol(b"main\0_ZN6milena4work17h01E.7\0", &names));
        assert!(!has_any_symbol(b"main\0_ZN6milena4work17h02E\0", &names));
    }
}
