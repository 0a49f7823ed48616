//! Builds one of the project's programs and runs it, so that the other tasks need not be built with it.

use std::process::Command;

use milena_xtask::files;

/// `options` are cargo's, `arguments` the program's.
pub fn run(package: &str, options: &[&str], arguments: &[String]) -> Result<(), String> {
    let status = Command::new("cargo")
        .args(["run", "--quiet", "--package", package])
        .args(options)
        .arg("--")
        .args(arguments)
        .current_dir(files::root())
        .status();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{package}: {status}")),
        Err(error) => Err(format!("cargo run: {error}")),
    }
}
