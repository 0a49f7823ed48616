//! The command line of `cargo xtask dist`.

use std::collections::BTreeMap;
use std::path::{PathBuf, absolute};

use crate::release::{Platform, target_dir};

pub const USAGE: &str = "[--platform linux/amd64,linux/arm64,darwin/arm64] [--binary PLATFORM=FILE]… \
    [--only archive,wheel,npm,jar,package,image,chart] [--any-glibc] [--no-pgo] [DIR] | --check DIR";
pub const PLATFORMS: [&str; 3] = ["linux/amd64", "linux/arm64", "darwin/arm64"];
const KINDS: [&str; 7] = [
    "archive", "wheel", "npm", "jar", "package", "image", "chart",
];

#[derive(Debug)]
pub struct Options {
    /// The default is the platforms of `prebuilt`, or all if that is empty.
    pub platforms: Vec<&'static str>,
    pub prebuilt: BTreeMap<&'static str, PathBuf>,
    pub kinds: Vec<&'static str>,
    /// Accepts a prebuilt binary that needs a newer glibc than a release may, such as that of a test.
    pub accepts_any_glibc: bool,
    pub uses_pgo: bool,
    pub dir: PathBuf,
}

impl Options {
    pub fn parse(arguments: &[String]) -> Result<Options, String> {
        let (mut platforms, mut kinds, mut dir) = (None, KINDS.to_vec(), None);
        let (mut prebuilt, mut accepts_any_glibc) = (BTreeMap::new(), false);
        let mut uses_pgo = true;
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let mut value = || {
                arguments
                    .next()
                    .ok_or_else(|| format!("{argument} requires a value"))
            };
            match argument.as_str() {
                "--platform" => platforms = Some(select(value()?, &PLATFORMS)?),
                "--only" => kinds = select(value()?, &KINDS)?,
                "--any-glibc" => accepts_any_glibc = true,
                "--no-pgo" => uses_pgo = false,
                "--binary" => {
                    let (platform, file) = value()?
                        .split_once('=')
                        .ok_or("--binary requires PLATFORM=FILE")?;
                    prebuilt.insert(find(platform, &PLATFORMS)?, path(file)?);
                }
                name if !name.starts_with('-') && dir.is_none() => dir = Some(path(name)?),
                _ => return Err(USAGE.into()),
            }
        }
        let has_binary = |platform: &&str| prebuilt.is_empty() || prebuilt.contains_key(platform);
        Ok(Options {
            platforms: platforms
                .unwrap_or_else(|| PLATFORMS.into_iter().filter(has_binary).collect()),
            prebuilt,
            kinds,
            accepts_any_glibc,
            uses_pgo,
            dir: dir.unwrap_or_else(|| target_dir().join("dist")),
        })
    }

    /// Whether a platform's binary is built with profile-guided optimization, for which it must run on this machine.
    pub fn trains(&self, platform: &str) -> bool {
        let is_host = Platform::find(platform).is_ok_and(|linux| linux.is_host());
        self.uses_pgo && is_host && !self.prebuilt.contains_key(platform)
    }

    pub fn includes(&self, kind: &str) -> bool {
        self.kinds.contains(&kind)
    }
}

pub fn path(name: &str) -> Result<PathBuf, String> {
    absolute(name).map_err(|error| format!("{name:?}: {error}"))
}

fn find(name: &str, known: &[&'static str]) -> Result<&'static str, String> {
    let found = known.iter().copied().find(|known| *known == name);
    found.ok_or_else(|| format!("{name:?} is not one of {}", known.join(", ")))
}

/// The names of a comma-separated list, each once, in the order of `known`.
fn select(list: &str, known: &[&'static str]) -> Result<Vec<&'static str>, String> {
    let names: Vec<&str> = list
        .split(',')
        .map(|name| find(name, known))
        .collect::<Result<_, _>>()?;
    Ok(known
        .iter()
        .copied()
        .filter(|name| names.contains(name))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        Options::parse(
            &line
                .split_whitespace()
                .map(String::from)
                .collect::<Vec<_>>(),
        )
    }

    #[test]
    fn prebuilt_binaries_select_their_platforms() {
        let platforms = |line| parse(line).unwrap().platforms;
        assert_eq!(platforms(""), PLATFORMS);
        assert_eq!(platforms("--binary darwin/arm64=a out"), ["darwin/arm64"]);
        assert_eq!(
            platforms("--binary linux/amd64=a --platform linux/arm64,linux/arm64"),
            ["linux/arm64"]
        );
    }

    #[test]
    fn only_a_new_binary_for_this_machine_is_trained() {
        let host = format!("linux/{}", Platform::host().arch);
        for platform in PLATFORMS {
            assert_eq!(parse("").unwrap().trains(platform), platform == host);
        }
        assert!(!parse("--no-pgo").unwrap().trains(&host));
        assert!(!parse(&format!("--binary {host}=a")).unwrap().trains(&host));
    }

    #[test]
    fn mistakes_are_refused() {
        for line in [
            "--platform windows/amd64",
            "--only rpm",
            "--only",
            "--binary a",
            "--binary amd64=a",
            "--all",
            "a b",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
