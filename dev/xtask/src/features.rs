//! `cargo xtask features`: checks that the tests of each crate use the build of `cargo test --workspace`. Cargo selects
//! features for the named packages only, and compiles a dependency again for each different selection.

use std::collections::BTreeSet;

use crate::workspace::{self, tree};

/// These have no tests, so `cargo test` compiles nothing for them.
const UNTESTED: &[&str] = &["milena-kerberos", "milena-microbench"];
/// Its tests share the optimized build of `cargo xtask sim` instead.
const SIMULATOR: &str = "milena-sim";

/// A dependency's name and version, and its features.
type Selection = (String, BTreeSet<String>);

pub fn run(_: &[String]) -> Result<(), String> {
    let shared = selections(&["--workspace"])?;
    let mut packages = workspace::packages()?;
    packages.retain(|package| !UNTESTED.contains(&package.as_str()) && package != SIMULATOR);
    for package in &packages {
        let missing = missing_features(&selections(&["--package", package])?, &shared);
        if !missing.is_empty() {
            return Err(format!(
                "the tests of {package} would be built without the features below. Add milena-test-features to its \
                 dev-dependencies, or enable them in dev/test-features/Cargo.toml:\n{}",
                missing.join("\n")
            ));
        }
    }
    println!("features: {} crates share one build", packages.len());
    Ok(())
}

fn selections(packages: &[&str]) -> Result<BTreeSet<Selection>, String> {
    let lines = tree(&[packages, &["--format", "{f} {p}"]].concat())?;
    Ok(lines.iter().map(|line| parse(line)).collect())
}

fn parse(line: &str) -> Selection {
    let mut words = line.split(' ');
    let features = words.next().unwrap_or_default().split_terminator(',');
    let package: Vec<&str> = words.take(2).collect();
    (package.join(" "), features.map(str::to_owned).collect())
}

fn missing_features(own: &BTreeSet<Selection>, shared: &BTreeSet<Selection>) -> Vec<String> {
    let describe = |(package, features): &Selection| {
        let builds = shared.iter().filter(|(other, _)| other == package);
        let missing: BTreeSet<_> = builds.flat_map(|(_, all)| all - features).collect();
        format!("  {package}: {missing:?}")
    };
    own.difference(shared).map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dependency_with_fewer_features_is_reported() {
        let shared = ["net,rt tokio v1.0.0", " snap v1.0.0", "std bytes v1.0.0"];
        let own = ["rt tokio v1.0.0", " snap v1.0.0 (*)"];
        let missing = missing_features(&own.map(parse).into(), &shared.map(parse).into());
        assert_eq!(missing, ["  tokio v1.0.0: {\"net\"}"]);
    }
}
