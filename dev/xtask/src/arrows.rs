//! `cargo xtask arrows`: checks the direction of dependencies. A crate may use only the groups below its own and the
//! lower levels of its own group. The dependencies are read from the `Cargo.toml` files.

use milena_xtask::files::{self, CratePath, TextFile};

use crate::floors;

/// A folder of `crates/`.
struct Group {
    name: &'static str,
    /// Groups of the same rank may not use each other.
    rank: u8,
    /// From the bottom up. Crates of one level, separated by spaces, may not use each other.
    levels: &'static [&'static str],
}

const fn group(name: &'static str, rank: u8, levels: &'static [&'static str]) -> Group {
    Group { name, rank, levels }
}

const GROUPS: &[Group] = &[
    group(
        "foundation",
        0,
        &["base", "config disk metrics quota stored-json"],
    ),
    group(
        "wire",
        1,
        &["protocol-gen", "protocol records", "connection"],
    ),
    group("storage", 2, &["log", "replica tiered"]),
    group(
        "cluster",
        3,
        &[
            "balancer metadata raft zookeeper",
            "health",
            "controller node-dirs",
            "backup zk-migration",
        ],
    ),
    group("coordinators", 4, &["coordinator", "group share txn"]),
    group("security", 4, &["tls", "auth", "http-client kerberos"]),
    group(
        "server",
        5,
        &[
            "object-store signals telemetry web",
            "broker jmx-exporter",
            "node",
        ],
    ),
    group(
        "apps",
        6,
        &[
            "client replicator schemas",
            "admin mirror registry",
            "cli search",
            "record-tools",
            "console tools",
            "container",
        ],
    ),
    group("milena", 7, &["milena"]),
];
/// The crates in `dev/`. They are never shipped and may use any crate.
pub const DEV_CRATES: &[&str] = &[
    "fuzz",
    "interop",
    "microbench",
    "sim",
    "strict",
    "test-features",
    "testkit",
    "xtask",
];
/// The shipped crates that may use sockets, threads and clocks. All others are deterministic.
const EDGE_CRATES: &[&str] = &[
    "admin",
    "cli",
    "client",
    "console",
    "container",
    "http-client",
    "jmx-exporter",
    "kerberos",
    "milena",
    "mirror",
    "node",
    "object-store",
    "record-tools",
    "registry",
    "search",
    "signals",
    "tools",
    "web",
];
/// Third-party crates that a deterministic crate may not use.
const EDGE_DEPENDENCIES: &[&str] = &["getrandom", "rand", "tokio", "tokio-rustls"];

pub fn shipped_crates() -> impl Iterator<Item = &'static str> {
    let levels = GROUPS.iter().flat_map(|group| group.levels);
    levels.flat_map(|level| level.split(' '))
}

/// Whether a crate must run under the simulator, which supplies its time, randomness and messages.
pub fn is_deterministic(krate: &str) -> bool {
    position(krate).is_some() && !EDGE_CRATES.contains(&krate)
}

/// The group and level of a shipped crate.
fn position(krate: &str) -> Option<(&'static Group, usize)> {
    let contains = |level: &&str| level.split(' ').any(|name| name == krate);
    let find = |group: &'static Group| Some((group, group.levels.iter().position(contains)?));
    GROUPS.iter().find_map(find)
}

/// A dependency as a `Cargo.toml` names it.
#[derive(Debug, PartialEq)]
struct Dependency {
    to: String,
    dev: bool,
}

pub fn run(arguments: &[String]) -> Result<(), String> {
    if arguments.iter().any(|argument| argument == "--update") {
        return floors::update(&files::all()?);
    }
    let violations = check()?;
    if violations.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "forbidden dependencies:\n{}",
            violations.join("\n")
        ))
    }
}

/// Returns one line for each violation.
pub fn check() -> Result<Vec<String>, String> {
    let files = files::all()?;
    let mut violations: Vec<String> = manifests(&files).flat_map(check_manifest).collect();
    violations.extend(floors::check(&files)?);
    Ok(violations)
}

fn manifests(files: &[TextFile]) -> impl Iterator<Item = (CratePath<'_>, &str)> {
    let paths = files
        .iter()
        .filter_map(|file| Some((CratePath::of(&file.path)?, &*file.text)));
    paths.filter(|(path, _)| path.rest == "Cargo.toml")
}

