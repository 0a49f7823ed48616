//! Kafka's command-line tools, with the same names, flags, tables, output streams and exit statuses. Only the help
//! texts differ. Each tool has its own module.
//!
//! The tools use `client` for requests to a cluster, and the file format crates to read files. This crate does not
//! define the meaning of any record or request. Start at [`run`].
#![forbid(unsafe_code)]

mod acls;
pub mod adopt_store;
mod api_versions;
mod back_to_zookeeper;
pub mod balance;
pub mod certs;
mod client_metrics;
mod cluster;
pub mod completion;
mod configs;
mod connect;
mod console_consumer;
mod console_producer;
mod console_share_consumer;
mod consumer_groups;
mod delegation_tokens;
mod delete_records;
pub mod doctor;
mod dump_log;
mod exceptions;
mod failed_records;
mod features;
mod filter;
mod from_zookeeper;
mod get_offsets;
mod groups;
mod jmx;
mod leader_election;
mod log_dirs;
mod metadata_quorum;
mod metadata_shell;
mod migration;
mod offsets;
mod options;
mod output;
mod ownership;
mod perf;
mod pretty;
mod progress;
mod reassign;
pub mod recover_quorum;
mod recovery_bucket;
mod replica_verification;
mod reset_offsets;
pub mod restore;
mod running_nodes;
mod schemas;
pub mod secure;
pub mod settings;
mod share_groups;
mod storage;
mod streams_groups;
mod streams_reset;
mod subcommands;
mod topics;
mod transactions;
#[cfg(test)]
mod transcripts;

use std::ffi::OsString;

use milena_zk_migration::FindOldCluster;

pub use output::{command, err, out, version};

/// Blocks until the process receives SIGINT or SIGTERM.
pub fn wait_for_stop() -> std::io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    milena_client::run(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            _ = interrupt.recv() => Ok(()),
            _ = terminate.recv() => Ok(()),
        }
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
    "kafka-acls" => acls::main;
    "kafka-broker-api-versions" => api_versions::main;
    "kafka-client-metrics" => client_metrics::main;
    "kafka-cluster" => cluster::main;
    "kafka-configs" => configs::main;
    "kafka-console-consumer" => console_consumer::main;
    "kafka-console-producer" => console_producer::main;
    "kafka-console-share-consumer" => console_share_consumer::main;
    "kafka-consumer-groups" => consumer_groups::main;
    "kafka-consumer-perf-test" => perf::consumer::main;
    "kafka-delegation-tokens" => delegation_tokens::main;
    "kafka-delete-records" => delete_records::main;
    "kafka-dump-log" => dump_log::main;
    "kafka-e2e-latency" => perf::e2e::main;
    "kafka-features" => features::main;
    "kafka-get-offsets" => get_offsets::main;
    "kafka-groups" => groups::main;
    "kafka-jmx" => jmx::main;
    "kafka-leader-election" => leader_election::main;
    "kafka-log-dirs" => log_dirs::main;
    "kafka-metadata-quorum" => metadata_quorum::main;
    "kafka-metadata-shell" => metadata_shell::main;
    "kafka-producer-perf-test" => perf::producer::main;
    "kafka-reassign-partitions" => reassign::main;
    "kafka-replica-verification" => replica_verification::main;
    "kafka-share-consumer-perf-test" => perf::share_consumer::main;
    "kafka-share-groups" => share_groups::main;
    "kafka-storage" => storage::main, with find;
    "kafka-streams-application-reset" => streams_reset::main;
    "kafka-streams-groups" => streams_groups::main;
    "kafka-topics" => topics::main;
    "kafka-transactions" => transactions::main;
    "kafka-verifiable-consumer" => perf::verifiable_consumer::main;
    "kafka-verifiable-producer" => perf::verifiable_producer::main;
    "kafka-verifiable-share-consumer" => perf::verifiable_share_consumer::main;
}

/// Runs a tool and returns its exit status. The name is one of [`NAMES`], with or without `.sh`. `kafka-storage` uses
/// `find` to connect to ZooKeeper.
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
    let args: Vec<String> = args.collect();
    // Every tool supports this flag, although half of Kafka's tools do not.
    if args == ["--version"] {
        output::out(format_args!("{}\n", version()));
        return 0;
    }
    MAINS[at](args, find)
}
