//! Checks what a task needs before it compiles anything, which can take minutes.

use std::path::Path;
use std::process::Command;

/// A program and where it comes from. The latter is empty for a program that cargo installs.
type Program = (&'static str, &'static str);

const GIT: Program = ("git", "Debian's package git");
const JAVAC: Program = ("javac", "a JDK 25");
const MAVEN: Program = ("mvn", "Maven 3.10");
const PYTHON: Program = ("python3", "Python 3.15");

/// Tasks that are not listed need only Rust, or check the prerequisites that their arguments select.
const TASKS: &[(&str, &[Program])] = &[
    ("book", &[("mdbook", "")]),
    ("check", &[GIT]),
    ("fmt", &[GIT]),
    ("fuzz", &[("cargo-fuzz", ""), ("c++", "GCC 16")]),
    (
        "image",
        &[PYTHON, ("mmdebstrap", "Debian's package mmdebstrap")],
    ),
    ("interop", &[JAVAC, MAVEN, PYTHON]),
    ("kafka-diff", &[GIT, JAVAC, MAVEN]),
    (
        "lint",
        &[JAVAC, MAVEN, PYTHON, ("npm", "Node 26"), ("go", "Go 1.27")],
    ),
    (
        "mutants",
        &[GIT, ("cargo-mutants", ""), ("cargo-nextest", "")],
    ),
    ("package", &[("dpkg-deb", "Debian's package dpkg")]),
    ("replace", &[JAVAC, MAVEN, PYTHON]),
    ("wheel", &[PYTHON]),
];

/// Fails with one message that names everything that is missing.
pub fn check(task: &str) -> Result<(), String> {
    let mut missing = missing_programs(task, is_installed);
    if task == "image" && !is_root() {
        missing.push("root, to give the image's files their owners".into());
    }
    match (missing.join("; "), task) {
        (missing, _) if missing.is_empty() => Ok(()),
        (missing, "image") => Err(format!(
            "it needs {missing}. With Docker, run `docker build -t milena -f docker/Dockerfile .` instead"
        )),
        (missing, _) => Err(format!("it needs {missing}")),
    }
}

fn missing_programs(task: &str, is_installed: fn(&str) -> bool) -> Vec<String> {
    let programs = TASKS.iter().filter(|(name, _)| *name == task);
    let programs = programs.flat_map(|(_, programs)| *programs);
    let missing = programs.filter(|(program, _)| !is_installed(program));
    let describe = |(program, origin): &Program| match *origin {
        "" => format!("{program} (cargo install {program})"),
        _ => format!("{program} ({origin})"),
    };
    missing.map(describe).collect()
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| Path::is_file(&dir.join(program)))
}

fn is_root() -> bool {
    let id = Command::new("id").arg("-u").output();
    id.is_ok_and(|id| id.stdout == b"0\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_program_is_named_with_its_package() {
        let missing = missing_programs("image", |program| program != "mmdebstrap");
        assert_eq!(missing, ["mmdebstrap (Debian's package mmdebstrap)"]);
        for (name, _) in TASKS {
            assert!(crate::TASKS.iter().any(|(task, ..)| task == name), "{name}");
        }
    }
}
