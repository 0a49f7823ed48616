//! Generates a typed constant for each row of the tables in `keys/`.

use std::path::PathBuf;
use std::{env, fs};

fn main() {
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    for (table, key_type) in [
        ("broker", "BrokerKey"),
        ("topic", "TopicKey"),
        ("group", "GroupKey"),
    ] {
        let path = format!("keys/{table}.tsv");
        println!("cargo:rerun-if-changed={path}");
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        let rows = text.lines().skip(1).enumerate();
        let code: String = rows
            .map(|(index, row)| constant(key_type, index, row))
            .collect();
        fs::write(out.join(format!("{table}.rs")), code).expect("OUT_DIR is writable");
    }
}

fn constant(key_type: &str, index: usize, row: &str) -> String {
    let columns: Vec<&str> = row.split('\t').collect();
    let [name, kind, default, ..] = columns[..] else {
        panic!("config table: too few columns: {row}");
    };
    let value_type = match kind {
        "BOOLEAN" => "bool",
        "SHORT" => "i16",
        "INT" => "i32",
        "LONG" => "i64",
        "DOUBLE" => "f64",
        "STRING" | "CLASS" => "String",
        "LIST" => "Vec<String>",
        "PASSWORD" => "crate::Secret",
        _ => panic!("config table: type: {row}"),
    };
    // A value that is set is never null, and a node does not start without its required keys.
    let value_type = match default {
        "(null)" => format!("Option<{value_type}>"),
        _ => value_type.to_owned(),
    };
    let identifier = name.to_uppercase().replace('.', "_");
    format!(
        "/// `{name}`\n\
         pub const {identifier}: crate::{key_type}<{value_type}> = crate::TypedKey::new({name:?}, {index});\n"
    )
}
