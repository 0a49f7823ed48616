//! The single binary, which contains the server and every tool under its Kafka name.
//!
//! `milena` without arguments runs a broker with defaults, and `milena kafka-topics …` runs that tool.
#![forbid(unsafe_code)]
// The print macros panic on a closed pipe, as with `| head`. Use `output::out` and `output::err`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod balancer;
mod console_token;
mod help;
mod local;
mod log;
mod log_file;
mod node_tls;
mod panics;
#[cfg_attr(not(feature = "schema-registry"), path = "no_registry.rs")]
mod registry;
mod run_class;
mod server;
mod strimzi;

use std::ffi::OsString;
use std::process::ExitCode;

use milena_container::{Binary, cub, install};
use milena_tools::{commands, err, out};

const SERVER_START: &str = "kafka-server-start";
/// Confluent's utility that waits for brokers to be ready.
const CUB: &str = "cub";
const BINARY: Binary = Binary {
    run_tool,
    find_old_cluster: milena_node::zookeeper::find_old_cluster,
    seed: milena_node::seed,
};

fn main() -> ExitCode {
    milena_signals::exit_on_signals_as_first_process();
    if let Err(error) = milena_kerberos::configure(&milena_client::system_properties()) {
        err(format_args!(
            "milena: cannot apply java.security.krb5.conf: {error}\n"
        ));
        return ExitCode::FAILURE;
    }
    let (name, args) = command_line();
    match name.trim_end_matches(".sh") {
        SERVER_START if args.iter().any(|arg| arg == "--version") => {
            out(format_args!("{}\n", version()));
            ExitCode::SUCCESS
        }
        SERVER_START => server::start(args),
        "--schema-registry" => server::start([vec![name.into()], args].concat()),
        "schema-registry" => run_command(registry::main, &args),
        "--version" | "-V" => {
            out(format_args!("{}\n", version()));
            ExitCode::SUCCESS
        }
        "--help" | "-h" | "help" => {
            milena_tools::print_help(&help::overview());
            ExitCode::SUCCESS
        }
        "completion" => run_command(completion, &args),
        "container" => milena_container::start(BINARY, args),
        "balance" => run_command(commands::balance::balance, &args),
        "decommission" => run_command(commands::balance::decommission, &args),
        "demote" => run_command(commands::demote::main, &args),
        "mirror" => run_command(commands::mirror::main, &args),
        "adopt-store" => run_command(commands::adopt_store::main, &args),
        "certs" => run_command(commands::certs::main, &args),
        "clients" => run_command(commands::clients::main, &args),
        "doctor" => run_command(|args| commands::doctor::main(args, server::dry_run), &args),
        "jmx-rules" => run_command(commands::jmx_rules::main, &args),
        "records" => run_command(commands::records::main, &args),
        "replay" => run_command(commands::replay::main, &args),
        "restore" => run_command(commands::restore::main, &args),
        "undo" => run_command(commands::undo::main, &args),
        "recover-quorum" => run_command(commands::recover_quorum::main, &args),
        "secure" => run_command(commands::secure::main, &args),
        "install-tools" => install::start(&args, server::DEFAULTS),
        local::cluster_node::COMMAND => local::cluster_node::start(&args),
        flag if local::is_flag(flag) => server::start([vec![name.into()], args].concat()),
        CUB => cub::start(BINARY, &args),
        run_class::COMMAND => run_class::start(args),
        tool if milena_tools::NAMES.contains(&tool) => {
            ExitCode::from(run_tool(tool, args).clamp(0, 255) as u8)
        }
        file if file.ends_with(".properties") || std::path::Path::new(file).is_file() => {
            err(format_args!(
                "milena: to start a server with this file, run `milena {SERVER_START} {name}`\n"
            ));
            ExitCode::from(2)
        }
        other => {
            err(format_args!(
                "milena: there is no command {other:?}; `milena --help` lists them\n"
            ));
            ExitCode::from(2)
        }
    }
}

/// The command, which is the program's name or its first argument, and the remaining arguments.
fn command_line() -> (String, Vec<OsString>) {
    let mut args = std::env::args_os();
    let program = args.next().unwrap_or_default();
    let mut args: Vec<OsString> = args.collect();
    let called_as = std::path::Path::new(&program)
        .file_stem()
        .and_then(|stem| stem.to_str())
        .unwrap_or_default()
        .to_owned();
    let is_tool = milena_tools::NAMES.contains(&&*called_as)
        || [CUB, run_class::COMMAND].contains(&&*called_as);
    let name = match is_tool {
        true => called_as,
        false if args.is_empty() => SERVER_START.to_owned(),
        false => args.remove(0).to_string_lossy().into_owned(),
    };
    (name, args)
}

/// Runs one of Kafka's tools, and returns its exit status.
fn run_tool(name: &str, args: Vec<OsString>) -> i32 {
    for ignored in milena_client::system_properties().ignored {
        err(format_args!("Warning: {ignored}\n"));
    }
    milena_tools::run(name, args, milena_node::zookeeper::find_old_cluster)
}

/// Runs a Milena-specific command.
fn run_command(command: fn(&[String]) -> i32, args: &[OsString]) -> ExitCode {
    let args = args.iter().map(|arg| match arg.to_string_lossy() {
        short if short == "-h" => "--help".to_owned(),
        other => other.into_owned(),
    });
    ExitCode::from(command(&args.collect::<Vec<_>>()) as u8)
}

/// Prints the completion script of a shell.
fn completion(args: &[String]) -> i32 {
    const USAGE: &str = "USAGE: milena completion bash|zsh|fish\n";
    if args.iter().any(|arg| arg == "--help") {
        out(USAGE);
        return 0;
    }
    let shell = args.join(" ");
    match milena_tools::completion::script(&shell) {
        Some(script) => {
            out(script);
            0
        }
        None => {
            err(format_args!(
                "milena completion: specify a shell: bash, zsh or fish, not {shell:?}\n"
            ));
            2
        }
    }
}

fn version() -> String {
    milena_tools::version()
}
