//! Builds one of the project's programs and runs it, so that the other tasks need not be built with it.

use milena_xtask::files;
use milena_xtask::release::cargo;

/// `options` are passed to cargo and `arguments` to the program.
pub fn run(package: &str, options: &[&str], arguments: &[String]) -> Result<(), String> {
    let status = cargo()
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
