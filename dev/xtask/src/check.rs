//! `cargo xtask check` runs the pre-commit checks, fastest first. `cargo xtask fmt` formats the code.

use std::collections::BTreeSet;
use std::process::Command;

use milena_xtask::files::{self, TextFile};
use milena_xtask::release::cargo;

use crate::tidy::disabled_tests::has_setting;
use crate::{arrows, tidy};

pub fn run(_: &[String]) -> Result<(), String> {
    format(&["--check".into()])?;
    tidy::run(&[])?;
    arrows::run(&[])?;
    // Cargo does not pass its own `--locked` on to clippy.
    let lints = ["clippy", "--locked", "--workspace", "--all-targets"];
    succeeds(
        "cargo",
        &[&lints[..], &["--quiet", "--", "-D", "warnings"]].concat(),
    )?;
    // `--lib` would compile the unit tests of a library that has none, and miss the tests that replace them.
    let (changed, all) = (changed_packages()?.into_iter(), files::all()?);
    let (without_unit_tests, others): (Vec<_>, Vec<_>) =
        changed.partition(|name| has_no_unit_tests(name, &all));
    test(&others, &["--lib", "--bins"])?;
    test(&without_unit_tests, &["--tests"])
}

fn has_no_unit_tests(name: &str, files: &[TextFile]) -> bool {
    files.iter().any(|file| {
        file.path_in_crate() == Some("Cargo.toml")
            && package(&file.path).is_some_and(|package| package == name)
            && has_setting(&file.text, "[lib]", "test = false")
    })
}

fn test(packages: &[String], targets: &[&str]) -> Result<(), String> {
    if packages.is_empty() {
        return Ok(());
    }
    let mut arguments = [&["test", "--quiet"], targets].concat();
    arguments.extend(packages.iter().flat_map(|package| ["--package", package]));
    succeeds("cargo", &arguments)
}

/// Formats every Rust file that git tracks. `cargo fmt` covers only the files that it finds as modules.
pub fn format(options: &[String]) -> Result<(), String> {
    let files = lines_of("git", &["ls-files", "*.rs"])?;
    let mut arguments = vec!["--edition", "2024"];
    arguments.extend(options.iter().map(String::as_str));
    arguments.extend(files.iter().map(String::as_str));
    succeeds("rustfmt", &arguments)
}

/// The packages that differ from branch `main`, including uncommitted changes.
fn changed_packages() -> Result<BTreeSet<String>, String> {
    let base = lines_of("git", &["merge-base", "HEAD", "main"]);
    let base = base.ok().and_then(|lines| lines.into_iter().next());
    let base = base.unwrap_or_else(|| "HEAD".into());
    let mut changed = lines_of("git", &["diff", "--name-only", "--diff-filter=d", &base])?;
    changed.extend(lines_of(
        "git",
        &["ls-files", "--others", "--exclude-standard"],
    )?);
    Ok(changed.iter().filter_map(|path| package(path)).collect())
}

fn package(path: &str) -> Option<String> {
    let krate = files::CratePath::of(path)?.krate;
    Some(match krate {
        "milena" => krate.into(),
        _ => format!("milena-{krate}"),
    })
}

fn succeeds(program: &str, arguments: &[&str]) -> Result<(), String> {
    let mut command = if program == "cargo" {
        cargo()
    } else {
        Command::new(program)
    };
    let run = command.args(arguments).current_dir(files::root()).status();
    match run {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            let subcommand = arguments.first().unwrap_or(&"");
            Err(format!("{program} {subcommand}: {status}"))
        }
        Err(error) => Err(format!("{program}: {error}")),
    }
}

fn lines_of(program: &str, arguments: &[&str]) -> Result<Vec<String>, String> {
    let run = Command::new(program)
        .args(arguments)
        .current_dir(files::root())
        .output();
    let output = run.map_err(|error| format!("{program}: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_belongs_to_its_package() {
        let package_of = |path| package(path).unwrap_or_default();
        assert_eq!(package_of("crates/storage/log/src/lib.rs"), "milena-log");
        assert_eq!(package_of("crates/milena/src/main.rs"), "milena");
        assert_eq!(package_of("bench/limit/src/main.rs"), "");
    }
}
