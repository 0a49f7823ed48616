//! Keeps the standard library's B-trees out of the binary, because each type of entry lengthens every build.

use milena_xtask::files::TextFile;

pub fn check(file: &TextFile, code: &str) -> Option<String> {
    let is_source = file
        .path_in_crate()
        .is_some_and(|it| it.starts_with("src/"));
    let is_shipped = file.path.starts_with("crates/") && file.krate() != Some("protocol-gen");
    let is_used = |line: &str| line.contains("std::collections::") && line.contains("BTree");
    (is_source && is_shipped && code.lines().any(is_used))
        .then(|| format!("{}: use the B-trees of milena_base::collections", file.path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_binarys_standard_trees_are_reported() {
        let is_reported = |path: &str, code: &str| {
            let file = TextFile {
                path: path.into(),
                text: code.into(),
            };
            check(&file, code).is_some()
        };
        let both = "use std::collections::{BTreeSet, VecDeque};";
        let source = "crates/apps/cli/src/a.rs";
        assert!(is_reported(source, both));
        assert!(!is_reported(source, "use std::collections::VecDeque;"));
        assert!(!is_reported("crates/apps/cli/build.rs", both));
    }
}
