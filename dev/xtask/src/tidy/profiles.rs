//! Checks the optimization levels in the root `Cargo.toml`.

/// The packages of a profile that have a level of their own, with that level.
fn levels<'a>(manifest: &'a str, profile: &str) -> Vec<(&'a str, &'a str)> {
    let header = format!("[profile.{profile}.package]");
    let lines = manifest.lines().skip_while(|line| *line != header).skip(1);
    lines
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split_once(".opt-level = "))
        .collect()
}

pub fn check(manifest: &str) -> Vec<String> {
    let dist = levels(manifest, "dist");
    let is_replaced = |package| dist.iter().any(|it| it.0 == package && it.1 != "0");
    let violation = |(package, level)| match level {
        "2" | "3" => None,
        "0" if is_replaced(package) => None,
        "0" => Some(format!(
            "Cargo.toml: the profile dist inherits level 0 for {package}"
        )),
        _ => Some(format!(
            "Cargo.toml: at level {level}, {package} would call unoptimized code of its dependencies"
        )),
    };
    let release = levels(manifest, "release");
    release.into_iter().filter_map(violation).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dist_optimizes_everything_and_release_has_no_low_levels() {
        let manifest = "[profile.release.package]\na.opt-level = 0\nb.opt-level = 0\nc.opt-level = 1\n\
                        d.opt-level = 3\n[profile.dist.package]\na.opt-level = \"s\"\n";
        let violations = check(manifest);
        assert_eq!(violations.len(), 2, "{violations:?}");
        assert!(violations[0].ends_with("level 0 for b"));
        assert!(violations[1].contains("at level 1, c "));
    }
}
