//! `cargo xtask licenses DIR`: writes the license files that must accompany the binary. The notices are generated from
//! the sources of the crates in `Cargo.lock`, so they cannot become stale.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::files;
use crate::release::cargo;

/// The names of the files that [`write()`] creates.
pub const FILES: [&str; 4] = ["LICENSE", "NOTICE", THIRD_PARTY, STANDARD_LIBRARY];
const THIRD_PARTY: &str = "THIRD-PARTY-NOTICES.txt";
const STANDARD_LIBRARY: &str = "THIRD-PARTY-NOTICES-RUST.html";

/// One list serves all platforms of a release.
const TARGETS: [&str; 3] = [
    "x86_64-unknown-linux-gnu",
    "aarch64-unknown-linux-gnu",
    "aarch64-apple-darwin",
];
const META_SCHEMAS: &str = "crates/apps/schemas/meta-schemas";
/// How the name of a file with legal terms begins, in lower case.
const PREFIXES: [&str; 6] = [
    "license",
    "licence",
    "unlicense",
    "copying",
    "copyright",
    "notice",
];
/// Directories of a crate, or of a C library in it, that are not compiled into the binary.
const NOT_COMPILED: [&str; 5] = ["benches", "contrib", "examples", "programs", "tests"];
/// Zstandard is offered under the BSD license or the GPL. Milena uses it under the former.
const UNUSED_ALTERNATIVE: &str = "zstd/COPYING";

const INTRODUCTION: &str = "Third-party software in Milena

The binary contains the components below, including the C libraries that some of these crates bundle. None of them is
modified. Each address leads to the component's source code, which is available under the license that is named. This
applies in particular to the crates under the Mozilla Public License. `cargo vendor --locked` in Milena's source tree
downloads the exact versions.

The notices of the crates and the C code in Rust's standard library are in THIRD-PARTY-NOTICES-RUST.html.
";

/// Third-party work in the binary.
struct Component {
    name: String,
    /// An SPDX expression.
    license: String,
    source: String,
    /// The contents of its license files, by relative path.
    texts: BTreeMap<String, String>,
}

pub fn run(arguments: &[String]) -> Result<(), String> {
    match arguments {
        [dir] if !dir.starts_with('-') => write(Path::new(dir)),
        _ => Err("DIR".into()),
    }
}

/// Writes [`FILES`] to `dir`, which is created if necessary.
pub fn write(dir: &Path) -> Result<(), String> {
    let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]))?;
    let rust_docs = Path::new(sysroot.trim()).join("share/doc/rust");
    let mut components = crates()?;
    components.extend([meta_schemas()?, standard_library(&rust_docs)?]);
    write_own(dir)?;
    write_file(&dir.join(THIRD_PARTY), &render(&components)?)?;
    let notices = read_file(&rust_docs.join("COPYRIGHT-library.html"))?;
    write_file(&dir.join(STANDARD_LIBRARY), &notices)
}

/// Writes only `LICENSE` and `NOTICE`, for an artifact without the binary.
pub fn write_own(dir: &Path) -> Result<(), String> {
    fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    ["LICENSE", "NOTICE"]
        .into_iter()
        .try_for_each(|name| write_file(&dir.join(name), &files::read(name)?))
}

/// The third-party crates that are linked into the binary on any platform.
fn crates() -> Result<Vec<Component>, String> {
    let mut tree = cargo();
    tree.args(["tree", "--locked", "--package=milena", "--prefix=none"]);
    tree.args(["--edges=normal,no-proc-macro", "--format={p}|{l}|{r}|"]);
    let tree = output(tree.args(TARGETS.map(|target| format!("--target={target}"))))?;
    let metadata = output(cargo().args(["metadata", "--locked", "--format-version=1"]))?;
    let dirs = package_dirs(&metadata);
    let component = |[name, license, source]: [&str; 3]| {
        let dir = dirs
            .iter()
            .find(|dir| dir.ends_with(name.replace(" v", "-")));
        let dir = dir.ok_or_else(|| format!("{name}: cargo metadata does not list its source"))?;
        Component::read([name, license, source], dir)
    };
    parse_tree(&tree).into_iter().map(component).collect()
}

/// Returns the name with the version, the license and the repository of each crate outside the workspace.
fn parse_tree(tree: &str) -> BTreeSet<[&str; 3]> {
    let rows = tree.lines().filter_map(|line| {
        let mut fields = line.split('|');
        Some([fields.next()?, fields.next()?, fields.next()?])
    });
    let is_own = |name: &str| name.starts_with("milena ") || name.starts_with("milena-");
    rows.filter(|[name, ..]| !is_own(name)).collect()
}

/// Reads one field of `cargo metadata`. A JSON parser would make every task wait for its build.
fn package_dirs(metadata: &str) -> Vec<PathBuf> {
    let values = metadata.split("\"manifest_path\":\"").skip(1);
    let dirs = values.filter_map(|rest| Path::new(rest.split('"').next()?).parent());
    dirs.map(Path::to_owned).collect()
}

fn meta_schemas() -> Result<Component, String> {
    let description = [
        "JSON Schema meta-schemas",
        "BSD-3-Clause AND MIT",
        "https://github.com/json-schema-org/json-schema-spec",
    ];
    Component::read(description, &files::root().join(META_SCHEMAS))
}

