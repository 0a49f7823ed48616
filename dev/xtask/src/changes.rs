//! Finds the commit that a change is based on, and the packages whose tests the change can affect.

use std::collections::BTreeSet;

use milena_xtask::files::{self, CratePath, TextFile};

use crate::program::git;
use crate::workspace;

/// The last commit that passed `cargo xtask check`. Git keeps such a reference for each worktree.
const LAST_PASSED: &str = "refs/worktree/last-passed-check";
const BUILD_FILES: &[&str] = &[
    ".cargo/config.toml",
    "Cargo.lock",
    "Cargo.toml",
    "rust-toolchain.toml",
];
/// Their tests read the whole project, such as the names of all tests for KAFKA.md.
const ALWAYS_TESTED: [&str; 2] = ["milena-interop", "milena-xtask"];

/// Returns the commit that a name stands for.
pub fn resolve(name: &str) -> Result<String, String> {
    let commit = first_line(&["rev-parse", "--verify", &format!("{name}^{{commit}}")]);
    commit.ok_or_else(|| format!("{name} is not a commit"))
}

/// The commit at which the current work left `main`. On `main` and its detached commits, there is none.
pub fn branch_point() -> Option<String> {
    let point = first_line(&["merge-base", "HEAD", "main"])?;
    let is_on_main = match current_branch() {
        Some(name) => name == "main",
        None => resolve("HEAD").is_ok_and(|head| head == point),
    };
    (!is_on_main).then_some(point)
}

/// A commit that is known to be tested. Only the upstream of `main` counts, because anything can be pushed to a branch.
pub fn last_tested() -> Option<String> {
    current_branch()
        .filter(|name| name == "main")
        .and_then(|_| first_line(&["merge-base", "HEAD", "@{upstream}"]))
        .or_else(|| resolve(LAST_PASSED).ok())
}

fn current_branch() -> Option<String> {
    first_line(&["branch", "--show-current"])
}

/// The current commit, unless a file differs from it.
pub fn clean_head() -> Option<String> {
    let head = resolve("HEAD").ok()?;
    changed_paths(&head).ok()?.is_empty().then_some(head)
}

pub fn remember_as_passed(commit: &str) -> Result<(), String> {
    git(&["update-ref", LAST_PASSED, commit]).map(drop)
}

fn first_line(arguments: &[&str]) -> Option<String> {
    git(arguments).ok()?.into_iter().next()
}

/// Includes uncommitted, new and deleted files, and both names of a moved one.
pub fn changed_paths(base: &str) -> Result<Vec<String>, String> {
    let mut paths = git(&["diff", "--name-only", "--no-renames", base, "--"])?;
    paths.extend(git(&["ls-files", "--others", "--exclude-standard"])?);
    Ok(paths)
}

pub fn affected_packages(paths: &[String]) -> Result<BTreeSet<String>, String> {
    let all = workspace::packages()?;
    if paths.iter().any(|path| BUILD_FILES.contains(&&**path)) {
        return Ok(all);
    }
    let files = files::all()?;
    let readers = files.iter().filter(|file| reads_any(file, paths));
    let changed = paths.iter().chain(readers.map(|file| &file.path));
    let mut built = BTreeSet::new();
    let mut tested = BTreeSet::from(ALWAYS_TESTED.map(String::from));
    for path in changed.filter_map(|path| CratePath::of(path)) {
        if path.rest.starts_with("tests/") {
            tested.insert(package(&path));
        } else {
            built.insert(package(&path));
        }
    }
    tested.extend(workspace::with_dependents(&(&built & &all))?);
    Ok(&tested & &all)
}

/// Whether Rust code names one of these files or their directories by a relative path, as in `"../../README.md"`.
fn reads_any(file: &TextFile, paths: &[String]) -> bool {
    if !file.is_rust() {
        return false;
    }
    let mut literals = file.text.split('"').filter_map(|literal| {
        let (_, below) = literal.rsplit_once("../")?;
        Some(format!("/{}/", below.trim_end_matches('/')))
    });
    literals.any(|named| {
        let is_named = |path| format!("/{path}/").contains(&named);
        paths.iter().any(is_named)
    })
}

fn package(path: &CratePath<'_>) -> String {
    match path.krate {
        "milena" => "milena".into(),
        krate => format!("milena-{krate}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_reads_the_files_and_directories_that_it_names() {
        let file = TextFile {
            path: "crates/milena/tests/it/a.rs".into(),
            text: r#"include_str!("../../docs/a.md"); dir.join("../tls/stores")"#.into(),
        };
        let reads = |path: &str| reads_any(&file, &[path.into()]);
        assert!(reads("docs/a.md"));
        assert!(reads("crates/security/tls/stores/server.pem"));
        assert!(!reads("docs/b.md"));
        assert!(!reads("crates/security/tls/src/lib.rs"));
    }

    #[test]
    fn a_change_affects_its_crate_and_the_dependents_of_its_library() {
        let affects = |path: &str| {
            let affected = affected_packages(&[path.into()]).unwrap();
            ["milena-disk", "milena-log", "milena-broker", "milena"]
                .map(|name| affected.contains(name))
        };
        assert_eq!(
            affects("crates/storage/log/src/deleted.rs"),
            [false, true, true, true]
        );
        assert_eq!(
            affects("crates/storage/log/tests/it/main.rs"),
            [false, true, false, false]
        );
        assert_eq!(affects("docs/tutorial.md"), [false, false, false, true]);
        assert_eq!(affects("dev/launcher/node.py"), [false; 4]);
        assert_eq!(affects("Cargo.lock"), [true; 4]);
    }
}
