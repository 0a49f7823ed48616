//! Go programs, which are built into the target directory.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{java, python};

/// Builds the package in `dir`, and returns the path of the program.
pub fn build(dir: &Path, name: &str) -> Result<PathBuf, String> {
    let program = std::path::absolute(java::target_dir().join(name));
    let program = program.map_err(|e| e.to_string())?;
    let mut go = Command::new("go");
    go.current_dir(dir).args(["build", "-o"]);
    python::run(go.arg(&program).arg("."))?;
    Ok(program)
}
