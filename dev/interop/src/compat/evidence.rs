//! Collects the `Sees:` comments, in which a test declares the configuration keys whose effect it checks.
//!
//! `// Sees: log.retention.ms, topic:retention.ms` stands above the attributes of a Rust test, or above the function of
//! an interop part. A transcript has `# Sees: …` on any line. A key without a prefix is a broker key.

use std::collections::BTreeMap;

use milena_config::{Key, Scope, Support, keys};
use milena_xtask::files::TextFile;

const PREFIXES: &[(&str, Scope)] = &[
    ("topic:", Scope::Topic),
    ("group:", Scope::Group),
    ("client-metrics:", Scope::ClientMetrics),
];
const INTEROP_PARTS: &str = "dev/interop/src/parts/";

/// The first test that declares each key, in the order of the files.
#[derive(Debug, Default)]
pub struct Evidence(BTreeMap<(Scope, &'static str), String>);

impl Evidence {
    /// Fails if a declaration belongs to no test, or names a key that is unknown or not implemented.
    pub fn collect(files: &[TextFile]) -> Result<Evidence, String> {
        let mut evidence = Evidence::default();
        for file in files {
            let lines: Vec<&str> = file.text.lines().map(str::trim).collect();
            for (at, line) in lines.iter().enumerate() {
                let Some(names) = declared_names(file, line) else {
                    continue;
                };
                test_name(file, &lines[at + 1..])
                    .ok_or_else(|| "this declaration is not attached to a test".to_owned())
                    .and_then(|test| evidence.add(names, &test))
                    .map_err(|reason| format!("{}:{}: {reason}", file.path, at + 1))?;
            }
        }
        Ok(evidence)
    }

    /// The file and name of a test that sees the key's effect, in Markdown.
    pub fn test(&self, key: &Key) -> Option<&str> {
        self.0.get(&(key.scope, key.name)).map(String::as_str)
    }

    fn add(&mut self, names: &str, test: &str) -> Result<(), String> {
        for name in names.split(',') {
            let key = implemented_key(name.trim())?;
            let entry = self.0.entry((key.scope, key.name));
            entry.or_insert_with(|| test.to_owned());
        }
        Ok(())
    }
}

/// Returns the list of keys if the line is a declaration.
fn declared_names<'a>(file: &TextFile, line: &'a str) -> Option<&'a str> {
    let comment = line.strip_prefix("//").or_else(|| line.strip_prefix('#'))?;
    let names = comment.trim_start_matches([' ', '/']).strip_prefix("Sees:");
    names.filter(|_| !file.path.ends_with(".md"))
}

fn implemented_key(name: &str) -> Result<&'static Key, String> {
    let mut prefixes = PREFIXES.iter();
    let prefixed = prefixes.find_map(|(prefix, scope)| Some((*scope, name.strip_prefix(prefix)?)));
    let (scope, bare_name) = prefixed.unwrap_or((Scope::Broker, name));
    match keys(scope).get(bare_name) {
        Some(key) if key.support == Support::Served => Ok(key),
        Some(_) => Err(format!("the key {name:?} is not implemented")),
        None => Err(format!("the key {name:?} is unknown")),
    }
}

/// Names the test that a declaration belongs to, given the lines below the declaration.
fn test_name(file: &TextFile, below: &[&str]) -> Option<String> {
    let path = &file.path;
    if !file.is_rust() {
        let is_transcript = path.contains("/tests/transcripts/") && path.ends_with(".txt");
        return is_transcript.then(|| format!("`{path}`"));
    }
    let is_header = |line: &str| line.starts_with("//") || line.starts_with("#[");
    let (header, item) = below.split_at(below.iter().position(|line| !is_header(line))?);
    let (_, signature) = item[0].split_once("fn ")?;
    let (name, rest) = signature.split_once('(')?;
    let is_test = header.contains(&"#[test]") || header.contains(&"#[tokio::test]");
    let is_ignored = header.iter().any(|line| may_ignore(line));
    let is_part = path.starts_with(INTEROP_PARTS)
        && name.starts_with("run")
        && rest == ") -> Result<(), String> {";
    ((is_test && !is_ignored) || is_part).then(|| format!("`{path}` {name}"))
}

