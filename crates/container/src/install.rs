//! `milena install-tools DIR`: this binary under the names of Kafka's tools. An image and a Debian package are made of the same.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const USAGE: &str = "USAGE: milena install-tools DIR\n       milena install-tools --image ROOT\n       milena install-tools --package ROOT\n";
/// Scripts that are more than a name.
const SCRIPTS: &[(&str, &str)] = &[
    (
        "kafka-server-start.sh",
        include_str!("../../../bin/kafka-server-start.sh"),
    ),
    (
        "kafka-server-stop.sh",
        include_str!("../../../bin/kafka-server-stop.sh"),
    ),
];
/// Where the scripts look for this binary in the project's own folder.
const BUILT: &str = "$here/../target/release/milena";
const PROGRAM: &str = "/usr/bin/milena";

/// Where the tools lie in the images that people's files were written for.
const TOOL_DIRS: &[&str] = &["opt/kafka/bin", "opt/bitnami/kafka/bin", "usr/bin"];
/// The start commands of those images.
const STARTS: &[&str] = &[
    "etc/confluent/docker/run",
    "etc/kafka/docker/run",
    "opt/bitnami/scripts/kafka/run.sh",
    "usr/bin/start-kafka.sh",
];
const START: &str = "#!/bin/sh\nexec /usr/bin/milena container \"$@\"\n";
/// bitnami's entry point runs the command that follows.
const ENTRY: (&str, &str) = (
    "opt/bitnami/scripts/kafka/entrypoint.sh",
    "#!/bin/sh\nexec \"$@\"\n",
);
/// Folders that the server writes to, under any user of group 0.
const WRITTEN: &[&str] = &[
    "bitnami",
    "bitnami/kafka",
    "kafka",
    "opt/kafka/config",
    "var/lib/kafka/data",
];
const READ: &[&str] = &["etc/kafka/secrets", "mnt/shared/config"];
const USER: u32 = 1000;

/// The properties file of a package: that of a broker without one, and where the data lies.
const PACKAGE_FILE: &str = "etc/kafka/server.properties";
const PACKAGE_DATA: &str = "\n# Data. A new folder has to be formatted first: kafka-storage.sh format.\nlog.dirs=/var/lib/kafka/data\n";

/// `defaults` is the configuration of a broker that starts without a properties file.
pub fn start(args: &[OsString], defaults: &str) -> ExitCode {
    let done = match args {
        [dir] if !dir.to_string_lossy().starts_with('-') => into(Path::new(dir)),
        [flag, root] if flag == "--image" => image(Path::new(root)),
        [flag, root] if flag == "--package" => package(Path::new(root), defaults),
        _ => {
            milena_tools::err(USAGE);
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            milena_tools::err(format_args!("milena install-tools: {why}\n"));
            ExitCode::FAILURE
        }
    }
}

fn into(dir: &Path) -> Result<(), String> {
    let own = std::env::current_exe().map_err(|error| format!("/proc/self/exe: {error}"))?;
    let count = link_tools(dir, &own)?;
    let shown = dir.display();
    milena_tools::out(format_args!(
        "{count} tools are in {shown}: add it to PATH\n"
    ));
    Ok(())
}

/// Each tool with and without `.sh`. What is there and is not ours stays: it is named, and nothing is done.
fn link_tools(dir: &Path, program: &Path) -> Result<usize, String> {
    let named = |name: &str| [name.to_owned(), format!("{name}.sh")];
    let names: Vec<String> = milena_tools::NAMES.iter().flat_map(|n| named(n)).collect();
    let scripts = SCRIPTS.iter().map(|(name, text)| {
        let text = text.replace(BUILT, &program.display().to_string());
        ((*name).to_owned(), text)
    });
    let scripts: Vec<(String, String)> = scripts.collect();
    let of_others = names.iter().map(|name| dir.join(name));
    let of_others = of_others.filter(|path| path.exists() && !is_link_to(path, program));
    let of_others: Vec<String> = of_others.map(|path| path.display().to_string()).collect();
    if let [first, rest @ ..] = &of_others[..] {
        return Err(format!(
            "{first} and {} more are not Milena's: choose another folder, or remove them",
            rest.len()
        ));
    }
    let wrong = |path: &Path, error: io::Error| format!("{}: {error}", path.display());
    fs::create_dir_all(dir).map_err(|error| wrong(dir, error))?;
    for name in &names {
        let path = dir.join(name);
        let _ = fs::remove_file(&path);
        symlink(program, &path).map_err(|error| wrong(&path, error))?;
    }
    for (name, text) in &scripts {
        write_script(&dir.join(name), text)?;
        let plain = dir.join(name.trim_end_matches(".sh"));
        let _ = fs::remove_file(&plain);
        symlink(name, &plain).map_err(|error| wrong(&plain, error))?;
    }
    Ok(milena_tools::NAMES.len() + scripts.len())
}

fn is_link_to(path: &Path, program: &Path) -> bool {
    let target = fs::read_link(path);
    target.is_ok_and(|target| target == program || target.ends_with("milena"))
}

fn write_script(path: &Path, text: &str) -> Result<(), String> {
    let written = fs::create_dir_all(path.parent().unwrap_or(path))
        .and_then(|()| fs::write(path, text))
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755)));
    written.map_err(|error| format!("{}: {error}", path.display()))
}

/// Everything that an image has beside its base system.
fn image(root: &Path) -> Result<(), String> {
    let program = Path::new(PROGRAM);
    for dir in TOOL_DIRS {
        link_tools(&root.join(dir), program)?;
    }
    for path in STARTS {
        write_script(&root.join(path), START)?;
    }
    write_script(&root.join(ENTRY.0), ENTRY.1)?;
    let cub = root.join("usr/bin/cub");
    let _ = fs::remove_file(&cub);
    symlink(program, &cub).map_err(|error| format!("{}: {error}", cub.display()))?;
    let wrong = |dir: &PathBuf, error: io::Error| format!("{}: {error}", dir.display());
    for dir in READ.iter().map(|dir| root.join(dir)) {
        fs::create_dir_all(&dir).map_err(|error| wrong(&dir, error))?;
    }
    for dir in WRITTEN.iter().map(|dir| root.join(dir)) {
        let made = fs::create_dir_all(&dir)
            .and_then(|()| chown(&dir, Some(USER), Some(0)))
            .and_then(|()| fs::set_permissions(&dir, Permissions::from_mode(0o775)));
        made.map_err(|error| wrong(&dir, error))?;
    }
    Ok(())
}

/// What a Debian package has beside this binary, its unit and its scripts.
fn package(root: &Path, defaults: &str) -> Result<(), String> {
    link_tools(&root.join("usr/bin"), Path::new(PROGRAM))?;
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
    fn tools_of_others_are_not_replaced() {
        let home = tempfile::tempdir().expect("a directory");
        let dir = home.path().join("bin");
        let program = home.path().join("milena");
        let count = link_tools(&dir, &program).expect("it is new");
        assert_eq!(
            fs::read_link(dir.join("kafka-topics.sh")).ok(),
            Some(program.clone())
        );
        let start = fs::read_to_string(dir.join("kafka-server-start")).expect("a script");
        assert!(start.contains(&program.display().to_string()));
        assert_eq!(link_tools(&dir, &program), Ok(count), "once more");
        let other = dir.join("kafka-topics.sh");
        fs::remove_file(&other)
            .and_then(|()| fs::write(&other, "java"))
            .expect("written");
        assert!(link_tools(&dir, &program).is_err());
        assert_eq!(fs::read_to_string(&other).ok().as_deref(), Some("java"));
    }
}
