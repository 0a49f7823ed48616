//! Python environments that pip creates once in the target directory.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{java, retriable};

/// Returns a Python with the given requirements. `module` is used to detect whether they are installed.
pub fn with_requirements(name: &str, requirements: &Path, module: &str) -> Result<PathBuf, String> {
    let venv = java::target_dir().join(name);
    let _lock = java::lock(name)?;
    let python = venv.join("bin/python3");
    let probe = Command::new(&python)
        .args(["-c", &format!("import {module}")])
        .output();
    if probe.is_ok_and(|output| output.status.success()) {
        return Ok(python);
    }
    run(Command::new("python3").args(["-m", "venv"]).arg(&venv))?;
    let install = ["-m", "pip", "install", "--quiet", "--requirement"];
    run(Command::new(&python).args(install).arg(requirements)).map_err(retriable::setup)?;
    Ok(python)
}

/// Runs a command that has to succeed.
pub fn run(command: &mut Command) -> Result<(), String> {
    let status = command.status().map_err(|e| format!("{command:?}: {e}"))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("{command:?}: {status}"))
    }
}
