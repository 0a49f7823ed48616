//! Java programs of `dev/interop/java`, compiled at run time against Apache Kafka's jars.

use std::fs::File;
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};

pub use milena_xtask::release::target_dir;

use super::class_archive;
use super::server::with_options;
use crate::parts::retriable;

/// The Kafka release that Milena is compatible with.
pub const KAFKA: &str = first_line(include_str!("../../../kafka-release"));
/// The classes whose compiler warnings are errors. Add each new one.
const LINTED: &[&str] = &["MetadataBarrier", "ReleaseFacts"];

const fn first_line(text: &str) -> &str {
    let mut end = 0;
    while end < text.len() && text.as_bytes()[end] != b'\n' {
        end += 1;
    }
    text.split_at(end).0.trim_ascii_end()
}

/// The project's root directory.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Fails if a program that every part needs is missing.
pub fn check_prerequisites() -> Result<(), String> {
    let runs = |program: &str, flag: &str| {
        let mut command = Command::new(program);
        command.arg(flag).stdin(Stdio::null());
        let command = command.stdout(Stdio::null()).stderr(Stdio::null());
        command.status().is_ok_and(|status| status.success())
    };
    let programs = [("javac", "-version", "a JDK 25"), ("mvn", "-v", "Maven")];
    let missing = programs.iter().filter(|(name, flag, _)| !runs(name, flag));
    let missing: Vec<&str> = missing.map(|(_, _, description)| *description).collect();
    if missing.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "interop needs {} on the path",
            missing.join(" and ")
        ))
    }
}

/// Returns the class path of a Kafka release, and downloads the jars if they are not cached.
pub fn classpath(version: &str) -> Result<String, String> {
    let script = root().join("dev/interop/apache-kafka");
    let output = Command::new(&script)
        .args([version, "classpath"])
        .stderr(Stdio::inherit())
        .output()
        .map_err(|e| format!("{}: {e}", script.display()))?;
    if !output.status.success() {
        return Err(retriable::setup(format!(
            "no jars of Apache Kafka {version}: see above"
        )));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_string())
}

/// Runs the script `dev/interop/apache-kafka` and returns its output.
pub fn script(arguments: &[&str]) -> Result<String, String> {
    let script = root().join("dev/interop/apache-kafka");
    let output = Command::new(&script)
        .args(arguments)
        .stderr(Stdio::inherit())
        .output()
        .map_err(|e| format!("{}: {e}", script.display()))?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        Ok(stdout)
    } else {
        Err(format!("apache-kafka {}: {stdout}", arguments.join(" ")))
    }
}

/// Returns a command that runs the named Kafka tool in a separate JVM.
pub fn tool(name: &str, version: &str) -> Result<Command, String> {
    let main = script(&[version, "main", name])?;
    let jars = classpath(version)?;
    // These print JSON fields in the order in which reflection lists the getters, and the class archive changes that.
    if name.starts_with("kafka-verifiable-") {
        return Ok(jvm_with(&[], &jars, main.trim()));
    }
    Ok(jvm(&jars, main.trim()))
}

/// Returns a command that runs a main class.
pub fn jvm(jars: &str, main: &str) -> Command {
    jvm_with(&class_archive::jvm_options(jars), jars, main)
}

fn jvm_with(options: &[String], jars: &str, main: &str) -> Command {
    let logging = root().join("dev/interop/java/log4j2.properties");
    let mut command = Command::new("java");
    command
        .args(["-Xmx1g", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"])
        .arg(format!("-Dlog4j2.configurationFile={}", logging.display()))
        .args(options)
        .args(["-cp", jars, main]);
    command
}

/// Compiles `dev/interop/java/NAME.java` and starts its main class with a pipe to its standard input.
pub fn start(name: &str, version: &str, arguments: &[&str]) -> Result<Child, String> {
    spawn(name, version, arguments, Stdio::inherit(), "")
}

/// Starts a class that compares its input with Kafka's results, sends the input, and waits for the verdict. `error`
/// is the error for a difference, whose details the class prints.
pub fn compare(
    name: &str,
    arguments: &[&str],
    send: impl FnOnce(BufWriter<ChildStdin>) -> io::Result<()>,
    error: &str,
) -> Result<(), String> {
    let mut child = start(name, KAFKA, arguments)?;
    let pipe = child.stdin.take().ok_or("no pipe to java")?;
    let sent = send(BufWriter::new(pipe)).map_err(|e| format!("to java: {e}"));
    let status = child.wait().map_err(|e| e.to_string())?;
    if status.success() {
        sent
    } else {
        Err(format!("{error}: see above"))
    }
}

/// Like [`start`], with a pipe from its standard output too.
pub fn start_piped(name: &str, version: &str, arguments: &[&str]) -> Result<Child, String> {
    start_piped_with(name, version, arguments, "")
}

/// Like [`start_piped`], with JVM options such as `-Dname=value`.
pub fn start_piped_with(
    name: &str,
    version: &str,
    arguments: &[&str],
    options: &str,
) -> Result<Child, String> {
    spawn(name, version, arguments, Stdio::piped(), options)
}

/// Compiles `dev/interop/java/NAME.java`, and returns the command that runs it.
pub fn command(name: &str, version: &str) -> Result<Command, String> {
    let jars = classpath(version)?;
    let classes = compile(name, version, &jars)?;
    Ok(jvm(&format!("{jars}:{}", classes.display()), name))
}

fn spawn(
    name: &str,
    version: &str,
    arguments: &[&str],
    stdout: Stdio,
    options: &str,
) -> Result<Child, String> {
    with_options(command(name, version)?, options)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(stdout)
        .spawn()
        .map_err(|e| format!("java: {e}"))
}

/// Compiles a class unless it is newer than every source file, and returns the directory of its class files.
pub fn compile(name: &str, version: &str, jars: &str) -> Result<PathBuf, String> {
    let sources = root().join("dev/interop/java");
    // A class in a package is compiled from that package's directory.
    let file = name.replace('.', "/");
    let source = sources.join(format!("{file}.java"));
    let classes = target_dir()
        .join("interop/classes")
        .join(version)
        .join(name);
    let _lock = lock(&format!("javac-{version}-{name}"))?;
    let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
    let entries = (source.parent().unwrap_or(&sources))
        .read_dir()
        .map_err(|e| format!("{}: {e}", sources.display()))?;
    let newest = entries
        .flatten()
        .filter_map(|entry| modified(&entry.path()))
        .max();
    if modified(&classes.join(format!("{file}.class"))) > newest {
        return Ok(classes);
    }
    let lints = if LINTED.contains(&name) {
        ["-Xlint:all,-path,-classfile", "-Werror"]
    } else {
        ["-Xlint:none", "-nowarn"]
    };
    let compiled = Command::new("javac")
        .args(lints)
        .args([
            "-J-XX:TieredStopAtLevel=1",
            "-proc:none",
            "-cp",
            jars,
            "-sourcepath",
        ])
        .arg(&sources)
        .arg("-d")
        .args([&classes, &source])
        .status()
        .map_err(|e| format!("javac: {e}; a JDK 25 is required"))?;
    if compiled.success() {
        Ok(classes)
    } else {
        Err(format!("{} does not compile", source.display()))
    }
}

/// Takes a lock that excludes the parts that run in other processes. Dropping the file releases it.
pub fn lock(name: &str) -> Result<File, String> {
    let dir = target_dir().join("interop/locks");
    let file = std::fs::create_dir_all(&dir).and_then(|()| File::create(dir.join(name)));
    let locked = file.and_then(|file| file.lock().map(|()| file));
    locked.map_err(|e| format!("cannot lock {name}: {e}"))
}
