//! `kafka-verifiable-producer`: sends numbers, and prints the result of each as JSON.

use std::time::{Duration, Instant};

use milena_cli::exceptions::exception;
use milena_cli::output::{self, Stop};
use milena_cli::signals::listen_with_timeout;
use milena_cli::subcommands::{BOOTSTRAP_SERVER, Command, Parsed, Tool, flag};
use milena_cli::{connect, flat};
use milena_client::producer::{ProducerConfig, Record};
use milena_client::{Error, Producer};
use milena_protocol::Str;

use super::verifiable::print_event;
use super::{json, to_stop};

pub const TOOL: Tool = Tool {
    name: "verifiable-producer",
    about: "Sends increasing numbers and prints, as a line of JSON, whether each was written.",
    globals: &[],
    commands: &[Command {
        name: "run",
        help: "Sends increasing numbers and prints, as a line of JSON, whether each was written.",
        args: &[
            flag("topic", "Write to this topic.").required(),
            BOOTSTRAP_SERVER,
            flag(
                "max-messages",
                "Send this number of records; -1 (the default) sends until the tool is stopped.",
            ),
            flag(
                "throughput",
                "Send at most this many records per second; -1 (the default) sets no limit.",
            ),
            flag(
                "acks",
                "The required acknowledgements: none (0), the leader (1) or all in-sync replicas (-1, the default).",
            ),
            flag("producer.config", "Deprecated: use --command-config."),
            flag(
                "command-config",
                "Read the producer's properties from this file.",
            ),
            flag(
                "message-create-time",
                "The timestamp of the first record, in milliseconds since the epoch. Each following record adds one \
                 millisecond.",
            ),
            flag(
                "value-prefix",
                "Put this number and a dot before each value.",
            ),
            flag(
                "repeating-keys",
                "Cycle through keys from 0 up to this number (exclusive).",
            ),
        ],
    }],
};

pub fn main(args: Vec<String>) -> i32 {
    flat::finish(run(&args))
}

struct Plan {
    topic: Str,
    count: u64,
    throughput: i64,
    create_time: Option<i64>,
    prefix: Option<i64>,
    keys: Option<u64>,
}

fn run(args: &[String]) -> Result<(), Stop> {
    let parsed = flat::parse(&TOOL, args, &[])?;
    let plan = Plan::from_args(&parsed)?;
    let properties = properties(&parsed)?;
    let config = ProducerConfig::new(&properties).map_err(to_stop)?;
    let client = connect::client(&properties).map_err(to_stop)?;
    milena_client::run(async move {
        let producer = Producer::new(client, config).with_receipts();
        produce(producer, &plan).await
    })
}

fn properties(parsed: &Parsed) -> Result<connect::Properties, Stop> {
    let mut properties = flat::properties(parsed, &["command-config", "producer.config"], &[])?;
    let acks = parsed.value("acks").unwrap_or("-1");
    if !["0", "1", "-1"].contains(&acks) {
        let message = format!("argument --acks: invalid choice: '{acks}' (choose from {{0,1,-1}})");
        return Err(flat::usage_error(&TOOL, &message));
    }
    properties.insert("acks".into(), acks.into());
    // As in Kafka, there are no retries: so each record has one definite result.
    properties.insert("retries".into(), "0".into());
    Ok(properties)
}

impl Plan {
    fn from_args(parsed: &Parsed) -> Result<Plan, Stop> {
        let number = |name| flat::number::<i64>(&TOOL, parsed, name);
        Ok(Plan {
            topic: Str::copy(parsed.value("topic").unwrap_or_default()),
            count: u64::try_from(number("max-messages")?.unwrap_or(-1)).unwrap_or(u64::MAX),
            throughput: number("throughput")?.unwrap_or(-1),
            create_time: number("message-create-time")?.filter(|time| *time >= 0),
            prefix: number("value-prefix")?,
            keys: number("repeating-keys")?.map(|keys| keys.max(1) as u64),
        })
    }

    fn key(&self, index: u64) -> Option<String> {
        self.keys.map(|keys| (index % keys).to_string())
    }

    fn value(&self, index: u64) -> String {
        match self.prefix {
            Some(prefix) => format!("{prefix}.{index}"),
            None => index.to_string(),
        }
    }

    fn record(&self, index: u64) -> Record {
        Record {
            topic: self.topic.clone(),
            timestamp: self.create_time.map(|first| first + index as i64),
            key: self.key(index).map(Into::into),
            value: Some(self.value(index).into()),
            tag: index,
            ..Record::default()
        }
    }

    fn print_failure(&self, index: u64, error: &Error) {
        let class = error
            .code()
            .map_or("org.apache.kafka.common.KafkaException".into(), exception);
        let members = [
            ("key", json::text_or_null(self.key(index).as_deref())),
            ("value", json::text(&self.value(index))),
            ("topic", json::text(&self.topic)),
            ("exception", json::text(&format!("class {class}"))),
            ("message", json::text(&error.to_string())),
        ];
        print_event("producer_send_error", &members);
    }
}

/// Prints the results of records. Returns how many were written.
fn print_results(producer: &mut Producer, plan: &Plan) -> u64 {
    let mut acked = 0;
    for written in producer.take_written() {
        for (delta, (index, _)) in (0..).zip(written.records) {
            acked += 1;
            let offset = match written.base_offset {
                base @ 0.. => base + delta,
                unknown => unknown,
            };
            let members = [
                ("key", json::text_or_null(plan.key(index).as_deref())),
                ("value", json::text(&plan.value(index))),
                ("offset", offset.to_string()),
                ("topic", json::text(&plan.topic)),
                ("partition", written.partition.to_string()),
            ];
            print_event("producer_send_success", &members);
        }
    }
    for failed in producer.take_failed() {
        plan.print_failure(failed.tag, &failed.error);
    }
    acked
}

async fn produce(mut producer: Producer, plan: &Plan) -> Result<(), Stop> {
    let mut signals = listen_with_timeout();
    let start = Instant::now();
    print_event("startup_complete", &[]);
    let mut sent = 0_u64;
    let mut acked = 0;
    for index in 0..plan.count {
        let due = match plan.throughput {
            rate if rate > 0 => start + Duration::from_secs_f64(index as f64 / rate as f64),
            _ => start,
        };
        let due = tokio::time::Instant::from_std(due);
        let send = async {
            while tokio::time::Instant::now() < due {
                if producer.is_idle() {
                    tokio::time::sleep_until(due).await
                } else {
                    producer.step(false, due).await?
                }
            }
            let appended = producer.append(plan.record(index)).await;
            // Count the record immediately: a signal may interrupt this before its request is written.
            sent = index + 1;
            appended?;
            if index % 64 == 63 {
                producer.poll().await
            } else {
                Ok(())
            }
        };
        let result = tokio::select! {
            result = send => result,
            _ = signals.next() => break,
        };
        if let Err(error) = result {
            sent = index + 1;
            plan.print_failure(index, &error);
        }
        acked += print_results(&mut producer, plan);
    }
    producer.flush().await.map_err(to_stop)?;
    acked += print_results(&mut producer, plan);
    print_event("shutdown_complete", &[]);
    let average = acked as f64 / start.elapsed().as_secs_f64().max(0.001);
    let members = [
        ("sent", sent.to_string()),
        ("acked", acked.to_string()),
        ("target_throughput", plan.throughput.to_string()),
        ("avg_throughput", format!("{average:?}")),
    ];
    print_event("tool_data", &members);
    match sent - acked {
        0 => Ok(()),
        lost => Err(Stop::Message(output::lost_records_message(lost))),
    }
}
