//! `milena install-tools`: writes scripts with the names of Kafka's tools, and lays out the image and the Debian
//! package.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::{binary, file, samples};

const USAGE: &str = "USAGE: milena install-tools DIR\n       milena install-tools --image ROOT\n       milena install-tools --package ROOT\n";
/// Identifies the scripts that a later installation may replace.
const TOOL_HEADER: &str = "#!/bin/sh\n# Written by `milena install-tools`.\n";
/// The server's scripts.
const SCRIPTS: &[(&str, &str)] = &[
    (
        "kafka-server-start.sh",
        include_str!("../../../../bin/kafka-server-start.sh"),
    ),
    (
        "kafka-server-stop.sh",
        include_str!("../../../../bin/kafka-server-stop.sh"),
    ),
];
/// Where the scripts look for this binary in the source tree.
const SOURCE_TREE_BINARY: &str = "$here/../target/release/milena";
const PROGRAM: &str = "/usr/bin/milena";

/// The directories in which the other images have the tools.
const TOOL_DIRS: &[&str] = &["opt/kafka/bin", "opt/bitnami/kafka/bin", "usr/bin"];
/// The start commands of those images.
const START_PATHS: &[&str] = &[
    "etc/kafka/docker/run",
    "opt/bitnami/scripts/kafka/run.sh",
    "run.sh",
    "usr/bin/start-kafka.sh",
];
const START: &str = "#!/bin/sh\nexec /usr/bin/milena container \"$@\"\n";
/// bitnami's entry point runs the command that follows it.
const ENTRY_POINT: &str = "#!/bin/sh\nexec \"$@\"\n";
const ZOOKEEPER: &str = "#!/bin/sh\nexec /usr/bin/milena container zookeeper \"$@\"\n";
const SETUP: &str = "#!/bin/sh\n# There is nothing to do: run.sh configures the node.\n";
/// The directory in which wurstmeister's last image has Kafka.
const VERSIONED_DIR: &str = "/opt/kafka_2.13-2.8.1";
/// The other scripts of the image.
const IMAGE_SCRIPTS: &[(&str, &str)] = &[
    ("opt/bitnami/scripts/kafka/setup.sh", SETUP),
    ("entrypoint.sh", ENTRY_POINT),
    ("opt/bitnami/scripts/kafka/entrypoint.sh", ENTRY_POINT),
    (
        "etc/confluent/docker/bash-config",
        include_str!("../scripts/bash-config"),
    ),
    (
        "etc/confluent/docker/configure",
        include_str!("../scripts/configure"),
    ),
    (
        "etc/confluent/docker/ensure",
        include_str!("../scripts/ensure"),
    ),
    (
        "etc/confluent/docker/launch",
        include_str!("../scripts/launch"),
    ),
    ("etc/confluent/docker/run", include_str!("../scripts/run")),
    ("usr/bin/docker", include_str!("../scripts/docker")),
    ("usr/bin/zookeeper-server-start", ZOOKEEPER),
    ("usr/bin/zookeeper-server-start.sh", ZOOKEEPER),
];
/// Directories that the server writes to, as any user of group 0.
const WRITABLE_DIRS: &[&str] = &[
    "bitnami",
    "bitnami/kafka",
    "etc/kafka/kraft",
    "home/appuser",
    "kafka",
    "opt/bitnami/kafka/config",
    "opt/kafka/config",
    "opt/kafka/config/kraft",
    "var/lib/kafka",
    "var/lib/kafka/data",
];
const MOUNT_POINTS: &[&str] = &[
    "docker-entrypoint-initdb.d",
    "etc/kafka/secrets",
    "mnt/shared/config",
];
const USER: u32 = 1000;

/// The package's properties file has the defaults and a data directory.
const PACKAGE_FILE: &str = "etc/kafka/server.properties";
const PACKAGE_DATA: &str = "\n# The data directory. Format it before the first start: kafka-storage.sh format.\nlog.dirs=/var/lib/kafka/data\n";

/// `defaults` is the configuration of a broker that starts without a properties file.
pub fn start(args: &[OsString], defaults: &str) -> ExitCode {
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        milena_tools::print_help(USAGE);
        return ExitCode::SUCCESS;
    }
    let result = match args {
        [.., last] if last.to_string_lossy().starts_with('-') => return usage_error(),
        [dir] => install_into(Path::new(dir)),
        [flag, root] if flag == "--image" => image(Path::new(root)),
        [flag, root] if flag == "--package" => package(Path::new(root), defaults),
        _ => return usage_error(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            milena_tools::err(format_args!("milena install-tools: {error}\n"));
            ExitCode::FAILURE
        }
    }
}

fn usage_error() -> ExitCode {
    milena_tools::err(USAGE);
    ExitCode::from(2)
}

fn install_into(dir: &Path) -> Result<(), String> {
    let program = binary::path()?;
    let count = write_tools(dir, &program)?;
    let path_text = dir.display();
    milena_tools::out(format_args!(
        "{count} tools are in {path_text}: add it to PATH\n"
    ));
    Ok(())
}

