//! What a part needs from the machine. Without it, the part is listed as NOT RUN, and the command fails.

use std::fmt::Display;
use std::path::PathBuf;
use std::process::Command;

use super::{java, python};

/// The exit status of a part that did not run, as in Automake's test protocol.
pub const STATUS: u8 = 77;
const MARK: &str = "[not run]";

/// The error of a part that this machine cannot run, as a whole or in part.
pub fn not_run(reason: impl Display) -> String {
    format!("{MARK} {reason}")
}

pub fn is_marked(error: &str) -> bool {
    error.lines().next().is_some_and(|line| line.contains(MARK))
}

pub fn root() -> Result<(), String> {
    let id = Command::new("id").arg("-u").output();
    if id.map_err(|error| format!("id: {error}"))?.stdout != b"0\n" {
        return Err(not_run("it needs root, to create namespaces and mounts"));
    }
    Ok(())
}

pub fn programs(names: &[&str]) -> Result<(), String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    for name in names {
        if !std::env::split_paths(&path).any(|dir| dir.join(name).exists()) {
            return Err(not_run(format!("{name} is not on the PATH")));
        }
    }
    Ok(())
}

/// Returns the directory of these programs, whose packages are installed from conda-forge once.
pub fn from_conda(name: &str, packages: &[&str], provided: &[&str]) -> Result<PathBuf, String> {
    let _lock = java::lock(name)?;
    let prefix = java::target_dir().join(name);
    let bin = prefix.join("bin");
    if !provided.iter().all(|program| bin.join(program).exists()) {
        programs(&["micromamba"])?;
        let mut install = Command::new("micromamba");
        install.args(["create", "--yes", "--quiet", "--override-channels"]);
        install.args(["--channel", "conda-forge", "--prefix"]);
        python::run(install.arg(&prefix).args(packages))?;
    }
    Ok(bin)
}
