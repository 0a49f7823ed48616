//! `kafka-transactions`: shows transactions and their producers, and aborts hanging transactions (KIP-664).

pub(crate) mod hanging;
mod requests;

use milena_base::{BrokerId, TopicPartition};
use milena_cli::connect;
use milena_cli::output::{self, out};
use milena_cli::subcommands::{
    Arg, BOOTSTRAP_SERVER, COMMAND_CONFIG, Command, Parsed, Tool, arg, flag,
};
use milena_cli::transactions::partitions_of;
use milena_client::{Client, Error};
use milena_protocol::Str;
use milena_protocol::describe_producers_response::ProducerState;
use milena_protocol::describe_transactions_response::TransactionState;

use self::requests::Abort;
use crate::shared::pretty;

const TOPIC: Arg = flag("topic", "The topic.").required();
const PARTITION: Arg = flag("partition", "The partition of --topic.").required();

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-transactions.sh",
    about: "Shows transactions and their producers, finds hanging transactions, and aborts them.",
    globals: &[
        arg("version", 'v', "Print the version.").switch(),
        COMMAND_CONFIG,
        BOOTSTRAP_SERVER,
    ],
    commands: &[
        Command {
            name: "list",
            help: "List transactional ids and the states of their transactions.",
            args: &[
                flag(
                    "duration-filter",
                    "List only transactions that have been open for longer than this many milliseconds; a negative number lists all.",
                ),
                flag(
                    "transactional-id-pattern",
                    "List only transactional ids that match this regular expression.",
                ),
            ],
        },
        Command {
            name: "describe",
            help: "Describe the transaction of a transactional id.",
            args: &[flag("transactional-id", "The transactional id.").required()],
        },
        Command {
            name: "describe-producers",
            help: "Describe the active producers of a partition.",
            args: &[
                flag(
                    "broker-id",
                    "Query the replica on this broker instead of the leader.",
                ),
                TOPIC,
                PARTITION,
            ],
        },
        Command {
            name: "abort",
            help: "Abort a hanging transaction in one partition.",
            args: &[
                TOPIC,
                PARTITION,
                flag(
                    "start-offset",
                    "Abort the transaction that begins at this offset. Brokers from 3.0 on need no other flag.",
                ),
                flag(
                    "producer-id",
                    "The id of the transaction's producer, for older brokers.",
                ),
                flag(
                    "producer-epoch",
                    "The epoch of the transaction's producer, for older brokers.",
                ),
                flag(
                    "coordinator-epoch",
                    "The epoch of the transaction's coordinator, for older brokers.",
                ),
            ],
        },
        Command {
            name: "find-hanging",
            help: "Find hanging transactions: open in a partition, but unknown to their coordinator.",
            args: &[
                flag(
                    "broker-id",
                    "Search the partitions that have a replica on this broker.",
                ),
                flag(
                    "max-transaction-timeout",
                    "Find only transactions that have been open for longer than this many minutes; 15 by default.",
                ),
                flag("topic", "Search this topic."),
                flag("partition", "Search this partition of --topic."),
            ],
        },
        Command {
            name: "forceTerminateTransaction",
            help: "Abort the open transaction of a transactional id and fence its producer.",
            args: &[flag("transactionalId", "The transactional id.").required()],
        },
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    // As in the other tools, `--version` can be anywhere before the subcommand.
    let first = args.iter().take_while(|word| word.starts_with('-'));
    if first
        .clone()
        .any(|word| word == "--version" || word == "-v")
    {
        out(format_args!("{}\n", output::version()));
        return 0;
    }
    TOOL.main(&args, 1, |parsed| run(parsed).map(|()| 0))
}

fn partition(parsed: &Parsed) -> Result<TopicPartition, String> {
    let topic = parsed.value("topic").unwrap_or_default();
    let index: i32 = TOOL
        .number(parsed, "partition", "Integer")?
        .unwrap_or_default();
    Ok(TopicPartition::new(topic, index))
}

