//! The log file that init scripts expect, and `-daemon`, which runs a command in the background with its output there.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

pub const DAEMON_FLAG: &str = "-daemon";
pub const SERVER_LOG: &str = "server.log";
const LOG_DIR: &str = "LOG_DIR";
/// The log of a daemon without `LOG_DIR` and `LOG_FILE`, in its working directory.
const DAEMON_LOG_DEFAULT: &str = "milena.out";

fn variable(name: &str) -> Option<PathBuf> {
    let value = std::env::var_os(name);
    value.filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// A container's log is its output, and Strimzi sets a dummy directory.
fn log_dir() -> Option<PathBuf> {
    let is_image = milena_container::ready::is_container()
        || milena_tools::settings::system_properties()
            .strimzi_agent
            .is_some();
    variable(LOG_DIR).filter(|_| !is_image)
}

/// Opens `LOG_FILE`, or else the file with this name in `LOG_DIR`. It appends, so that a restart keeps the earlier lines
/// and a rotation can truncate the file.
fn open(name: &str) -> Result<File, String> {
    let path = variable("LOG_FILE").or_else(|| Some(log_dir()?.join(name)));
    let path = path.unwrap_or_else(|| DAEMON_LOG_DEFAULT.into());
    fs::create_dir_all(path.parent().unwrap_or(Path::new("")))
        .and_then(|()| File::options().create(true).append(true).open(&path))
        .map_err(|error| {
            format!(
                "cannot open the log {}: {error}. Set LOG_DIR or LOG_FILE to a writable path",
                path.display()
            )
        })
}

/// The file that receives a copy of the log of a server in the foreground, if `LOG_DIR` is set.
pub fn open_for_foreground() -> Result<Option<File>, String> {
    log_dir().map(|_| open(SERVER_LOG)).transpose()
}

/// Starts a command of this binary in the background. As in Kafka, success does not mean that it keeps running.
pub fn start_daemon(command: &str, args: &[OsString], log_name: &str) -> ExitCode {
    let started = open(log_name).and_then(|log| {
        spawn(command, args, log).map_err(|error| format!("cannot start it with nohup: {error}"))
    });
    match started {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            milena_tools::err(format_args!("{command}: {reason}\n"));
            ExitCode::FAILURE
        }
    }
}

fn spawn(command: &str, args: &[OsString], log: File) -> std::io::Result<()> {
    // The stop script recognizes a server by the name `milena`, which may be a link to a file with another name.
    let program = match std::env::args_os().next().map(PathBuf::from) {
        Some(program) if program.ends_with("milena") => program,
        _ => std::env::current_exe()?,
    };
    Command::new("nohup")
        .arg(program)
        .arg(command)
        .args(args)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .map(drop)
}
