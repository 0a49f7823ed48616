//! Enforces the size limits of 70 lines per function and 800 per file. Comments and blank lines do not count, so that
//! no limit discourages an explanation. Code that was larger when the rule was introduced is listed with its size and
//! may only shrink. `cargo xtask tidy --update` regenerates the list; review the diff afterwards.

use std::collections::BTreeMap;

use super::source;
use milena_xtask::files::{self, TextFile};

const FUNCTION_LINES_MAX: usize = 70;
const FILE_LINES_MAX: usize = 800;
const LIST: &str = "dev/xtask/tidy-exceptions.txt";
const HEADER: &str =
    "# Bigger than the rule allows, with its lines: may only shrink (cargo xtask tidy --update).\n";

/// Line counts of oversized items, keyed by `path` or `path name`.
type Sizes = BTreeMap<String, usize>;

fn too_big(files: &[TextFile]) -> Sizes {
    let mut sizes = Sizes::new();
    for file in files.iter().filter(|file| file.is_rust()) {
        let code = source::counted_lines(&file.text);
        let lines = code.lines().count();
        if lines > FILE_LINES_MAX {
            sizes.insert(file.path.clone(), lines);
        }
        for function in source::functions(&code) {
            if function.lines > FUNCTION_LINES_MAX {
                let name = format!("{} {}", file.path, function.name);
                let size = sizes.entry(name).or_default();
                *size = function.lines.max(*size);
            }
        }
    }
    sizes
}

fn listed() -> Result<Sizes, String> {
    let text = files::read(LIST)?;
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let entry = |line: &str| {
        let (name, lines) = line.rsplit_once(' ')?;
        Some((name.to_owned(), lines.parse().ok()?))
    };
    let entries = lines.map(|line| entry(line).ok_or(format!("{LIST}: not an entry: {line}")));
    entries.collect()
}

/// Reports items that exceed their limit, and entries of the list that have shrunk.
pub fn check(files: &[TextFile]) -> Result<Vec<String>, String> {
    Ok(compare(&too_big(files), &listed()?))
}

fn compare(found: &Sizes, listed: &Sizes) -> Vec<String> {
    let grew = |name: &&String| found[*name] > listed.get(*name).copied().unwrap_or(0);
    let grown = found.keys().filter(grew);
    let grown = grown.map(|name| format!("{name}: grew to {} lines", found[name]));
    let stale = |(name, size): &(&String, &usize)| found.get(*name).is_none_or(|now| now < *size);
    let shrunk = listed.iter().filter(stale);
    let shrunk = shrunk.map(|(name, _)| format!("{name}: shrank; run cargo xtask tidy --update"));
    grown.chain(shrunk).collect()
}

/// Regenerates the list from the current sizes.
pub fn update(files: &[TextFile]) -> Result<(), String> {
    let mut text = HEADER.to_owned();
    for (name, lines) in too_big(files) {
        text += &format!("{name} {lines}\n");
    }
    files::write(LIST, &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_sizes_may_only_shrink() {
        let sizes = |all: &[(&str, usize)]| all.iter().map(|(n, l)| ((*n).into(), *l)).collect();
        let listed: Sizes = sizes(&[("a f", 90), ("b g", 80), ("c h", 75)]);
        let found: Sizes = sizes(&[("a f", 90), ("b g", 81), ("d i", 71)]);
        let violations = compare(&found, &listed);
        assert_eq!(violations.len(), 3, "{violations:?}");
        assert!(violations[0].starts_with("b g: grew"), "{violations:?}");
        assert!(violations[1].starts_with("d i: grew"), "{violations:?}");
        assert!(violations[2].starts_with("c h: shrank"), "{violations:?}");
    }
}