/// Kafka's message for a failed request.
fn with_context(context: &str) -> impl FnOnce(Error) -> String {
    move |error| {
        let cause = output::timeout_cause(&error);
        format!("{context}: {error}{cause}. Enable debug logging for additional detail.")
    }
}

fn run(parsed: &Parsed) -> Result<(), String> {
    let command = TransactionCommand::from_args(parsed)?;
    let properties = connect::properties_from_subcommand(parsed)?;
    let mut client = connect::admin(&properties)
        .map_err(|error| format!("Failed to create new KafkaAdminClient\n{error}"))?;
    milena_cli::progress::run(command.execute(&mut client))
}

/// A parsed command.
#[derive(Debug)]
pub(crate) enum TransactionCommand {
    List {
        duration_ms: i64,
        pattern: Option<Str>,
    },
    Describe(Str),
    DescribeProducers {
        topic_partition: TopicPartition,
        broker: Option<BrokerId>,
    },
    AbortAt {
        topic_partition: TopicPartition,
        start: i64,
    },
    Abort(Abort),
    FindHanging(hanging::Search),
    Terminate(Str),
}

impl TransactionCommand {
    pub(crate) fn from_args(parsed: &Parsed) -> Result<TransactionCommand, String> {
        Ok(match parsed.command {
            "list" => TransactionCommand::List {
                duration_ms: TOOL
                    .number(parsed, "duration-filter", "Long")?
                    .unwrap_or(-1),
                pattern: parsed.value("transactional-id-pattern").map(Str::copy),
            },
            "describe" => TransactionCommand::Describe(Str::copy(
                parsed.value("transactional-id").unwrap_or_default(),
            )),
            "describe-producers" => TransactionCommand::DescribeProducers {
                topic_partition: partition(parsed)?,
                broker: TOOL.number(parsed, "broker-id", "Integer")?,
            },
            "abort" => TransactionCommand::parse_abort(parsed)?,
            "find-hanging" => TransactionCommand::FindHanging(hanging::Search::from_args(parsed)?),
            _ => TransactionCommand::Terminate(Str::copy(
                parsed.value("transactionalId").unwrap_or_default(),
            )),
        })
    }

    fn parse_abort(parsed: &Parsed) -> Result<TransactionCommand, String> {
        let topic_partition = partition(parsed)?;
        if let Some(start) = TOOL.number(parsed, "start-offset", "Long")? {
            return Ok(TransactionCommand::AbortAt {
                topic_partition,
                start,
            });
        }
        let Some(producer_id) = TOOL.number(parsed, "producer-id", "Long")? else {
            return Err("The transaction to abort must be identified either with --start-offset (for brokers on 3.0 or above) or with --producer-id, --producer-epoch, and --coordinator-epoch (for older brokers)".into());
        };
        let missing = |flag: &str| format!("Missing required argument --{flag}");
        let producer_epoch = TOOL.number(parsed, "producer-epoch", "Short")?;
        let coordinator_epoch: Option<i32> = TOOL.number(parsed, "coordinator-epoch", "Integer")?;
        Ok(TransactionCommand::Abort(Abort {
            topic_partition,
            producer_id,
            producer_epoch: producer_epoch.ok_or_else(|| missing("producer-epoch"))?,
            // A producer without a finished transaction has no coordinator epoch. 0 is not higher than any.
            coordinator_epoch: coordinator_epoch
                .ok_or_else(|| missing("coordinator-epoch"))?
                .max(0),
        }))
    }

