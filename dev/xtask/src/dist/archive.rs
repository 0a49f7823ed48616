//! The archive for one platform: the binary, the tools, completions, a sample configuration and the licenses. It
//! works wherever it is unpacked.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Scratch;
use crate::release::{run_checked, version};
use crate::{files, licenses};

/// Where the scripts in `bin/` look for the binary in the source tree, and where it is in an archive.
pub const BINARY: (&str, &str) = ("$here/../target/release/milena", "$here/milena");
const DEFAULTS: &str = "crates/milena/src/default.properties";
const DATA: &str = "\n# The data directory, relative to the working directory. Format it before the first start:\n\
    # kafka-storage.sh format --standalone -t $(kafka-storage.sh random-uuid) -c config/server.properties\n\
    log.dirs=./data\n";
const SHELLS: [&str; 3] = ["bash", "zsh", "fish"];

/// Writes `milena-VERSION-OS-ARCH.tar.gz` to `dir`. `tools` is a binary that runs on this machine.
pub fn make(platform: &str, binary: &Path, tools: &Path, dir: &Path) -> Result<PathBuf, String> {
    let name = format!("milena-{}-{}", version()?, platform.replace('/', "-"));
    let scratch = Scratch::new()?;
    let root = scratch.0.join(&name);
    fill(&root, binary, tools).map_err(|error| format!("{name}: {error}"))?;
    licenses::write(&root)?;
    run_checked(
        Command::new("chmod")
            .args(["-R", "+x"])
            .arg(root.join("bin")),
    )?;
    let archive = dir.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args([
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--mode=u=rwX,go=rX",
    ]);
    run_checked(
        tar.arg("-czf")
            .arg(&archive)
            .arg("-C")
            .arg(&scratch.0)
            .arg(name),
    )?;
    Ok(archive)
}

fn fill(root: &Path, binary: &Path, tools: &Path) -> io::Result<()> {
    let project = files::root();
    for dir in ["bin", "completions", "config"] {
        fs::create_dir_all(root.join(dir))?;
    }
    fs::copy(binary, root.join("bin/milena"))?;
    for script in fs::read_dir(project.join("bin"))? {
        let script = script?;
        let path = root.join("bin").join(script.file_name());
        fs::write(
            &path,
            fs::read_to_string(script.path())?.replace(BINARY.0, BINARY.1),
        )?;
        symlink(script.file_name(), path.with_extension(""))?;
    }
    for shell in SHELLS {
        let printed = Command::new(tools).args(["completion", shell]).output()?;
        if !printed.status.success() {
            return Err(io::Error::other(format!(
                "milena completion {shell}: {}",
                printed.status
            )));
        }
        fs::write(
            root.join(format!("completions/milena.{shell}")),
            printed.stdout,
        )?;
    }
    let defaults = fs::read_to_string(project.join(DEFAULTS))?;
    fs::write(root.join("config/server.properties"), defaults + DATA)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_tool_refers_to_the_source_tree() {
        let scratch = Scratch::new().unwrap();
        fill(
            &scratch.0,
            &files::root().join("LICENSE"),
            Path::new("echo"),
        )
        .unwrap();
        assert!(scratch.0.join("bin/kafka-topics").is_symlink());
        for tool in fs::read_dir(scratch.0.join("bin")).unwrap() {
            let path = tool.unwrap().path();
            assert!(
                !fs::read_to_string(&path)
                    .unwrap()
                    .contains("target/release"),
                "{path:?}"
            );
        }
    }
}
