//! A class data sharing archive, which halves the CPU time that a JVM with Apache Kafka's jars needs to start.
//!
//! The archive is cached beside the jars. A JVM uses it only if its class path begins with the same jars, and
//! otherwise loads the classes as usual.

use std::path::{Path, PathBuf};
use std::process::Command;

use milena_xtask::release::run_checked;

use super::java;

/// Creates the archive for the release that most parts use, unless it exists.
pub fn prepare() -> Result<(), String> {
    let jars = java::classpath(java::KAFKA)?;
    let archive = path(&jars).ok_or_else(|| format!("unexpected class path: {jars}"))?;
    if archive.exists() {
        return Ok(());
    }

    let mut script = Command::new("python3");
    script.arg(java::root().join("dev/interop/class_archive.py"));
    run_checked(script.arg(java::KAFKA).arg(archive))
}

/// Returns no options if the jars at the beginning of the class path have no archive.
pub fn jvm_options(classpath: &str) -> Vec<String> {
    let Some(archive) = path(classpath).filter(|archive| archive.exists()) else {
        return Vec::new();
    };
    vec![
        format!("-XX:SharedArchiveFile={}", archive.display()),
        // A warning about an outdated archive would become part of the output that the parts compare.
        "-Xlog:cds*=off".to_owned(),
    ]
}

fn path(classpath: &str) -> Option<PathBuf> {
    let release_dir = classpath.split(':').next()?.strip_suffix("/libs/*")?;
    Some(Path::new(release_dir).join("classes.jsa"))
}