fn standard_library(rust_docs: &Path) -> Result<Component, String> {
    let text = |name: &str| {
        Ok((
            name.into(),
            read_file(&rust_docs.join("licenses").join(name))?,
        ))
    };
    let texts = ["Apache-2.0.txt", "Unicode-3.0.txt"].into_iter().map(text);
    Ok(Component {
        name: "Rust standard library".into(),
        license: "(MIT OR Apache-2.0) AND Unicode-3.0".into(),
        source: "https://github.com/rust-lang/rust".into(),
        texts: texts.collect::<Result<_, String>>()?,
    })
}

impl Component {
    fn read([name, license, source]: [&str; 3], dir: &Path) -> Result<Component, String> {
        let mut texts = BTreeMap::new();
        collect_texts(dir, "", &mut texts)
            .map_err(|error| format!("{}: {error}", dir.display()))?;
        Ok(Component {
            name: name.into(),
            license: license.into(),
            source: source.into(),
            texts,
        })
    }

    /// Whether the Apache License alone is sufficient. Unlike the others, its text names no copyright holder.
    fn offers_apache_license(&self) -> bool {
        let mut choices = self.license.split(" OR ").flat_map(|part| part.split('/'));
        !self.license.contains(" AND ") && choices.any(|choice| choice == "Apache-2.0")
    }
}

/// Searches subdirectories too, because bundled C libraries have their own licenses.
fn collect_texts(dir: &Path, prefix: &str, texts: &mut BTreeMap<String, String>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{prefix}{name}");
        if entry.file_type()?.is_dir() {
            if !NOT_COMPILED.contains(&name.as_str()) {
                collect_texts(&entry.path(), &format!("{path}/"), texts)?;
            }
        } else if is_license_file(&name) && path != UNUSED_ALTERNATIVE {
            let bytes = fs::read(entry.path())?;
            texts.insert(path, String::from_utf8_lossy(&bytes).replace('\r', ""));
        }
    }
    Ok(())
}

fn is_license_file(name: &str) -> bool {
    let name = name.to_lowercase();
    !name.ends_with(".rs") && PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Lists the components, and then each distinct text once, below the files that contain it.
fn render(components: &[Component]) -> Result<String, String> {
    let mut notices = String::from(INTRODUCTION);
    let mut files_by_text: BTreeMap<&str, String> = BTreeMap::new();
    for component in components {
        let (name, license) = (&component.name, &component.license);
        notices += &format!("\n{name}\n  License: {license}\n");
        if !component.source.is_empty() {
            notices += &format!("  Source: {}\n", component.source);
        }
        if component.texts.is_empty() {
            if !component.offers_apache_license() {
                return Err(format!("{name} has no file with its license ({license})"));
            }
            notices +=
                "  It has no license file, and is used under the Apache License 2.0 in LICENSE.\n";
        }
        for (path, text) in &component.texts {
            *files_by_text.entry(text.trim_end()).or_default() += &format!("{name}: {path}\n");
        }
    }
    let mut sections: Vec<(String, &str)> = files_by_text
        .into_iter()
        .map(|(text, files)| (files, text))
        .collect();
    sections.sort();
    let rule = "=".repeat(80);
    for (files, text) in sections {
        notices += &format!("\n{rule}\n{files}{rule}\n\n{text}\n");
    }
    Ok(notices)
}

fn output(command: &mut Command) -> Result<String, String> {
    let run = command.current_dir(files::root()).output();
    let output = run.map_err(|error| format!("{command:?}: {error}"))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{command:?}: {}", errors.trim_end()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn read_file(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

fn write_file(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(name: &str, license: &str, text: Option<&str>) -> Component {
        Component {
            name: name.into(),
            license: license.into(),
            source: String::new(),
            texts: text
                .map(|text| ("LICENSE".into(), text.into()))
                .into_iter()
                .collect(),
        }
    }

    #[test]
    fn each_third_party_crate_is_listed_once() {
        let tree = "milena v0.2.0 (/a)|Apache-2.0||\nsnap v1.1.2|BSD-3-Clause|url|\n\n\
            milena-log v0.2.0 (/a/b)|Apache-2.0||\nsnap v1.1.2|BSD-3-Clause|url| (*)\n";
        let expected = [["snap v1.1.2", "BSD-3-Clause", "url"]];
        assert_eq!(parse_tree(tree), expected.into());
    }

    #[test]
    fn a_shared_text_is_printed_once_with_all_its_files() {
        let components = ["a", "b"].map(|name| component(name, "MIT", Some("The terms.")));
        let notices = render(&components).unwrap();
        assert!(notices.contains("a: LICENSE\nb: LICENSE\n"), "{notices}");
        assert_eq!(notices.matches("The terms.").count(), 1);
    }

    #[test]
    fn a_missing_text_is_an_error_unless_the_apache_license_is_sufficient() {
        let is_accepted = |license| render(&[component("a", license, None)]).is_ok();
        assert!(is_accepted("MIT OR Apache-2.0") && is_accepted("MIT/Apache-2.0"));
        assert!(!is_accepted("MIT") && !is_accepted("ISC AND MIT OR Apache-2.0"));
    }

    #[test]
    fn the_meta_schemas_have_both_licenses() {
        let paths: Vec<String> = meta_schemas().unwrap().texts.into_keys().collect();
        assert_eq!(paths, ["COPYING", "LICENSE"]);
    }
}
