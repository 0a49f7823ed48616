//! `cargo xtask lint`: runs ruff, mypy, ESLint, tsc and go vet on the code that is newer than these checks, javac
//! on the Java clients of the benchmark and of the histories, and the tests of both harnesses and of the wheel's builder.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use milena_xtask::files;
use milena_xtask::release::{run_checked, target_dir};

/// mypy reads pytest's types for the fixture.
const PYTHON_TOOLS: &[&str] = &["ruff==0.17.9", "mypy==2.5.0", "pytest==9.2.0"];
const NODE_TOOLS: &[&str] = &[
    "eslint@10.17.0",
    "@eslint/js@10.0.1",
    "typescript@7.1.2",
    "@types/node@26.6.13",
];
/// The published Python package, which mypy checks as a whole and strictly.
const PYTHON_PACKAGE: &str = "packages/python/milena";
const JAVASCRIPT_DIRS: [&str; 3] = ["packages", "dev/interop/embedded", "dev/interop/backlogs"];
/// The harness of the histories. It is a program with tests of its own, so it needs type annotations.
const HISTORIES: &str = "dev/interop/histories";
/// The harnesses in `dev/interop` that mypy checks.
const TYPED_HARNESSES: [&str; 3] = [HISTORIES, "dev/interop/client-tests", "dev/interop/damage"];
/// The files that are older than the checks. The list may only shrink.
const EXEMPT: &str = "dev/xtask/lint-exceptions.txt";
/// `python3 -m unittest` would succeed if every test were skipped.
const RUN_PYTHON_TESTS: &str = "\
import sys, unittest
tests = unittest.defaultTestLoader.discover(sys.argv[1], 'test_*.py', sys.argv[1])
result = unittest.TextTestRunner().run(tests)
sys.exit(not result.wasSuccessful() or result.testsRun == len(result.skipped))";

pub fn run(_: &[String]) -> Result<(), String> {
    let exempt = files::read(EXEMPT)?;
    let mut files = files::all()?;
    files.retain(|file| exempt.lines().all(|line| line != file.path));
    let python = files
        .iter()
        .filter(|file| is_python(&file.path, &file.text));
    lint_python(&python.map(|file| &*file.path).collect::<Vec<_>>())?;
    lint_javascript()?;
    // The harness compiles them with all warnings as errors.
    let compile = "from harness import applications; applications.java_arguments()";
    let mut python = Command::new("python3");
    run_checked(python.args(["-c", compile]).env("PYTHONPATH", "bench"))?;
    let compile = "import clients; clients.java_classpath()";
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", format!("dev:{HISTORIES}"));
    run_checked(python.args(["-c", compile]))?;
    for dir in ["bench", "packages/python", HISTORIES] {
        run_checked(Command::new("python3").args(["-c", RUN_PYTHON_TESTS, dir]))?;
    }
    let go = files.iter().filter(|file| file.path.ends_with(".go"));
    let packages: BTreeSet<&Path> = go
        .filter_map(|file| Path::new(&file.path).parent())
        .collect();
    let vet = |package| run_checked(Command::new("go").arg("-C").arg(package).args(["vet", "."]));
    packages.into_iter().try_for_each(vet)
}

fn is_python(path: &str, text: &str) -> bool {
    let first_line = text.lines().next().unwrap_or_default();
    path.ends_with(".py") || first_line.starts_with("#!") && first_line.contains("python")
}

/// Tests need no type annotations. Everything in `dev/interop` is a test, except for the typed harnesses.
fn is_test(path: &str) -> bool {
    let is_typed = TYPED_HARNESSES.iter().any(|dir| path.starts_with(dir));
    path.starts_with("dev/interop/") && !is_typed || path.contains("/tests/")
}

fn lint_python(paths: &[&str]) -> Result<(), String> {
    if paths.is_empty() {
        return Err("no Python file was found".into());
    }
    let tools = install_python_tools()?;
    run_checked(
        Command::new(tools.join("ruff"))
            .args(["check", "--no-cache", "--target-version=py315"])
            .args(paths),
    )?;
    let mut strict = Command::new(tools.join("mypy"));
    strict.args(["--strict", PYTHON_PACKAGE, "--cache-dir"]);
    run_checked(strict.arg(target_dir().join("mypy-strict")))?;
    let is_script = |path: &&&str| !is_test(path) && !path.starts_with(PYTHON_PACKAGE);
    for path in paths.iter().filter(is_script) {
        let mut mypy = Command::new(tools.join("mypy"));
        mypy.args([
            "--disallow-untyped-defs",
            "--ignore-missing-imports",
            "--follow-imports=silent",
        ]);
        // mypy does not search the directory of a script without the suffix `.py`, and would ignore its imports.
        mypy.env("MYPYPATH", "dev:bench");
        run_checked(
            mypy.arg("--cache-dir")
                .arg(target_dir().join("mypy"))
                .arg(path),
        )?;
    }
    Ok(())
}

/// Runs ESLint, and checks the npm package's code against its declarations.
fn lint_javascript() -> Result<(), String> {
    let prefix = target_dir().join("lint-js");
    let mut npm = Command::new("npm");
    npm.args([
        "install",
        "--loglevel=error",
        "--no-audit",
        "--no-fund",
        "--save-exact",
        "--prefix",
    ]);
    run_checked(npm.arg(&prefix).args(NODE_TOOLS))?;
    let modules = prefix.join("node_modules");
    let mut eslint = Command::new(modules.join(".bin/eslint"));
    eslint.args(["--config", "packages/eslint.config.js", "--max-warnings=0"]);
    run_checked(eslint.args(JAVASCRIPT_DIRS).env("NODE_PATH", &modules))?;
    let mut tsc = Command::new(modules.join(".bin/tsc"));
    tsc.args([
        "--noEmit",
        "--strict",
        "--allowJs",
        "--checkJs",
        "--module",
        "nodenext",
        "--lib",
        "esnext",
    ]);
    tsc.arg("--typeRoots").arg(modules.join("@types"));
    run_checked(tsc.args(["--types", "node", "packages/node/index.js"]))
}

/// Returns the directory of the tools' programs.
fn install_python_tools() -> Result<PathBuf, String> {
    let venv = target_dir().join("lint-venv");
    if !venv.join("bin/pip").exists() {
        run_checked(Command::new("python3").args(["-m", "venv"]).arg(&venv))?;
    }
    run_checked(
        Command::new(venv.join("bin/pip"))
            .args(["install", "--quiet"])
            .args(PYTHON_TOOLS),
    )?;
    Ok(venv.join("bin"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_exempt_file_exists() {
        let list = files::read(EXEMPT).unwrap();
        for path in list.lines().filter(|line| !line.starts_with('#')) {
            assert!(files::root().join(path).exists(), "{path}");
        }
    }

    #[test]
    fn a_script_without_an_extension_is_recognized() {
        assert!(is_python("bench/compare", "#!/usr/bin/env python3\n"));
        assert!(!is_python(
            "bin/kafka-topics.sh",
            "#!/bin/sh\n# no python\n"
        ));
    }
}
