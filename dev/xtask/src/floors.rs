//! Checks the layering of the folders inside a crate. A folder may use only those on lower floors, and a type's methods
//! belong in the type's folder. Dependencies are read from `crate::` paths and `impl` blocks. Existing violations are
//! recorded in a list that may only shrink.

use std::collections::BTreeSet;

use milena_xtask::files::{self, TextFile};

/// The folders and some top-level files of each crate with several folders, from the highest floor down. Names on the
/// same floor are separated by spaces.
const LAYERS: &[(&str, &[&str])] = &[
    ("admin", &["health", "balance"]),
    ("auth", &["acl server", "client", "kerberos", "oauth"]),
    ("backup", &["restore writer"]),
    (
        "broker",
        &[
            "metrics",
            "start",
            "api",
            "metadata coordinators replication tiering upkeep",
            "broker",
            "shares survey telemetry",
            "remote",
            "waiting",
            "partitions",
            "view",
            "events",
            "counts mailboxes stripes",
        ],
    ),
    ("client", &["producer share", "consumer"]),
    ("console", &["pages", "parts"]),
    ("disk", &["platform sim"]),
    (
        "group",
        &[
            "api",
            "shard",
            "classic consumer share streams",
            "offsets",
            "kind joining",
            "record turn",
            "topics",
            "config",
            "assignor",
        ],
    ),
    ("interop", &["compat parts"]),
    ("log", &["cleaner", "log", "segment", "producers"]),
    (
        "node",
        &[
            "server",
            "clients observe zookeeper",
            "threads",
            "edge",
            "connections peers",
            "tls",
            "os",
        ],
    ),
    ("object-store", &["cloud", "settings"]),
    ("records", &["old", "codec"]),
    ("registry", &["service", "rest", "rules"]),
    ("replica", &["fetcher role"]),
    ("schemas", &["schema", "avro json_schema protobuf"]),
    ("share", &["partition store"]),
    ("sim", &["clients", "plan"]),
    ("node-dirs", &["recovery", "format", "metadata_log"]),
    ("telemetry", &["clients", "otlp"]),
    ("tiered", &["plan storage", "catalog objects", "store"]),
    (
        "tools",
        &[
            "acls balance doctor features jmx metadata_quorum metadata_shell secure",
            "certs console_consumer dump_log perf reassign share_groups streams_groups",
            "configs console_producer consumer_groups topics transactions",
            "reset_offsets",
        ],
    ),
    ("xtask", &["dist tidy"]),
    (
        "zk-migration",
        &["membership old_cluster", "convert give_back properties"],
    ),
];
const LIST: &str = "dev/xtask/upward-arrows.txt";
const HEADER: &str = "# Files that use a folder above their own or beside it, or add methods to a type of another folder: may only shrink \
                      (cargo xtask arrows --update).\n";

/// A Rust file of a crate's library, and the folder or top file that it belongs to.
struct Source<'a> {
    file: &'a TextFile,
    krate: &'a str,
    folder: &'a str,
    is_top_file: bool,
}

impl Source<'_> {
    fn of(file: &TextFile) -> Option<Source<'_>> {
        let krate = file.krate().filter(|_| file.is_rust())?;
        let inside = file.path_in_crate()?.strip_prefix("src/")?;
        Some(Source {
            file,
            krate,
            folder: inside.split(['/', '.']).next()?,
            is_top_file: !inside.contains('/'),
        })
    }

    /// The floor of a folder of this crate; 0 is the highest.
    fn layer_of(&self, folder: &str) -> Option<usize> {
        let (_, layers) = LAYERS.iter().find(|(krate, _)| *krate == self.krate)?;
        let contains = |layer: &&str| layer.split(' ').any(|name| name == folder);
        layers.iter().position(contains)
    }

    fn code(&self) -> impl Iterator<Item = &str> {
        let lines = self.file.text.lines().map(str::trim);
        lines.filter(|line| !line.starts_with("//"))
    }

    /// The first path segments after `crate::`, including those in braces.
    fn used(&self) -> BTreeSet<String> {
        let code = self.code().collect::<Vec<_>>().join(" ");
        let paths = code.split("crate::").skip(1);
        paths.flat_map(first_names).map(str::to_owned).collect()
    }

    fn defines(&self, name: &str) -> bool {
        let is_definition = |line: &str| {
            let rest = line.split_once("struct ").or(line.split_once("enum "));
            rest.is_some_and(|(_, rest)| word(rest) == name)
        };
        self.code().any(is_definition)
    }

    /// The types that have an inherent `impl` block in this file.
    fn extended(&self) -> impl Iterator<Item = &str> {
        let blocks = self.code().filter_map(|line| line.strip_prefix("impl"));
        let inherent = blocks.filter(|block| !block.contains(" for ") && block.ends_with('{'));
        inherent.filter_map(|block| match block.strip_prefix('<') {
            Some(generic) => Some(word(generic.split_once("> ")?.1)),
            None => block.strip_prefix(' ').map(word),
        })
    }
}

/// Returns the identifier at the start of `text`.
fn word(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    &text[..end.unwrap_or(text.len())]
}

/// Returns `a` for `a::b`, and `a` and `d` for `{a::{b, c}, d}`.
fn first_names(path: &str) -> Vec<&str> {
    let (mut names, mut depth) = (vec![word(path)], 0);
    for (at, letter) in path.char_indices() {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        match (depth, letter) {
            (0, _) => break,
            (1, '{' | ',') => names.push(word(path[at + 1..].trim_start())),
            _ => {}
        }
    }
    names
}

fn sources(files: &[TextFile]) -> Vec<Source<'_>> {
    files.iter().filter_map(Source::of).collect()
}

