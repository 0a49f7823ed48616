//! Finds tests that cargo would silently skip.
//!
//! A crate is compiled a second time for its unit tests, and read by rustdoc for its doctests. Crates without such
//! tests avoid that with `test = false` and `doctest = false`.

use milena_xtask::files::{CratePath, TextFile};

use super::source;

/// The lines of the manifest's section with this header.
pub(super) fn section<'a>(manifest: &'a str, header: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = manifest.lines().skip_while(move |line| *line != header);
    lines.skip(1).take_while(|line| !line.starts_with('['))
}

/// Whether the manifest has the line `setting` in the section with this header.
fn has_setting(manifest: &str, header: &str, setting: &str) -> bool {
    section(manifest, header).any(|line| line == setting)
}

pub fn check(files: &[TextFile]) -> Vec<String> {
    let mut violations = Vec::new();
    let manifests = files
        .iter()
        .filter(|file| file.path_in_crate() == Some("Cargo.toml"));
    for manifest in manifests {
        let sources = files.iter().filter(|file| {
            CratePath::of(&file.path).is_some_and(|path| {
                Some(path.krate) == manifest.krate() && path.rest.starts_with("src/")
            })
        });
        for file in sources.filter(|file| file.is_rust()) {
            // Any other file may be a module of either target.
            let targets: &[&str] = match file.path_in_crate() {
                Some("src/main.rs") => &["[[bin]]"],
                _ => &["[lib]", "[[bin]]"],
            };
            let has = |setting| {
                let mut targets = targets.iter();
                targets.any(|target| has_setting(&manifest.text, target, setting))
            };
            let mut report = |setting| {
                let (file, manifest) = (&file.path, &manifest.path);
                violations.push(format!(
                    "{file}: a test never runs, because {manifest} has `{setting}`"
                ));
            };
            if has("test = false") && has_unit_test(&file.text) {
                report("test = false");
            }
            if has("doctest = false") && has_doctest(&file.text) {
                report("doctest = false");
            }
        }
    }
    violations
}

fn has_unit_test(text: &str) -> bool {
    let code = source::code(text);
    ["#[test]", "::test]", "::test(", "cfg(test)"]
        .iter()
        .any(|attribute| code.contains(attribute))
}

/// Rustdoc takes a code block for Rust unless it names another language.
fn has_doctest(text: &str) -> bool {
    let comments = text.lines().filter_map(|line| {
        let line = line.trim_start();
        line.strip_prefix("///").or(line.strip_prefix("//!"))
    });
    let fences = comments.filter_map(|comment| comment.trim().strip_prefix("```"));
    let rust = ["", "rust", "no_run", "should_panic", "compile_fail"];
    fences
        .step_by(2)
        .any(|tags| tags.split(',').any(|tag| rust.contains(&tag)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(manifest: &str, path: &str, text: &str) -> usize {
        let file = |path: &str, text: &str| TextFile {
            path: format!("crates/storage/{path}"),
            text: text.into(),
        };
        check(&[file("log/Cargo.toml", manifest), file(path, text)]).len()
    }

    #[test]
    fn a_unit_test_of_a_target_without_tests_is_found() {
        let (lib, test) = ("[lib]\ntest = false\n", "#[test]\nfn a() {}");
        for (manifest, path, text, expected) in [
            (lib, "log/src/a/b.rs", test, 1),
            (lib, "log/src/a.rs", "#[tokio::test]", 1),
            (lib, "log/src/a.rs", "// #[test]", 0),
            (lib, "log/src/main.rs", test, 0),
            (lib, "log/tests/it/a.rs", test, 0),
            (lib, "replica/src/a.rs", test, 0),
            ("[[bin]]\ntest = false", "log/src/main.rs", test, 1),
            ("[lib]\ndoctest = false", "log/src/a.rs", test, 0),
            ("[lib]\n[[bench]]\ntest = false", "log/src/a.rs", test, 0),
        ] {
            let found = violations(manifest, path, text);
            assert_eq!(found, expected, "{manifest} {path} {text}");
        }
    }

    #[test]
    fn a_doctest_of_a_library_without_doctests_is_found() {
        for (language, expected) in [("", 1), ("no_run", 1), ("text", 0)] {
            let text = format!("/// ```{language}\n/// a();\n/// ```");
            let found = |manifest| violations(manifest, "log/src/a.rs", &text);
            assert_eq!(found("[lib]\ndoctest = false"), expected, "{language}");
            assert_eq!(found("[lib]\ntest = false"), 0);
        }
    }
}
