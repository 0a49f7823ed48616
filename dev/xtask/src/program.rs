//! Runs other programs in the project's folder.

use std::process::Command;

use milena_xtask::files;
use milena_xtask::release::cargo;

/// Builds one of the project's programs and runs it, so that the other tasks need not be built with it.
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

pub fn git(arguments: &[&str]) -> Result<Vec<String>, String> {
    let mut git = Command::new("git");
    output_lines(git.args(["-c", "core.quotePath=false"]).args(arguments))
}

/// Returns the nonempty lines of a command that has to succeed.
pub fn output_lines(command: &mut Command) -> Result<Vec<String>, String> {
    let output = command.current_dir(files::root()).output();
    let output = output.map_err(|error| format!("{}: {error}", command.get_program().display()))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let lines = text.lines().filter(|line| !line.is_empty());
    Ok(lines.map(str::to_owned).collect())
}
