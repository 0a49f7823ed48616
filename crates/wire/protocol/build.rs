//! Compiles the message schemas to Rust with the crate `protocol-gen`.

use std::path::{Path, PathBuf};

fn main() {
    println!("cargo:rerun-if-changed=messages");
    let messages =
        milena_protocol_gen::read_dir(Path::new("messages")).unwrap_or_else(|e| panic!("{e}"));
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets it"));
    std::fs::write(
        out.join("messages.rs"),
        milena_protocol_gen::emit(&messages),
    )
    .expect("written");
}
