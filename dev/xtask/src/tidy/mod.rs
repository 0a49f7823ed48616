//! `cargo xtask tidy`: checks the style rules that can be automated, and that Clippy cannot express.

mod disabled_tests;
mod packing;
mod profiles;
mod ratchet;
mod source;

use crate::arrows::{self, is_deterministic};
use milena_xtask::files::{self, TextFile};

/// Tiered storage waits for the object store in futures. They use only the ports of `tiered`, which the simulator implements.
const USES_FUTURES: &[&str] = &[
    "crates/cluster/backup/",
    "crates/storage/tiered/",
    "crates/server/broker/src/continuation/",
    "crates/server/broker/src/remote_reads/",
    "crates/server/broker/src/remote_uploads/",
];
/// Prefixes of user- and machine-specific paths. They are split so that this file does not contain them.
const MACHINE_PATHS: &[[&str; 2]] = &[
    ["/ho", "me/"],
    ["/ro", "ot/"],
    ["/Us", "ers/"],
    ["/wo", "rk/"],
];
/// Code that serves clients. It must access records through `ReadPermit` and `WritePermit`.
const SERVES_CLIENTS: &[&str] = &[
    "/broker/src/api/",
    "/broker/src/waiting/",
    "/broker/src/shares/waiting_fetch.rs",
];
/// Calls that access records without an ACL check.
const UNAUTHORIZED_ACCESS: &[&str] = &[
    "partition.read(",
    ".reader().read",
    ".read_as_follower(",
    ".append_as_leader(",
    ".append_transactional(",
    ".append_mirrored(",
];
/// Crates that may use unsafe code for system calls or C libraries.
const MAY_BE_UNSAFE: &[&str] = &["disk", "kerberos", "node", "signals"];

pub fn run(arguments: &[String]) -> Result<(), String> {
    let files = files::all()?;
    if arguments.iter().any(|argument| argument == "--update") {
        return ratchet::update(&files);
    }
    let violations = check(&files)?;
    if violations.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "{} lines to fix:\n{}",
            violations.len(),
            violations.join("\n")
        ))
    }
}

/// Returns one line for each violation.
fn check(files: &[TextFile]) -> Result<Vec<String>, String> {
    let mut violations = Vec::new();
    for file in files {
        violations.extend(machine_paths(file));
        violations.extend(lifted_bans(file));
        if file.is_rust() {
            let code = source::code(&file.text);
            violations.extend(futures(file, &code));
            violations.extend(packing::check(file, &code));
            violations.extend(crate_header(file));
            violations.extend(unauthorized_access(file));
        }
    }
    violations.extend(disabled_tests::check(files));
    violations.extend(profiles::check(files));
    violations.extend(ratchet::check(files)?);
    violations.extend(documents()?);
    let documents = files.iter().filter(|file| file.path.ends_with(".md"));
    violations.extend(documents.flat_map(missing_files));
    Ok(violations)
}

fn machine_paths(file: &TextFile) -> Vec<String> {
    let has_machine_path = |line: &str| {
        MACHINE_PATHS
            .iter()
            .any(|parts| line.contains(&parts.concat()))
    };
    let lines = file
        .text
        .lines()
        .enumerate()
        .filter(|(_, line)| has_machine_path(line));
    let describe = |(at, line): (usize, &str)| {
        format!("{}:{}: a path of one machine: {line}", file.path, at + 1)
    };
    lines.map(describe).collect()
}

/// Reports futures in deterministic code, which the simulator calls synchronously.
fn futures(file: &TextFile, code: &str) -> Vec<String> {
    let is_simulated =
        file.krate().is_some_and(is_deterministic) && !file.path.contains("/benches/");
    let may_wait = USES_FUTURES.iter().any(|path| file.path.starts_with(path));
    if !is_simulated || may_wait {
        return Vec::new();
    }

    let has_future = |line: &str| {
        let mut words = line.split(|c| !source::is_word(c));
        words.any(|word| matches!(word, "async" | "await"))
    };
    (1..)
        .zip(code.lines())
        .filter(|(_, line)| has_future(line))
        .map(|(number, _)| format!("{}:{number}: this code must be synchronous", file.path))
        .collect()
}

