//! `milena container`: the entry point of the image. It turns a container's variables into a properties file, formats
//! the data directory on first use, and replaces itself with the server.
//!
//! It accepts compose files that were written for wurstmeister/kafka, bitnami/kafka, confluentinc/cp-kafka and
//! apache/kafka, and the start sequences of Testcontainers. A start has two stages: `prepare` runs as the container's
//! user, usually root, and then restarts this program as the owner of the data directory, which does everything else.
//! Only variables that are defined as commands are passed to a shell.
//!
//! The Helm chart does not use these stages. Its commands are in `kubernetes`. Neither does Strimzi's image, whose
//! settings are read in [`strimzi`].
#![forbid(unsafe_code)]
// The print macros panic on a closed pipe, as with `| head`. Use `output::out` and `output::err`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod binary;
mod bitnami;
mod commands;
mod configure;
pub mod cub;
mod data_dir;
mod defaults;
mod detect;
mod evidence;
mod file;
mod format;
mod health;
mod hidden_volumes;
mod ignored;
pub mod install;
mod jaas;
mod kubernetes;
mod launch;
mod listeners;
mod log_levels;
mod metrics_listener;
mod prepare;
mod privileges;
mod published;
pub mod ready;
mod replication;
mod retention;
mod samples;
mod secrets;
mod spelling;
pub mod strimzi;
mod topics;
mod usage;
mod variables;
mod zookeeper;

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

pub use binary::Binary;
pub use spelling::KeySpelling;
use variables::Environment;

/// Runs `milena container ARGS`.
pub fn start(binary: Binary, args: Vec<OsString>) -> ExitCode {
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        milena_tools::print_help(usage::USAGE);
        return ExitCode::SUCCESS;
    }
    if cfg!(not(target_os = "linux")) {
        milena_tools::err(
            "milena container: this is the entry point of the Linux image; run `milena` instead\n",
        );
        return ExitCode::from(2);
    }
    let mut environment: Environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    environment.retain(|name, value| !variables::is_service_variable(name, value));
    let args: Vec<_> = args.iter().map(|arg| arg.to_string_lossy()).collect();
    let args: Vec<&str> = args.iter().map(|arg| &**arg).collect();
    let task = variables::apply_arguments(&args, &mut environment);
    if !usage::is_valid(&task) {
        milena_tools::err(format_args!(
            "milena container: unknown arguments: {}; see --help\n",
            task.join(" ")
        ));
        return ExitCode::from(2);
    }
    let result = match task[..] {
        ["create-topics", address] => Ok(exit_code(topics::create(binary, &environment, address))),
        ["health"] => health::check(binary).map(|()| ExitCode::SUCCESS),
        ["health", "--if-server"] => health::check_if_server(binary).map(|()| ExitCode::SUCCESS),
        ["kubernetes", ref task @ ..] => {
            kubernetes::run(binary, &environment, task).map(|()| ExitCode::SUCCESS)
        }
        ["zookeeper", .., file] => zookeeper::stand_in(Path::new(file)),
        _ if !environment.contains_key(prepare::PREPARED) => prepare::restart(environment, &task),
        _ => run(binary, &environment, &task),
    };
    result.unwrap_or_else(|error| {
        milena_tools::err(format_args!("milena container: {error}\n"));
        ExitCode::FAILURE
    })
}

/// The second stage. If the server starts, this function does not return.
fn run(binary: Binary, environment: &Environment, task: &[&str]) -> Result<ExitCode, String> {
    let image = detect::image(environment)?;
    match task {
        // These three tasks are the steps of Confluent's image. The scripts continue with what users appended to them.
        ["configure", script] => {
            configure::write(image, environment)?;
            Err(exec_script(script))
        }
        ["ensure", script] => Err(exec_script(script)),
        ["launch"] => {
            let file =
                file::find_configured().map_or_else(|| configure::write(image, environment), Ok)?;
            launch::serve(binary, image, environment, &file)
        }
        ["dry-run"] => {
            let file = configure::write(image, environment)?;
            let args = ["format", "--from-zookeeper", "--dry-run"];
            Ok(exit_code(format::storage(binary, &args, &file)))
        }
        ["back-to-zookeeper", ..] => {
            let file = configure::write(image, environment)?;
            format::back_to_zookeeper(binary, task, &file).map(exit_code)
        }
        _ => {
            let file = configure::write(image, environment)?;
            launch::serve(binary, image, environment, &file)
        }
    }
}

/// Replaces this process with a script. Returns only the error.
fn exec_script(script: &str) -> String {
    format!("{script}: {}", Command::new("bash").arg(script).exec())
}

fn exit_code(status: i32) -> ExitCode {
    ExitCode::from(status.clamp(0, 255) as u8)
}

fn warn(text: &str) {
    milena_tools::err(format_args!("milena container: warning: {text}\n"));
}
