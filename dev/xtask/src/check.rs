//! `cargo xtask check` runs the pre-commit checks, fastest first. `cargo xtask fmt` formats the code.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Instant;

use milena_xtask::files;
use milena_xtask::release::{cargo, run_checked};

use crate::program::git;
use crate::{arrows, changes, features, tidy, workspace};

pub fn run(arguments: &[String]) -> Result<(), String> {
    match arguments {
        [] => match changes::branch_point() {
            Some(base) => check(Some(&base)),
            None => check_and_remember(),
        },
        [flag, name] if flag == "--base" => check(Some(&changes::resolve(name)?)),
        _ => Err("its only option is --base COMMIT".into()),
    }
}

/// A branch point or a named base may be untested, so only this check proves that the current commit passes.
fn check_and_remember() -> Result<(), String> {
    let before = changes::clean_head();
    check(changes::last_tested().as_deref())?;
    match changes::clean_head() {
        Some(head) if before.as_ref() == Some(&head) => changes::remember_as_passed(&head),
        _ => Ok(()),
    }
}

fn check(base: Option<&str>) -> Result<(), String> {
    let paths = base.map(changes::changed_paths).transpose()?;
    let packages = match &paths {
        Some(paths) => changes::affected_packages(paths)?,
        None => workspace::packages()?,
    };
    let scope = describe(base, &packages)?;
    println!("check: testing {scope}");
    stage("format", || format(&["--check".into()]))?;
    stage("tidy", || tidy::run(&[]))?;
    stage("arrows", || arrows::run(&[]))?;
    if paths.is_none_or(|paths| paths.iter().any(|path| path.contains("Cargo."))) {
        stage("features", || features::run(&[]))?;
    }
    stage("clippy", clippy)?;
    stage("tests", || test(&packages))?;
    println!("check: passed for {scope}");
    Ok(())
}

fn describe(base: Option<&str>, packages: &BTreeSet<String>) -> Result<String, String> {
    let Some(base) = base else {
        return Ok(
            "all crates, because no commit is known to have passed; --base COMMIT names one".into(),
        );
    };
    let commit = git(&["log", "-1", "--format=%h (%s)", base])?.concat();
    let names: Vec<&str> = packages.iter().map(String::as_str).collect();
    Ok(format!("the changes since {commit}: {}", names.join(", ")))
}

fn stage(name: &str, run: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    let start = Instant::now();
    run().map_err(|reason| format!("{name} failed: {reason}"))?;
    println!("check: {name} passed in {} s", start.elapsed().as_secs());
    Ok(())
}

fn clippy() -> Result<(), String> {
    let mut cargo = cargo();
    // Cargo does not pass its own `--locked` on to clippy.
    cargo.args(["clippy", "--locked", "--workspace", "--all-targets"]);
    run_checked(cargo.args(["--quiet", "--", "-D", "warnings"]))
}

fn test(packages: &BTreeSet<String>) -> Result<(), String> {
    let mut cargo = cargo();
    cargo.args(["test", "--quiet", "--no-fail-fast"]);
    // These would make tests rewrite their expected output, or try only one seed.
    cargo.env_remove("UPDATE").env_remove("SEED");
    run_checked(cargo.args(packages.iter().flat_map(|package| ["--package", package])))
}

/// Formats every Rust file that git does not ignore. `cargo fmt` covers only the files that it finds as modules.
pub fn format(options: &[String]) -> Result<(), String> {
    let mut paths = git(&[
        "ls-files",
        "--cached",
        "--others",
        "--exclude-standard",
        "*.rs",
    ])?;
    paths.retain(|path| files::root().join(path).exists());
    if paths.is_empty() {
        return Err("git lists no Rust file".into());
    }
    let mut rustfmt = Command::new("rustfmt");
    run_checked(
        rustfmt
            .args(["--edition", "2024"])
            .args(options)
            .args(paths),
    )
}
