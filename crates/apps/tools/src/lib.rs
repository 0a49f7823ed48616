//! Kafka's command-line tools, with the same names, flags, tables, output streams and exit statuses. Only the help
//! texts differ. Each tool has a module in [`commands`] or in the crate `record-tools`. `shared` and the crate `cli`
//! have the code that several of them use.
//!
//! The tools use `client` for requests to a cluster, and the file format crates to read files. This crate does not
//! define the meaning of any record or request. Start at [`run`].
#![forbid(unsafe_code)]
// The print macros panic on a closed pipe, as with `| head`. Use `output::out` and `output::err`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod commands;
pub mod completion;
mod shared;
#[cfg(test)]
mod transcripts;

use std::ffi::OsString;

use milena_cli::{output, signals};
use milena_record_tools::commands as record_tools;
use milena_zk_migration::FindOldCluster;

pub use milena_cli::output::{err, out, shell_word, version};
pub use milena_cli::{settings, time_examples};
pub use shared::hints::command;
pub use shared::jaas::apply_jaas_file;
use shared::old_flags;
pub use shared::old_flags::tool_of_class;

/// Writes a help text to stdout, wrapped to the terminal.
pub fn print_help(text: &str) {
    out(milena_cli::help::wrap(text));
}

/// Blocks until the process receives a stop signal. `on_listening` is called once a signal no longer kills the process.
pub fn wait_for_stop(on_listening: impl FnOnce()) -> std::io::Result<()> {
    milena_client::run(async {
        let mut signals = signals::StopSignals::register()?;
        on_listening();
        signals.next().await;
        Ok(())
    })
}

type Tool = fn(Vec<String>, FindOldCluster) -> i32;

macro_rules! tools {
    ($($name:literal => $main:path $(, with $find:ident)?;)*) => {
        /// The names that [`run`] accepts: those of the scripts in `bin/`, without `.sh`.
        pub const NAMES: &[&str] = &[$($name),*];
        const MAINS: &[Tool] = &[$(|args, _find| {
            $(let $find = _find;)?
            $main(args $(, $find)?)
        }),*];
    };
}

tools! {
    "kafka-acls" => commands::acls::main;
    "kafka-broker-api-versions" => commands::api_versions::main;
    "kafka-client-metrics" => commands::client_metrics::main;
    "kafka-cluster" => commands::cluster::main;
    "kafka-configs" => commands::configs::main;
    "kafka-console-consumer" => record_tools::console_consumer::main;
    "kafka-console-producer" => record_tools::console_producer::main;
    "kafka-console-share-consumer" => record_tools::console_share_consumer::main;
    "kafka-consumer-groups" => commands::consumer_groups::main;
    "kafka-consumer-perf-test" => record_tools::perf::consumer::main;
    "kafka-delegation-tokens" => commands::delegation_tokens::main;
    "kafka-delete-records" => commands::delete_records::main;
    "kafka-dump-log" => record_tools::dump_log::main;
    "kafka-e2e-latency" => record_tools::perf::e2e::main;
    "kafka-features" => commands::features::main;
    "kafka-get-offsets" => commands::get_offsets::main;
    "kafka-groups" => commands::groups::main;
    "kafka-jmx" => commands::jmx::main;
    "kafka-leader-election" => commands::leader_election::main;
    "kafka-log-dirs" => commands::log_dirs::main;
    "kafka-metadata-quorum" => commands::metadata_quorum::main;
    "kafka-metadata-shell" => commands::metadata_shell::main;
    "kafka-producer-perf-test" => record_tools::perf::producer::main;
    "kafka-reassign-partitions" => commands::reassign::main;
    "kafka-replica-verification" => record_tools::replica_verification::main;
    "kafka-share-consumer-perf-test" => record_tools::perf::share_consumer::main;
    "kafka-share-groups" => commands::share_groups::main;
    "kafka-storage" => commands::storage::main, with find;
    "kafka-streams-application-reset" => commands::streams_reset::main;
    "kafka-streams-groups" => commands::streams_groups::main;
    "kafka-topics" => commands::topics::main;
    "kafka-transactions" => commands::transactions::main;
    "kafka-verifiable-consumer" => record_tools::perf::verifiable_consumer::main;
    "kafka-verifiable-producer" => record_tools::perf::verifiable_producer::main;
    "kafka-verifiable-share-consumer" => record_tools::perf::verifiable_share_consumer::main;
}

/// Runs a tool and returns its exit status. The name is one of [`NAMES`], with or without `.sh`. `find` connects to
/// a ZooKeeper.
pub fn run(name: &str, args: Vec<OsString>, find: FindOldCluster) -> i32 {
    let name = name.strip_suffix(".sh").unwrap_or(name);
    let Some(at) = NAMES.iter().position(|known| *known == name) else {
        output::err(format_args!(
            "There is no tool {name}. There are: {}.\n",
            NAMES.join(", ")
        ));
        return 2;
    };
    let args = args
        .into_iter()
        .map(|arg| arg.to_string_lossy().into_owned());
    let mut args: Vec<String> = args.collect();
    // Every tool supports this flag, although half of Kafka's tools do not.
    if args == ["--version"] {
        output::out(format_args!("{}\n", version()));
        return 0;
    }
    if let Err(reason) = old_flags::translate(name, &mut args, find) {
        output::err(format_args!("{reason}\n"));
        return 1;
    }
    MAINS[at](args, find)
}
