//! A key that the code reads by its name is in the table, and has the type that it is read as.

use std::path::Path;

use milena_config::{Scope, Type, keys};

/// The crates that read keys.
const READERS: [&str; 4] = [
    "server/broker",
    "foundation/config",
    "cluster/controller",
    "server/node",
];
const SCOPES: [Scope; 3] = [Scope::Broker, Scope::Topic, Scope::Group];

/// How a key is read, and the types that have such a value; none where any has.
const READS: [(&str, &[Type]); 11] = [
    ("boolean", &[Type::Boolean]),
    ("int", &[Type::Int, Type::Short]),
    ("long", &[Type::Int, Type::Short, Type::Long]),
    ("long_option", &[Type::Int, Type::Short, Type::Long]),
    ("millis", &[Type::Int, Type::Short, Type::Long]),
    ("double", &[Type::Double]),
    ("text", &[Type::String, Type::Class]),
    ("list", &[Type::List]),
    ("value", &[]),
    ("has_default", &[]),
    ("is_set", &[]),
];

#[test]
fn every_name_in_the_code_is_a_key_of_its_type() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let (mut read, mut invalid) = (0, Vec::new());
    for reader in READERS {
        each_source(&crates.join(reader).join("src"), &mut |text| {
            for (accessor, types) in READS {
                for key in names(text, accessor) {
                    read += 1;
                    if !is_key(key, types) {
                        invalid.push(format!("{reader}: {accessor}({key})"));
                    }
                }
            }
        });
    }
    assert!(invalid.is_empty(), "{invalid:#?}");
    assert!(read > 150, "only {read} are found");
}

fn each_source(dir: &Path, visit: &mut impl FnMut(&str)) {
    for entry in dir.read_dir().unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            each_source(&path, visit)
        } else {
            visit(&std::fs::read_to_string(&path).unwrap())
        }
    }
}

/// The names that are read so, where they stand in the call.
fn names<'a>(text: &'a str, accessor: &str) -> impl Iterator<Item = &'a str> {
    let calls = text
        .split(&format!(".{accessor}("))
        .skip(1)
        .collect::<Vec<_>>();
    let name = |call: &'a str| Some(call.trim_start().strip_prefix('"')?.split_once('"')?.0);
    calls.into_iter().filter_map(name)
}

fn is_key(name: &str, types: &[Type]) -> bool {
    let rows = SCOPES.iter().filter_map(|scope| keys(*scope).get(name));
    let mut kinds = rows.map(|key| key.kind);
    kinds.any(|kind| types.is_empty() || types.contains(&kind))
}