    async fn execute(self, client: &mut Client) -> Result<(), String> {
        match self {
            TransactionCommand::List {
                duration_ms,
                pattern,
            } => {
                let found = requests::list(client, duration_ms, pattern.as_ref(), &[]).await;
                out(listing(
                    &found.map_err(with_context("Failed to list transactions"))?,
                ));
            }
            TransactionCommand::Describe(id) => {
                let context =
                    format!("Failed to describe transaction state of transactional-id `{id}`");
                let (coordinator, state) = requests::describe(client, &id)
                    .await
                    .map_err(with_context(&context))?;
                out(description(
                    coordinator,
                    &state,
                    milena_client::now_millis(),
                ));
            }
            TransactionCommand::DescribeProducers {
                topic_partition,
                broker,
            } => {
                let source = broker.map_or("leader".into(), |id| format!("broker {id}"));
                let context = format!(
                    "Failed to describe producers for partition {topic_partition} on {source}"
                );
                let found = requests::producers(client, &topic_partition, broker).await;
                out(producers(&found.map_err(with_context(&context))?));
            }
            TransactionCommand::AbortAt {
                topic_partition,
                start,
            } => {
                let abort = Abort::starting_at(client, topic_partition, start).await?;
                abort.execute(client).await?;
            }
            TransactionCommand::Abort(abort) => abort.execute(client).await?,
            TransactionCommand::FindHanging(search) => {
                let found = search.run(client).await?;
                out(hanging::table(&found, milena_client::now_millis()));
            }
            TransactionCommand::Terminate(id) => {
                let context = format!("Failed to force terminate transactionalId `{id}`");
                requests::terminate(client, &id)
                    .await
                    .map_err(with_context(&context))?;
            }
        }
        Ok(())
    }
}

/// A transactional id, as its coordinator lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    pub id: Str,
    pub coordinator: BrokerId,
    pub producer_id: i64,
    pub state: Str,
}

pub(crate) fn listing(found: &[Listed]) -> String {
    let rows = found.iter().map(|listed| {
        vec![
            listed.id.to_string(),
            listed.coordinator.to_string(),
            listed.producer_id.to_string(),
            listed.state.to_string(),
        ]
    });
    pretty::table(
        &[
            "TransactionalId",
            "Coordinator",
            "ProducerId",
            "TransactionState",
        ],
        &rows.collect::<Vec<_>>(),
    )
}

pub(crate) fn description(coordinator: BrokerId, state: &TransactionState, now_ms: i64) -> String {
    let started = Some(state.transaction_start_time_ms).filter(|at| *at >= 0);
    let or_none = |ms: Option<i64>| ms.map_or("None".into(), |ms| ms.to_string());
    let partitions = partitions_of(state);
    let partitions: Vec<String> = partitions.iter().map(ToString::to_string).collect();
    let row = vec![
        coordinator.to_string(),
        state.transactional_id.to_string(),
        state.producer_id.to_string(),
        state.producer_epoch.to_string(),
        state.transaction_state.to_string(),
        state.transaction_timeout_ms.to_string(),
        or_none(started),
        or_none(started.map(|at| now_ms - at)),
        partitions.join(","),
    ];
    pretty::table(
        &[
            "CoordinatorId",
            "TransactionalId",
            "ProducerId",
            "ProducerEpoch",
            "TransactionState",
            "TransactionTimeoutMs",
            "CurrentTransactionStartTimeMs",
            "TransactionDurationMs",
            "TopicPartitions",
        ],
        &[row],
    )
}

pub(crate) fn producers(found: &[ProducerState]) -> String {
    let rows = found.iter().map(|producer| {
        let start = producer.current_txn_start_offset;
        vec![
            producer.producer_id.to_string(),
            producer.producer_epoch.to_string(),
            producer.coordinator_epoch.max(-1).to_string(),
            producer.last_sequence.to_string(),
            producer.last_timestamp.to_string(),
            if start < 0 {
                "None".into()
            } else {
                start.to_string()
            },
        ]
    });
    pretty::table(
        &[
            "ProducerId",
            "ProducerEpoch",
            "LatestCoordinatorEpoch",
            "LastSequence",
            "LastTimestamp",
            "CurrentTransactionStartOffset",
        ],
        &rows.collect::<Vec<_>>(),
    )
}
