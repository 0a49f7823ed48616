//! Checks that the test or check that `INVARIANTS.md` cites for each invariant exists.

use std::fs;
use std::path::Path;

const PAGE: &str = include_str!("../../INVARIANTS.md");

/// Whether a file defines a function or a variant of this name.
fn defines(source: &str, name: &str) -> bool {
    let is_function = |line: &str| {
        let (_, after) = line.split_once("fn ")?;
        after.strip_prefix(name)?.chars().next()
    };
    let is_variant = |line: &str| line.trim().strip_prefix(name)?.chars().next();
    source.lines().any(|line| {
        matches!(is_function(line), Some('(' | '<'))
            || line.starts_with("    ") && matches!(is_variant(line), Some(',' | ' ' | '('))
    })
}

/// The reason why this reference does not resolve, if any.
fn unresolved_reason(name: &str) -> Option<String> {
    let (file, item) = name.split_once("::")?;
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(file);
    match fs::read_to_string(path) {
        Ok(source) if defines(&source, item) => None,
        Ok(_) => Some(format!("{file} defines no {item}")),
        Err(error) => Some(format!("{file}: {error}")),
    }
}

/// The backquoted references to items in files.
fn names(line: &str) -> impl Iterator<Item = &str> {
    let quoted = line.split('`').skip(1).step_by(2);
    quoted.filter(|text| text.contains("::"))
}

#[test]
fn each_check_that_is_named_exists() {
    let all = PAGE.lines().skip_while(|line| !line.starts_with("## "));
    let unresolved: Vec<String> = all.flat_map(names).filter_map(unresolved_reason).collect();
    assert!(unresolved.is_empty(), "{}", unresolved.join("\n"));
}

#[test]
fn each_invariant_is_numbered_and_cites_its_check() {
    let (mut invariants, mut faults) = (0, 0);
    for line in PAGE.lines() {
        if line.starts_with(|first: char| first.is_ascii_digit()) {
            invariants += 1;
            assert!(line.starts_with(&format!("{invariants}. ")), "{line}");
        } else if line.starts_with("- F") {
            faults += 1;
            assert!(line.starts_with(&format!("- F{faults}. ")), "{line}");
        } else {
            continue;
        }
        let cites_a_check = names(line).next().is_some() || line.contains(" this yet");
        assert!(cites_a_check, "{line}");
    }
    assert_eq!((invariants, faults), (87, 33));
}
