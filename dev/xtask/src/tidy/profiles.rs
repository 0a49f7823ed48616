//! Checks that the crates which the profile `release` does not optimize slow down nothing else.

use milena_xtask::files::TextFile;

use super::disabled_tests::section;

pub fn check(files: &[TextFile]) -> Vec<String> {
    let root = files.iter().find(|file| file.path == "Cargo.toml");
    let root = root.map_or("", |file| &file.text);
    let unoptimized: Vec<&str> = section(root, "[profile.release.package]")
        .filter_map(|line| line.strip_suffix(".opt-level = 0"))
        .collect();
    let names = |line: &str, package: &str| line.split(['.', ' ']).next() == Some(package);
    let mut violations = Vec::new();
    for package in &unoptimized {
        if !section(root, "[profile.dist.package]").any(|line| names(line, package)) {
            violations.push(format!("Cargo.toml: dist inherits level 0 for {package}"));
        }
    }
    let is_shipped = |file: &&TextFile| {
        file.path.starts_with("crates/") && file.path_in_crate() == Some("Cargo.toml")
    };
    for TextFile { path, text } in files.iter().filter(is_shipped) {
        let is_named = |package| text.contains(&format!("\nname = \"{package}\"\n"));
        if unoptimized.iter().any(is_named) {
            continue;
        }
        let is_used =
            |package: &&&str| section(text, "[dependencies]").any(|it| names(it, package));
        let used = unoptimized.iter().filter(is_used);
        violations.extend(used.map(|it| format!("{path}: it would call unoptimized code of {it}")));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unoptimized_crates_use_unoptimized_crates_and_dist_has_none() {
        let root = "[profile.release.package]\na.opt-level = 0\nb.opt-level = 0\n\
                    [profile.dist.package]\na.opt-level = 3\n";
        let file = |path: &str, text: &str| TextFile {
            path: path.into(),
            text: text.into(),
        };
        let user = |name: &str| {
            let text =
                format!("[package]\nname = \"{name}\"\n[dependencies]\na.workspace = true\n");
            file(&format!("crates/apps/{name}/Cargo.toml"), &text)
        };
        assert_eq!(
            check(&[file("Cargo.toml", root), user("b"), user("c")]),
            [
                "Cargo.toml: dist inherits level 0 for b",
                "crates/apps/c/Cargo.toml: it would call unoptimized code of a"
            ]
        );
    }
}
