//! Checks the layering of the folders inside a crate. A folder may use only those on lower floors, and a type's methods
//! belong in the type's folder. Dependencies are read from `crate::` paths and `impl` blocks. Existing violations are
//! recorded in a list that may only shrink.

use std::collections::BTreeSet;

use milena_xtask::files::{self, TextFile};

/// The folders and some top-level files of each crate with several folders, from the highest floor down. Names on the
/// same floor are separated by spaces. A folder can be divided: `a/b` is its module `b`, and `a/*` is each of its
/// modules that is not listed. No other folder may stand between the parts of a divided one.
const LAYERS: &[(&str, &[&str])] = &[
    ("admin", &["late_groups", "doctor", "balance"]),
    ("auth", &["acl server", "client", "kerberos", "oauth"]),
    ("backup", &["restore writer"]),
    (
        "broker",
        &[
            "monitoring",
            "start",
            "api",
            "quorum metadata coordinators replication remote_uploads maintenance lag_sampler",
            "continuation",
            "broker",
            "shares lag damage telemetry",
            "remote_reads",
            "waiting",
            "partitions",
            "security peers",
            "view",
            "events",
            "counters mailboxes stripes",
            "dir_index",
        ],
    ),
    (
        "client",
        &["replay", "producer share", "groups", "consumer", "batches"],
    ),
    ("console", &["pages", "parts"]),
    ("container", &["kubernetes strimzi"]),
    ("disk", &["platform sim"]),
    (
        "group",
        &[
            "api",
            "shard",
            "classic consumer share streams",
            "offsets",
            "kind join",
            "record context",
            "rebalances topics",
            "config",
            "assignor",
        ],
    ),
    ("interop", &["compat", "parts"]),
    ("log", &["cleaner", "log", "verify", "segment", "producers"]),
    (
        "node",
        &[
            "server",
            "clients observe zookeeper",
            "threads",
            "context",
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
    (
        "sim",
        &["histories plants", "clients", "partition_checks", "plan"],
    ),
    (
        "controller",
        &["demotions log_comparison", "partition_change"],
    ),
    ("node-dirs", &["recovery", "format", "metadata_log"]),
    (
        "record-tools",
        &["commands/*", "shared/consuming", "shared/*"],
    ),
    ("telemetry", &["clients", "otlp"]),
    ("tiered", &["plan storage", "catalog objects", "store"]),
    (
        "tools",
        &[
            "completion",
            "commands/*",
            "shared/groups shared/listeners",
            "shared/reset_offsets",
            "shared/*",
        ],
    ),
    ("xtask", &["dist tidy"]),
    (
        "zk-migration",
        &["old_cluster", "membership", "convert rollback properties"],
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
        let mut separators = inside.match_indices(['/', '.']).map(|(end, _)| end);
        let mut folder = &inside[..separators.next()?];
        if is_divided(krate, folder) {
            folder = &inside[..separators.next()?];
        }
        Some(Source {
            file,
            krate,
            folder,
            is_top_file: !inside[folder.len()..].contains('/'),
        })
    }

    /// The floor of a folder of this crate; 0 is the highest.
    fn layer_of(&self, folder: &str) -> Option<usize> {
        let position = |folder: &str| {
            let contains = |layer: &&str| layer.split(' ').any(|name| name == folder);
            layers(self.krate).iter().position(contains)
        };
        position(folder).or_else(|| position(&format!("{}/*", folder.split_once('/')?.0)))
    }

    fn code(&self) -> impl Iterator<Item = &str> {
        let lines = self.file.text.lines().map(str::trim);
        lines.filter(|line| !line.starts_with("//"))
    }

    /// The folders in the paths after `crate::`, including those in braces.
    fn used(&self) -> BTreeSet<String> {
        let code = self.code().collect::<Vec<_>>().join(" ");
        let paths = code.split("crate::").skip(1);
        let paths = paths.flat_map(branches);
        paths.flat_map(|path| self.folders_in(path)).collect()
    }

    fn folders_in(&self, path: &str) -> Vec<String> {
        let folder = word(path);
        match path[folder.len()..].strip_prefix("::") {
            Some(rest) if is_divided(self.krate, folder) => {
                let modules = branches(rest).into_iter().map(word);
                let modules = modules.filter(|module| !module.is_empty());
                modules.map(|module| format!("{folder}/{module}")).collect()
            }
            _ => vec![folder.to_owned()],
        }
    }

    fn defined_types(&self) -> BTreeSet<&str> {
        let definitions = self
            .code()
            .filter_map(|line| line.split_once("struct ").or(line.split_once("enum ")));
        definitions.map(|(_, rest)| word(rest)).collect()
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

fn layers(krate: &str) -> &'static [&'static str] {
    let found = LAYERS.iter().find(|(name, _)| *name == krate);
    found.map_or(&[], |(_, layers)| layers)
}

/// Whether the modules of a folder have floors of their own.
fn is_divided(krate: &str, folder: &str) -> bool {
    let mut names = layers(krate).iter().flat_map(|layer| layer.split(' '));
    names.any(|name| {
        name.split_once('/')
            .is_some_and(|(parent, _)| parent == folder)
    })
}

/// Returns the identifier at the start of `text`.
fn word(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    &text[..end.unwrap_or(text.len())]
}

/// Returns the text from each first segment on: from `a` for `a::b`, and from `a` and `d` for `{a::{b, c}, d}`.
fn branches(path: &str) -> Vec<&str> {
    let (mut found, mut depth) = (vec![path], 0);
    for (at, letter) in path.char_indices() {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        match (depth, letter) {
            (0, _) => break,
            (1, '{' | ',') => found.push(path[at + 1..].trim_start()),
            _ => {}
        }
    }
    found
}

fn sources(files: &[TextFile]) -> Vec<Source<'_>> {
    files.iter().filter_map(Source::of).collect()
}

/// Returns every dependency that does not point downwards, as `path folder` or `path impl Type`.
fn upward_dependencies(files: &[TextFile]) -> BTreeSet<String> {
    let all = sources(files);
    let types: Vec<_> = all
        .iter()
        .map(|source| (source, source.defined_types()))
        .collect();
    all.iter()
        .flat_map(|source| upward_dependencies_of(source, &types))
        .collect()
}

fn upward_dependencies_of(
    source: &Source<'_>,
    types: &[(&Source<'_>, BTreeSet<&str>)],
) -> Vec<String> {
    let Some(layer) = source.layer_of(source.folder) else {
        return Vec::new();
    };
    let is_upward =
        |to: &String| to != source.folder && source.layer_of(to).is_some_and(|to| to <= layer);
    let is_foreign = |name: &&str| {
        let defining_files: Vec<_> = types
            .iter()
            .filter(|(other, names)| other.krate == source.krate && names.contains(name))
            .map(|(other, _)| other)
            .collect();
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

/// The divided folders that have another folder between their parts. That one could both use them and be used by them.
fn interrupted_folders<'a>(layers: &[&'a str]) -> BTreeSet<&'a str> {
    let names = layers.iter().flat_map(|layer| layer.split(' '));
    let mut folders: Vec<&str> = names.filter_map(|name| name.split('/').next()).collect();
    folders.dedup();
    let mut seen = BTreeSet::new();
    folders.retain(|folder| !seen.insert(*folder));
    folders.into_iter().collect()
}

/// Reports the floors that permit a cycle between folders.
fn permitted_cycles() -> impl Iterator<Item = String> {
    LAYERS.iter().flat_map(|(krate, layers)| {
        interrupted_folders(layers).into_iter().map(move |folder| {
            format!("{krate}/{folder} has another folder between its floors, which permits a cycle")
        })
    })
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
    let violations = new.chain(obsolete).chain(without_layer(files));
    Ok(violations.chain(permitted_cycles()).collect())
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
        let text = "use crate::{\n    flags::{api, commands},\n    shared::{flags, groups},\n};";
        let path = "crates/apps/tools/src/shared/flags.rs";
        assert_eq!(dependencies(path, text), [format!("{path} shared/groups")]);
    }

    #[test]
    fn no_folder_stands_between_the_parts_of_another() {
        assert!(interrupted_folders(&["a", "b c/x", "c/y c/*", "d"]).is_empty());
        let layers = [
            "monitoring/metrics",
            "events",
            "monitoring/counters stripes",
        ];
        assert_eq!(interrupted_folders(&layers), ["monitoring"].into());
    }

    #[test]
    fn a_command_is_used_by_no_other_command_and_by_no_shared_module() {
        let text = "use crate::commands::{acls::flags, topics};\nuse crate::shared::hints;";
        let path = "crates/apps/tools/src/commands/acls/mod.rs";
        assert_eq!(
            dependencies(path, text),
            [format!("{path} commands/topics")]
        );
        let path = "crates/apps/tools/src/shared/listeners.rs";
        let expected = ["acls", "topics"].map(|name| format!("{path} commands/{name}"));
        assert_eq!(dependencies(path, text), expected);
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
        let text = "let x = crate::maintenance::housekeeping::HousekeepingTask::Flush;";
        assert_eq!(
            dependencies("crates/server/broker/src/metadata/quorum.rs", text),
            ["crates/server/broker/src/metadata/quorum.rs maintenance"]
        );
        assert!(dependencies("crates/server/broker/src/maintenance/cleaner.rs", text).is_empty());
    }
}
