//! Reads the workspace's packages and their dependencies from `cargo tree`.

use std::collections::BTreeSet;

use milena_xtask::release::cargo;

use crate::program::output_lines;

pub fn packages() -> Result<BTreeSet<String>, String> {
    Ok(names(&tree(&["--workspace", "--depth", "0"])?))
}

/// These packages, and all whose code, tests or build scripts depend on one of them.
pub fn with_dependents(packages: &BTreeSet<String>) -> Result<BTreeSet<String>, String> {
    if packages.is_empty() {
        return Ok(BTreeSet::new());
    }
    let mut options = vec!["--workspace"];
    options.extend(packages.iter().flat_map(|package| ["--invert", package]));
    Ok(names(&tree(&options)?))
}

/// Returns one line for each package of the tree.
pub fn tree(options: &[&str]) -> Result<Vec<String>, String> {
    let flat = ["tree", "--prefix=none", "--color=never"];
    output_lines(cargo().args(flat).args(options))
}

fn names(lines: &[String]) -> BTreeSet<String> {
    let names = lines.iter().filter_map(|line| line.split(' ').next());
    names.map(str::to_owned).collect()
}
