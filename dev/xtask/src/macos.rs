//! `cargo xtask macos`: cross-links the binary for macOS on arm64. Zig is the C compiler and the linker, so Apple's SDK
//! is not needed.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::executable;
use crate::release::{
    check_zig, has_standard_library, run_checked, target_dir, without_package_variables,
};

pub const PLATFORM: &str = "darwin/arm64";
const TARGET: &str = "aarch64-apple-darwin";
/// The prefix of a Rust installation that has the target, if the default one does not.
const RUST: &str = "MILENA_MACOS_RUST";
/// The settings of `--debug`, which only shows that the binary links.
const LINK_ONLY: [&str; 2] = ["profile.dev.debug=false", "profile.dev.strip=false"];
/// Declares what `iana-time-zone`, a dependency of `object_store`, imports from a framework that Zig does not describe.
const CORE_FOUNDATION: &str = "--- !tapi-tbd
tbd-version: 4
targets: [ arm64-macos ]
install-name: '/System/Library/Frameworks/CoreFoundation.framework/Versions/A/CoreFoundation'
exports:
  - targets: [ arm64-macos ]
    symbols: [ _CFRelease, _CFStringGetBytes, _CFStringGetCStringPtr, _CFStringGetLength, _CFTimeZoneCopySystem,
               _CFTimeZoneGetName, _CFTimeZoneResetSystem ]
...
";

pub fn run(arguments: &[String]) -> Result<(), String> {
    let binary = match arguments {
        [] => binary()?,
        [flag] if flag == "--debug" => build("debug", &LINK_ONLY)?,
        _ => return Err("[--debug]".into()),
    };
    println!("macos: {} is linked, but was not run", binary.display());
    Ok(())
}

/// Builds the release binary. The linker signs it, so it must not be stripped afterwards.
pub fn binary() -> Result<PathBuf, String> {
    build("dist", &["profile.dist.strip=false"])
}

/// Fails with instructions if a compiler is missing.
pub fn check_compilers() -> Result<(), String> {
    if !has_standard_library(command("rustc"), TARGET) {
        return Err(format!(
            "{PLATFORM} needs `rustup target add {TARGET}`, or {RUST} set to the prefix of a Rust with that target"
        ));
    }
    check_zig()
}

fn build(profile: &str, settings: &[&str]) -> Result<PathBuf, String> {
    check_compilers()?;
    let mut cargo = command("cargo-zigbuild");
    cargo.args(["rustc", "--package", "milena", "--bin", "milena"]);
    cargo.args(["--locked", "--target", TARGET]);
    cargo.args((profile == "dist").then_some("--profile=dist"));
    cargo.args(settings.iter().flat_map(|setting| ["--config", setting]));
    // Another compiler would replace the build scripts in the usual directory.
    let dir = target_dir().join("macos");
    let frameworks = format!("framework={}", write_frameworks(&dir)?.display());
    cargo.args(["--", "-L", &frameworks]);
    run_checked(cargo.env("CARGO_TARGET_DIR", &dir))?;
    let binary = dir.join(TARGET).join(profile).join("milena");
    executable::check(&binary, PLATFORM)?;
    Ok(binary)
}

/// Returns the directory in which the linker finds the frameworks.
fn write_frameworks(dir: &Path) -> Result<PathBuf, String> {
    let frameworks = dir.join("frameworks");
    let framework = frameworks.join("CoreFoundation.framework");
    std::fs::create_dir_all(&framework)
        .and_then(|()| std::fs::write(framework.join("CoreFoundation.tbd"), CORE_FOUNDATION))
        .map_err(|error| format!("{}: {error}", framework.display()))?;
    Ok(frameworks)
}

/// A command that uses the Rust of [`RUST`], if that is set.
fn command(program: &str) -> Command {
    let mut command = without_package_variables(program);
    if let Some(prefix) = std::env::var_os(RUST) {
        let bin = Path::new(&prefix).join("bin");
        let mut path = bin.clone().into_os_string();
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        command.env("PATH", path).env("CARGO", bin.join("cargo"));
    }
    command
}