/// Installs each tool with and without `.sh`. If one of the names belongs to another program, nothing is changed. The
/// tools are not links to the binary, because runbooks call `sh kafka-topics.sh`.
fn write_tools(dir: &Path, program: &Path) -> Result<usize, String> {
    let tools = milena_tools::NAMES.iter().chain(&["kafka-run-class"]);
    let quoted_program = milena_tools::shell_word(&program.to_string_lossy());
    let tools = tools.map(|name| {
        let text = format!("{TOOL_HEADER}exec {quoted_program} {name} \"$@\"\n");
        (format!("{name}.sh"), text)
    });
    let scripts = SCRIPTS.iter().map(|(name, text)| {
        let text = text.replacen("#!/bin/sh\n", TOOL_HEADER, 1);
        let text = text.replace(SOURCE_TREE_BINARY, &quoted_program);
        ((*name).to_owned(), text)
    });
    let scripts: Vec<(String, String)> = scripts.chain(tools).collect();
    let names = scripts
        .iter()
        .flat_map(|(name, _)| [name, name.trim_end_matches(".sh")]);
    let is_foreign = |name: &&str| dir.join(name).exists() && !is_own_tool(&dir.join(name));
    let foreign = Vec::from_iter(names.filter(is_foreign));
    if !foreign.is_empty() {
        return Err(format!(
            "{} has other files with the tools' names: {}. Choose another directory, or remove them",
            dir.display(),
            foreign.join(", ")
        ));
    }
    let describe = |path: &Path, error: io::Error| format!("{}: {error}", path.display());
    fs::create_dir_all(dir).map_err(|error| describe(dir, error))?;
    for (name, text) in &scripts {
        write_script(&dir.join(name), text)?;
        let plain = dir.join(name.trim_end_matches(".sh"));
        let _ = fs::remove_file(&plain);
        symlink(name, &plain).map_err(|error| describe(&plain, error))?;
    }
    Ok(scripts.len())
}

fn is_own_tool(path: &Path) -> bool {
    fs::read_to_string(path).is_ok_and(|text| text.starts_with(TOOL_HEADER))
}

fn write_script(path: &Path, text: &str) -> Result<(), String> {
    let written = fs::create_dir_all(path.parent().unwrap_or(path))
        // A link at this path is replaced, not followed.
        .inspect(|()| _ = fs::remove_file(path))
        .and_then(|()| fs::write(path, text))
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755)));
    written.map_err(|error| format!("{}: {error}", path.display()))
}

/// Installs everything that the image adds to its base system.
fn image(root: &Path) -> Result<(), String> {
    let program = Path::new(PROGRAM);
    for dir in TOOL_DIRS {
        write_tools(&root.join(dir), program)?;
    }
    for path in START_PATHS {
        write_script(&root.join(path), START)?;
    }
    for (path, text) in IMAGE_SCRIPTS {
        write_script(&root.join(path), text)?;
    }
    let server_file = Path::new(file::DIR).join(file::NAME);
    for (path, target) in [
        ("/usr/bin/cub", program),
        (file::CONFLUENT_FILE, &server_file),
        (VERSIONED_DIR, Path::new("kafka")),
    ] {
        let link = root.join(path.trim_start_matches('/'));
        let _ = fs::remove_file(&link);
        symlink(target, &link).map_err(|error| format!("{}: {error}", link.display()))?;
    }
    let describe = |dir: &PathBuf, error: io::Error| format!("{}: {error}", dir.display());
    for dir in MOUNT_POINTS.iter().map(|dir| root.join(dir)) {
        fs::create_dir_all(&dir).map_err(|error| describe(&dir, error))?;
    }
    for dir in WRITABLE_DIRS.iter().map(|dir| root.join(dir)) {
        let created = fs::create_dir_all(&dir)
            .and_then(|()| chown(&dir, Some(USER), Some(0)))
            .and_then(|()| fs::set_permissions(&dir, Permissions::from_mode(0o775)));
        created.map_err(|error| describe(&dir, error))?;
    }
    for (path, text) in samples::FILES {
        let path = root.join(path);
        let written = fs::write(&path, text)
            .and_then(|()| chown(&path, Some(USER), Some(0)))
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o664)));
        written.map_err(|error| describe(&path, error))?;
    }
    Ok(())
}

/// Installs the Debian package's files, other than the binary, the unit and the maintainer scripts.
fn package(root: &Path, defaults: &str) -> Result<(), String> {
    write_tools(&root.join("usr/bin"), Path::new(PROGRAM))?;
    let file = root.join(PACKAGE_FILE);
    let text = [defaults, PACKAGE_DATA].concat();
    let written =
        fs::create_dir_all(file.parent().unwrap_or(root)).and_then(|()| fs::write(&file, text));
    written.map_err(|error| format!("{}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_tools_are_not_replaced() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("bin");
        let program = temp.path().join("milena");
        let count = write_tools(&dir, &program).unwrap();
        let topics = fs::read_to_string(dir.join("kafka-topics.sh")).unwrap();
        assert!(topics.contains(&format!("exec {} kafka-topics ", program.display())));
        let start = fs::read_to_string(dir.join("kafka-server-start")).unwrap();
        assert!(start.contains(&program.display().to_string()));
        assert_eq!(
            write_tools(&dir, &program),
            Ok(count),
            "a second run succeeds"
        );

        let other = dir.join("kafka-server-start.sh");
        let wrapper = "#!/bin/sh\nexec milena kafka-server-start /etc/ours.properties\n";
        fs::write(&other, wrapper).unwrap();
        assert!(write_tools(&dir, &program).is_err());
        assert_eq!(fs::read_to_string(&other).unwrap(), wrapper);
    }
}