fn check_manifest((path, manifest): (CratePath<'_>, &str)) -> Vec<String> {
    let krate = path.krate;
    let mut violations = Vec::new();
    let dev = DEV_CRATES.contains(&krate).then_some("dev");
    if position(krate).map(|(group, _)| group.name).or(dev) != Some(path.group) {
        violations.push(format!(
            "{krate} is not listed in group {} of arrows.rs",
            path.group
        ));
    }
    let package = match krate {
        "milena" => "name = \"milena\"".to_owned(),
        _ => format!("name = \"milena-{krate}\""),
    };
    if !manifest.lines().any(|line| line == package) {
        violations.push(format!("the manifest of {krate} must contain {package}"));
    }
    let forbidden = dependencies(manifest)
        .into_iter()
        .filter(|dependency| !is_allowed(krate, dependency));
    violations
        .extend(forbidden.map(|dependency| format!("{krate} may not depend on {}", dependency.to)));
    violations
}

fn is_allowed(from: &str, dependency: &Dependency) -> bool {
    let Some((own_group, own_level)) = position(from) else {
        return true;
    };
    let Some(to) = dependency.to.strip_prefix("milena-") else {
        return dependency.dev
            || !is_deterministic(from)
            || !EDGE_DEPENDENCIES.contains(&&*dependency.to);
    };
    if dependency.dev && ["strict", "test-features", "testkit", from].contains(&to) {
        return true;
    }
    // Apps are clients of a cluster. This also lets cargo build them and the broker in parallel.
    if own_group.name == "apps" && !dependency.dev && ["broker", "node"].contains(&to) {
        return false;
    }
    if is_deterministic(from) && !is_deterministic(to) {
        return false;
    }
    position(to).is_some_and(|(group, level)| {
        group.rank < own_group.rank || group.name == own_group.name && level < own_level
    })
}

/// The dependencies of a manifest, in its order.
fn dependencies(manifest: &str) -> Vec<Dependency> {
    let mut section = "";
    let mut dependencies = Vec::new();
    for line in manifest.lines().map(str::trim) {
        if line.starts_with('[') {
            section = line.trim_matches(['[', ']']);
        } else if section.ends_with("dependencies")
            && let Some((key, _)) = line.split_once('=')
            && !line.starts_with('#')
        {
            let to = key.split('.').next().unwrap_or(key).trim().to_owned();
            let dev = section.ends_with("dev-dependencies");
            dependencies.push(Dependency { to, dev });
        }
    }
    dependencies
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_dependencies_point_down() {
        assert_eq!(check().unwrap(), Vec::<String>::new());
    }

    /// `kafka-configs --broker-logger` rejects a name that is missing from this list.
    #[test]
    fn every_crate_that_logs_is_a_logger() {
        let loggers = files::read("crates/server/broker/src/view/loggers.rs").unwrap();
        for (path, manifest) in manifests(&files::all().unwrap()) {
            let logs = dependencies(manifest)
                .iter()
                .any(|a| a.to == "tracing" && !a.dev);
            let logger = format!("\"milena_{}\",", path.krate.replace('-', "_"));
            let is_exempt = ["milena", "dev"].contains(&path.group);
            assert!(!logs || is_exempt || loggers.contains(&logger), "{logger}");
        }
    }

    #[test]
    fn a_manifest_is_read() {
        let text = "[package]\nname = \"x\"\n[dependencies]\n# why\nbytes.workspace = true\nmilena-log = { path = \"\" }\n\
                    [dev-dependencies]\nmilena-testkit.workspace = true\n";
        let found = dependencies(text);
        let actual: Vec<(&str, bool)> = found.iter().map(|a| (a.to.as_str(), a.dev)).collect();
        let expected = [
            ("bytes", false),
            ("milena-log", false),
            ("milena-testkit", true),
        ];
        assert_eq!(actual, expected);
    }

    #[test]
    fn only_downward_dependencies_are_allowed() {
        let refused = |from, to: &str, dev| {
            let to = to.to_owned();
            !is_allowed(from, &Dependency { to, dev })
        };
        assert!(!refused("log", "milena-disk", false));
        assert!(!refused("replica", "milena-log", false));
        assert!(refused("log", "milena-raft", false), "a higher group");
        assert!(refused("group", "milena-txn", false), "the same level");
        assert!(
            refused("group", "milena-tls", false),
            "a group of the same rank"
        );
        assert!(refused("broker", "milena-web", false), "an edge crate");
        assert!(refused("log", "milena-broker", true), "upwards in tests");
        assert!(!refused("log", "milena-log", true), "itself in tests");
        assert!(refused("log", "milena-testkit", false));
        assert!(!refused("log", "milena-testkit", true));
        assert!(refused("milena", "milena-test-features", false));
        assert!(refused("milena", "milena-xtask", true));
        assert!(refused("tools", "milena-node", false));
        assert!(refused("broker", "tokio", false));
        assert!(!refused("node", "tokio", false));
        assert!(!refused("xtask", "milena-milena", false));
    }
}