/// Reports a `clippy.toml` in a deterministic crate. Clippy reads only the nearest one, so it would lift the bans of
/// `crates/clippy.toml`.
fn lifted_bans(file: &TextFile) -> Option<String> {
    let lifts_bans =
        file.path.ends_with("clippy.toml") && file.krate().is_some_and(is_deterministic);
    lifts_bans.then(|| format!("{}: it replaces crates/clippy.toml", file.path))
}

fn unauthorized_access(file: &TextFile) -> Vec<String> {
    if !SERVES_CLIENTS.iter().any(|path| file.path.contains(path)) {
        return Vec::new();
    }
    // A chain of calls can span several lines.
    let code: String = source::code(&file.text).split_whitespace().collect();
    let found = UNAUTHORIZED_ACCESS
        .iter()
        .filter(|call| code.contains(**call));
    let lookup = code.contains("partition.look_up(");
    found
        .map(|call| format!("{}: {call} needs a ReadPermit or WritePermit", file.path))
        .chain(lookup.then(|| format!("{}: look_up needs an OffsetSource", file.path)))
        .collect()
}

/// Checks that a crate starts with a doc comment on its responsibility and forbids unsafe code.
fn crate_header(file: &TextFile) -> Vec<String> {
    let Some(krate) = file.krate() else {
        return Vec::new();
    };
    if !matches!(file.path_in_crate(), Some("src/lib.rs" | "src/main.rs")) {
        return Vec::new();
    }
    let mut violations = Vec::new();
    if !file.text.starts_with("//! ") {
        violations.push(format!(
            "{}: it should open with //! and what it decides",
            file.path
        ));
    }
    let forbids = file.text.contains("#![forbid(unsafe_code)]");
    if !forbids && !MAY_BE_UNSAFE.contains(&krate) {
        violations.push(format!("{}: #![forbid(unsafe_code)] is missing", file.path));
    }
    violations
}

/// Reports files that a document names in backticks but that do not exist.
fn missing_files(document: &TextFile) -> Vec<String> {
    let root = files::root();
    let named = document.text.split('`').skip(1).step_by(2);
    let is_path = |text: &&str| text.starts_with("crates/") || text.starts_with("dev/");
    let paths = named
        .filter(is_path)
        .filter(|text| !text.contains([' ', '*', '…', ':']));
    let missing = paths.filter(|path| !root.join(path).exists());
    missing
        .map(|path| format!("{}: {path} is not there", document.path))
        .collect()
}

/// Checks that the README explains how to test and that ARCHITECTURE.md lists every crate.
fn documents() -> Result<Vec<String>, String> {
    let mut violations = Vec::new();
    if !files::read("README.md")?.contains("cargo test --workspace") {
        violations.push("README.md: the command that tests is missing".into());
    }
    let map = files::read("ARCHITECTURE.md")?;
    for krate in arrows::shipped_crates().chain(arrows::DEV_CRATES.iter().copied()) {
        if !map.contains(&format!("`{krate}`")) {
            violations.push(format!("ARCHITECTURE.md: `{krate}` is not on the map"));
        }
    }
    Ok(violations)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_project_is_tidy() {
        let violations = check(&files::all().unwrap()).unwrap();
        assert!(violations.is_empty(), "{}", violations.join("\n"));
    }

    #[test]
    fn violations_are_found() {
        let file = |path: &str, text: &str| TextFile {
            path: path.into(),
            text: text.into(),
        };
        let bad = file(
            "crates/storage/log/src/lib.rs",
            "async fn f() {\n g().await;\n self.awaited();\n}",
        );
        assert_eq!(futures(&bad, &bad.text).len(), 2);
        assert_eq!(crate_header(&bad).len(), 2);
        let edge = file("crates/server/node/src/x.rs", &bad.text);
        assert_eq!(futures(&edge, &edge.text), Vec::<String>::new());
        assert!(lifted_bans(&file("crates/storage/log/clippy.toml", "")).is_some());
        assert!(lifted_bans(&file("crates/server/node/clippy.toml", "")).is_none());
        let path = file("README.md", &MACHINE_PATHS[0].concat());
        assert_eq!(machine_paths(&path).len(), 1);
    }
}