/// Returns every dependency that does not point downwards, as `path folder` or `path impl Type`.
fn upward_dependencies(files: &[TextFile]) -> BTreeSet<String> {
    let all = sources(files);
    all.iter()
        .flat_map(|source| upward_dependencies_of(source, &all))
        .collect()
}

fn upward_dependencies_of(source: &Source<'_>, all: &[Source<'_>]) -> Vec<String> {
    let Some(layer) = source.layer_of(source.folder) else {
        return Vec::new();
    };
    let is_upward =
        |to: &String| to != source.folder && source.layer_of(to).is_some_and(|to| to <= layer);
    let is_foreign = |name: &&str| {
        let of_crate = all.iter().filter(|other| other.krate == source.krate);
        let defining_files: Vec<_> = of_crate.filter(|other| other.defines(name)).collect();
        defining_files
            .iter()
            .all(|file| file.folder != source.folder)
            && defining_files
                .iter()
                .any(|file| file.layer_of(file.folder).is_some())
    };
    let used = source.used().into_iter().filter(is_upward);
    let extended = source.extended().filter(is_foreign);
    let violations = used.chain(extended.map(|name| format!("impl {name}")));
    let path = &source.file.path;
    violations
        .map(|violation| format!("{path} {violation}"))
        .collect()
}

/// The folders without a floor, in crates that have several.
fn without_layer(files: &[TextFile]) -> BTreeSet<String> {
    let mut all = sources(files);
    all.retain(|source| !source.is_top_file);
    let has_neighbour = |source: &&Source<'_>| {
        let mut others = all.iter().filter(|other| other.folder != source.folder);
        others.any(|other| other.krate == source.krate)
    };
    let unassigned = all
        .iter()
        .filter(|source| source.layer_of(source.folder).is_none());
    let named = |source: &Source<'_>| {
        format!(
            "{}/{} stands on no floor of floors.rs",
            source.krate, source.folder
        )
    };
    unassigned.filter(has_neighbour).map(named).collect()
}

fn listed() -> Result<BTreeSet<String>, String> {
    let text = files::read(LIST)?;
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let dependencies = lines.filter(|line| !line.is_empty());
    Ok(dependencies.map(str::to_owned).collect())
}

/// Reports upward dependencies that are not in the list, and obsolete entries of the list.
pub fn check(files: &[TextFile]) -> Result<Vec<String>, String> {
    let (found, listed) = (upward_dependencies(files), listed()?);
    let new = found.difference(&listed);
    let new = new.map(|dependency| {
        format!("{dependency}: a folder uses only those below it, and has its own types' methods")
    });
    let obsolete = listed.difference(&found);
    let obsolete = obsolete
        .map(|dependency| format!("{dependency}: is no more; run cargo xtask arrows --update"));
    Ok(new.chain(obsolete).chain(without_layer(files)).collect())
}

/// Regenerates the list of exceptions. Review the diff afterwards.
pub fn update(files: &[TextFile]) -> Result<(), String> {
    let lines = upward_dependencies(files)
        .into_iter()
        .map(|dependency| dependency + "\n");
    files::write(LIST, &format!("{HEADER}{}", lines.collect::<String>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> TextFile {
        TextFile {
            path: path.into(),
            text: text.into(),
        }
    }

    fn dependencies(path: &str, text: &str) -> Vec<String> {
        upward_dependencies(&[file(path, text)])
            .into_iter()
            .collect()
    }

    #[test]
    fn names_within_braces_count() {
        let text = "use crate::{\n    events::{api, start},\n    metrics,\n};";
        let path = "crates/server/broker/src/view/mod.rs";
        assert_eq!(dependencies(path, text), [format!("{path} metrics")]);
    }

    #[test]
    fn a_type_has_its_methods_in_its_own_folder() {
        let files = [
            file(
                "crates/server/broker/src/view/mod.rs",
                "pub struct View<T> {}",
            ),
            file("crates/server/broker/src/view/more.rs", "impl<T> View<T> {"),
            file(
                "crates/server/broker/src/api/a.rs",
                "impl<T: Copy> View<T> {",
            ),
            file(
                "crates/server/broker/src/api/b.rs",
                "impl Debug for View<u8> {",
            ),
        ];
        let found = Vec::from_iter(upward_dependencies(&files));
        assert_eq!(found, ["crates/server/broker/src/api/a.rs impl View"]);
    }

    #[test]
    fn a_second_folder_needs_a_layer() {
        let files = [
            "crates/wire/connection/src/a/mod.rs",
            "crates/wire/connection/src/b/mod.rs",
        ]
        .map(|path| file(path, ""));
        assert!(without_layer(&files[..1]).is_empty());
        assert_eq!(without_layer(&files).len(), 2);
    }

    #[test]
    fn a_folder_uses_only_those_below_it() {
        let text = "use crate::events::ctx::Ctx;\nuse crate::api::fetch;\n// crate::start\n";
        assert_eq!(
            dependencies("crates/server/broker/src/waiting/parked.rs", text),
            ["crates/server/broker/src/waiting/parked.rs api"]
        );
        assert!(dependencies("crates/server/broker/src/start/mod.rs", text).is_empty());
    }

    #[test]
    fn folders_of_one_layer_do_not_use_each_other() {
        let text = "let x = crate::upkeep::housekeeping::Chore::Flush;";
        assert_eq!(
            dependencies("crates/server/broker/src/metadata/quorum.rs", text),
            ["crates/server/broker/src/metadata/quorum.rs upkeep"]
        );
        assert!(dependencies("crates/server/broker/src/maintenance/cleaner.rs", text).is_empty());
    }
}