/// Whether an attribute skips its test, always or in some builds. An attribute of several lines needs no check, because
/// its second line already ends the search for the test.
fn may_ignore(line: &str) -> bool {
    let mut arguments = line.split(',').map(str::trim_start);
    let is_conditional =
        line.starts_with("#[cfg_attr(") && arguments.any(|argument| argument.starts_with("ignore"));
    is_conditional || line.starts_with("#[ignore")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collect(path: &str, text: &str) -> Result<Evidence, String> {
        let (path, text) = (path.to_owned(), text.to_owned());
        Evidence::collect(&[TextFile { path, text }])
    }

    fn key(scope: Scope, name: &str) -> &'static Key {
        keys(scope).get(name).unwrap()
    }

    #[test]
    fn only_declared_keys_have_evidence_and_only_in_their_scope() {
        let text = "// Sees: log.dirs, topic:min.insync.replicas\n// Sees: node.id\n\
                    #[test]\nfn a() { \"broker.id=1\" }";
        let evidence = collect("p.rs", text).unwrap();
        let test = |scope, name| evidence.test(key(scope, name));
        assert_eq!(test(Scope::Broker, "log.dirs"), Some("`p.rs` a"));
        assert_eq!(test(Scope::Broker, "node.id"), Some("`p.rs` a"));
        assert_eq!(test(Scope::Topic, "min.insync.replicas"), Some("`p.rs` a"));
        assert_eq!(test(Scope::Broker, "min.insync.replicas"), None);
        assert_eq!(test(Scope::Broker, "broker.id"), None);
    }

    #[test]
    fn transcripts_and_interop_parts_are_tests() {
        let node_id = key(Scope::Broker, "node.id");
        let evidence = collect("a/tests/transcripts/b.txt", "# Sees: node.id\n> start").unwrap();
        assert_eq!(evidence.test(node_id), Some("`a/tests/transcripts/b.txt`"));
        let part = "// Sees: node.id\npub fn run() -> Result<(), String> {";
        let evidence = collect("dev/interop/src/parts/a.rs", part).unwrap();
        let name = "`dev/interop/src/parts/a.rs` run";
        assert_eq!(evidence.test(node_id), Some(name));
    }

    #[test]
    fn a_key_must_be_known_and_implemented() {
        for (name, reason) in [
            ("retention.ms", "is unknown"),
            ("topic:log.dirs", "is unknown"),
            ("", "is unknown"),
            ("security.providers", "is not implemented"),
            ("sasl.login.class", "is not implemented"),
        ] {
            let error = collect("p.rs", &format!("// Sees: {name}\n#[test]\nfn a() {{}}"));
            let expected = format!("p.rs:1: the key {name:?} {reason}");
            assert_eq!(error.unwrap_err(), expected);
        }
    }

    #[test]
    fn a_declaration_must_be_attached_to_a_test_that_runs() {
        for (path, below) in [
            ("p.rs", "fn helper() {}"),
            ("p.rs", "\n#[test]\nfn a() {}"),
            ("p.rs", "#[test]\n#[ignore = \"slow\"]\nfn a() {}"),
            (
                "p.rs",
                "#[test]\n#[cfg_attr(unix, ignore = \"slow\")]\nfn a() {}",
            ),
            (
                "p.rs",
                "#[test]\n#[cfg_attr(\nunix,\nignore = \"slow\"\n)]\nfn a() {}",
            ),
            ("p.rs", "pub fn run() -> Result<(), String> {"),
            ("p.rs", ""),
            ("notes.txt", "> start"),
        ] {
            let error = collect(path, &format!("// Sees: node.id\n{below}")).unwrap_err();
            assert!(error.ends_with("not attached to a test"), "{error}");
        }
    }
}
