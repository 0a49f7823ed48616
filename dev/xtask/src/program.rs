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

/// Runs git, and returns the nonempty lines of its output.
pub fn git(arguments: &[&str]) -> Result<Vec<String>, String> {
    output_lines(git_command().args(arguments))
}

/// For callers that need more than arguments, such as an environment variable.
pub fn git_command() -> Command {
    let mut git = Command::new("git");
    git.args(["-c", "core.quotePath=false"]);
    git
}

/// Like [`output_of`], but returns the nonempty lines.
pub fn output_lines(command: &mut Command) -> Result<Vec<String>, String> {
    let text = output_of(command)?;
    let lines = text.lines().filter(|line| !line.is_empty());
    Ok(lines.map(str::to_owned).collect())
}

/// Returns the output of a command that has to succeed, without the last line break. The command runs in the project's
/// folder, unless it has a working directory of its own.
pub fn output_of(command: &mut Command) -> Result<String, String> {
    if command.get_current_dir().is_none() {
        command.current_dir(files::root());
    }
    let program = command.get_program().display().to_string();
    let output = command
        .output()
        .map_err(|error| format!("{program}: {error}"))?;

    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout)
            .trim_end_matches('\n')
            .to_owned())
    } else if output.stderr.is_empty() {
        Err(format!("{program}: {}", output.status))
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}
