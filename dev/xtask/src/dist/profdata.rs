//! Finds the `llvm-profdata` that matches rustc, and merges profiles with it.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::release::{output_checked, run_checked};

pub struct Profdata(PathBuf);

impl Profdata {
    /// Looks in the toolchain and on the path. Otherwise, micromamba installs it below `cache`.
    pub fn find(cache: &Path) -> Result<Profdata, String> {
        let rustc = output_checked(Command::new("rustc").arg("-vV"))?;
        let major = llvm_major(&rustc).ok_or("rustc does not name its version of LLVM")?;
        let libraries = output_checked(Command::new("rustc").args(["--print", "target-libdir"]))?;
        let prefix = cache.join(format!("llvm-{major}"));
        let candidates = [
            Path::new(libraries.trim()).join("../bin/llvm-profdata"),
            format!("llvm-profdata-{major}").into(),
            "llvm-profdata".into(),
            prefix.join("bin/llvm-profdata"),
        ];
        // The format of raw profiles changes between major versions.
        let is_compatible = |program: &&PathBuf| {
            let version = output_checked(Command::new(program).args(["merge", "--version"]));
            version.is_ok_and(|text| llvm_major(&text) == Some(major))
        };
        let found = candidates.iter().find(is_compatible).or_else(|| {
            install(major, &prefix).ok()?;
            candidates.iter().find(is_compatible)
        });
        found.cloned().map(Profdata).ok_or_else(|| {
            format!("it needs llvm-profdata {major}, from `rustup component add llvm-tools`")
        })
    }

    /// Merges directories of raw profiles, so that each has about the same share of all counts. LLVM ranks code by that
    /// share, so a codec's loop over bytes would otherwise make the code that runs once for each request look cold.
    pub fn merge_equally(&self, dirs: &[PathBuf], merged: &Path) -> Result<(), String> {
        let mut parts = Vec::new();
        for dir in dirs {
            let part = dir.with_extension("profdata");
            run_checked(self.merge_into(&part).arg(dir))?;
            let count = total_count(&self.show("--detailed-summary", &part)?);
            let count = count.ok_or_else(|| format!("{} is empty", part.display()))?;
            println!("pgo: {count} counts in {}", dir.display());
            parts.push((part, count));
        }
        let largest = parts.iter().map(|(_, count)| *count).max();
        let largest = largest.ok_or("the training has written no profile")?;
        let mut merge = self.merge_into(merged);
        for (part, count) in parts {
            let weight = (largest + count / 2) / count;
            merge.arg(format!("--weighted-input={weight},{}", part.display()));
        }
        run_checked(&mut merge)
    }

    /// The symbols of Milena's own functions among those with the highest counts.
    pub fn hottest_functions(&self, profile: &Path) -> Result<Vec<String>, String> {
        Ok(own_functions(&self.show("--topn=1000", profile)?))
    }

    fn merge_into(&self, profile: &Path) -> Command {
        let mut command = Command::new(&self.0);
        command
            .args(["merge", "--failure-mode=any", "--output"])
            .arg(profile);
        command
    }

    fn show(&self, option: &str, profile: &Path) -> Result<String, String> {
        output_checked(Command::new(&self.0).args(["show", option]).arg(profile))
    }
}

fn install(major: u32, prefix: &Path) -> Result<(), String> {
    let mut micromamba = Command::new("micromamba");
    micromamba.args(["create", "--yes", "--quiet", "--override-channels"]);
    micromamba.args(["--channel", "conda-forge", "--prefix"]);
    run_checked(micromamba.arg(prefix).arg(format!("llvm-tools={major}")))
}

fn llvm_major(text: &str) -> Option<u32> {
    let (_, rest) = text.split_once("LLVM version")?;
    let (major, _) = rest.trim_start_matches([':', ' ']).split_once('.')?;
    major.parse().ok()
}

/// Returns `None` if nothing was counted.
fn total_count(summary: &str) -> Option<u64> {
    let count = summary
        .lines()
        .find_map(|line| line.strip_prefix("Total count: "))?;
    count.parse().ok().filter(|count| *count > 0)
}

/// The name of a private function follows that of its compilation unit and a semicolon.
fn own_functions(list: &str) -> Vec<String> {
    let entries = list
        .lines()
        .filter_map(|line| line.split_once(", max count"));
    let names = entries.filter_map(|(name, _)| name.trim().rsplit(';').next());
    names
        .filter(|name| name.contains("milena"))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_versions_of_rustc_and_the_tool_are_read() {
        assert_eq!(
            llvm_major("release: 1.95.0\nLLVM version: 22.1.2"),
            Some(22)
        );
        assert_eq!(llvm_major("Debian LLVM version 14.0.6\n"), Some(14));
        assert_eq!(llvm_major("Unknown command!"), None);
    }

    #[test]
    fn a_profile_without_counts_is_empty() {
        assert_eq!(total_count("Total functions: 3\nTotal count: 7\n"), Some(7));
        assert_eq!(total_count("Total functions: 3\nTotal count: 0\n"), None);
    }

    #[test]
    fn functions_are_listed_without_their_compilation_units() {
        let list = "  milena.1-cgu.0;_ZN4coreE, max count = 9\n  milena.1-cgu.0;_ZN6milenaE, max count = 8";
        assert_eq!(own_functions(list), ["_ZN6milenaE"]);
    }
}
