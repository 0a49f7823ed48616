//! `kafka-e2e-latency`: sends single records and measures the time until each is read.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use milena_base::list_offsets::LATEST;
use milena_cli::options::{HELP, Options, Spec, VERSION, value};
use milena_cli::output::{self, Stop, out};
use milena_cli::{connect, offsets};
use milena_client::consumer::{ConsumerConfig, Start, Subscription};
use milena_client::producer::{ProducerConfig, Record};
use milena_client::{Client, ClientConfig, Consumer, Producer, topics};
use milena_protocol::Str;

use super::stats::percentile;
use super::to_stop;

const POLL_TIMEOUT: Duration = Duration::from_mins(1);

pub const SPEC: Spec = Spec {
    about: "Measures end-to-end latency by producing and consuming one record at a time.",
    flags: &[
        HELP,
        VERSION,
        value(
            "bootstrap-server",
            "bootstrap-server",
            "REQUIRED: connect to these brokers, host:port[,host:port…].",
        ),
        value(
            "topic",
            "topic-name",
            "REQUIRED: write to and read from this topic. If it does not exist, it is created with one partition.",
        ),
        value(
            "num-records",
            "count",
            "REQUIRED: send this number of records.",
        ),
        value(
            "producer-acks",
            "producer-acks",
            "REQUIRED: wait until the leader (1) or all in-sync replicas (all) have the record.",
        ),
        value(
            "record-size",
            "bytes",
            "REQUIRED: send values of this many bytes.",
        ),
        value("record-key-size", "bytes", "Send keys of this many bytes.")
            .optional()
            .with_default("0"),
        value(
            "record-header-key-size",
            "bytes",
            "Send headers with names of this many bytes.",
        )
        .optional()
        .with_default("0"),
        value(
            "record-header-size",
            "bytes",
            "Send headers with values of this many bytes.",
        )
        .optional()
        .with_default("0"),
        value(
            "num-headers",
            "count",
            "Send this number of headers with each record.",
        )
        .optional()
        .with_default("0"),
        value(
            "command-config",
            "config-file",
            "Read the properties of both clients from this file.",
        )
        .optional(),
    ],
};

/// The flags in the order of the old positional arguments.
const POSITIONS: [&str; 6] = [
    "bootstrap-server",
    "topic",
    "num-records",
    "producer-acks",
    "record-size",
    "command-config",
];

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

/// Converts positional arguments to flags.
fn positional_to_flags(args: &[String]) -> Result<Vec<String>, Stop> {
    if args.is_empty() || args.iter().any(|arg| arg.starts_with("--")) {
        return Ok(args.to_vec());
    }
    if !(5..=6).contains(&args.len()) {
        return Err(Stop::Message(format!(
            "Invalid number of arguments. Expected 5 or 6 positional arguments, but got {}. Usage: bootstrap-server topic num-records producer-acks record-size [optional] command-config",
            args.len()
        )));
    }
    out(
        "WARNING: Positional argument usage is deprecated and will be removed in Apache Kafka 5.0. Please use named arguments instead: --bootstrap-server, --topic, --num-records, --producer-acks, --record-size, --command-config\n",
    );
    let pairs = POSITIONS.iter().zip(args);
    Ok(pairs
        .flat_map(|(name, arg)| [format!("--{name}"), arg.clone()])
        .collect())
}

/// Kafka's checks.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    options.require(&POSITIONS[..5]).map_err(Stop::Usage)?;
    let acks = options.value("producer-acks")?.unwrap_or_default();
    match acks {
        "1" | "all" => Ok(()),
        _ => Err(Stop::Usage(
            "Invalid value for --producer-acks. Latency testing requires synchronous acknowledgement. Please use '1' or 'all'.".into(),
        )),
    }
}

fn properties(options: &Options) -> Result<connect::Properties, Stop> {
    let mut properties = connect::properties_from_flags(options)?;
    let mut set = |key: &str, value: &str| properties.insert(key.to_owned(), value.to_owned());
    set("acks", options.value("producer-acks")?.unwrap_or_default());
    set("linger.ms", "0");
    set("fetch.max.wait.ms", "0");
    set("enable.auto.commit", "false");
    Ok(properties)
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(&positional_to_flags(args)?)?;
    check(&options)?;
    let properties = properties(&options)?;
    let producer = ProducerConfig::new(&properties).map_err(to_stop)?;
    let consumer = ConsumerConfig::new(&properties).map_err(to_stop)?;
    let client = ClientConfig::new(&properties).map_err(to_stop)?;
    let new_client =
        || Client::new(client.clone(), connect::seed()).with_error_listener(connect::warn);
    let mut lookup_client = new_client();
    let producer_client = new_client();
    let consumer_client = new_client();
    let spec = RecordSpec::from_options(&options)?;
    milena_client::run(async move {
        let starts = start_positions(&mut lookup_client, &spec.topic).await?;
        let consumer = Consumer::new(consumer_client, consumer, Subscription::Partitions(starts));
        let consumer = consumer.map_err(to_stop)?;
        measure(Producer::new(producer_client, producer), consumer, &spec).await
    })?;
    Ok(0)
}

/// The sizes of the records.
struct RecordSpec {
    topic: Str,
    count: usize,
    value: usize,
    key: usize,
    headers: usize,
    header_key: usize,
    header_value: usize,
}

impl RecordSpec {
    fn from_options(options: &Options) -> Result<RecordSpec, Stop> {
        let number = |name: &str| Ok::<usize, String>(options.number(name)?.unwrap_or_default());
        Ok(RecordSpec {
            topic: Str::copy(options.value("topic")?.unwrap_or_default()),
            count: number("num-records")?,
            value: number("record-size")?,
            key: number("record-key-size")?,
            headers: number("num-headers")?,
            header_key: number("record-header-key-size")?,
            header_value: number("record-header-size")?,
        })
    }

    fn record(&self, random: &mut milena_base::Prng) -> Record {
        let mut letters = |count: usize| -> Vec<u8> {
            (0..count).map(|_| b'A' + random.below(26) as u8).collect()
        };
        let value = letters(self.value);
        let key = (self.key > 0).then(|| letters(self.key).into());
        let header = |_| {
            let name = String::from_utf8(letters(self.header_key)).expect("letters");
            (Str::from(name), Some(letters(self.header_value).into()))
        };
        Record {
            topic: self.topic.clone(),
            value: Some(value.into()),
            key,
            headers: (0..self.headers).map(header).collect(),
            ..Record::default()
        }
    }
}

/// The log end offset of every partition, before the first record is written. Creates the topic if it does not exist.
async fn start_positions(
    client: &mut Client,
    topic: &Str,
) -> Result<BTreeMap<(Str, i32), Start>, Stop> {
    let mut partitions = partitions(client, topic).await?;
    if partitions.is_empty() {
        out(format_args!(
            "Topic \"{topic}\" does not exist. Will create topic with 1 partition(s) and replication factor = 1\n"
        ));
        let new = topics::new_topic(topic, 1, 1, &[]);
        let created = topics::create(client, &new, client.request_timeout_ms()).await;
        created.map_err(to_stop)?;
        partitions = vec![0];
    }
    let partitions = partitions.into_iter().map(|index| (topic.clone(), index));
    let end_offsets = offsets::look_up_all(client, &partitions.collect(), LATEST).await;
    let found = end_offsets.map_err(to_stop)?.into_iter();
    Ok(found.map(|(tp, end)| (tp, Start::Offset(end))).collect())
}

async fn partitions(client: &mut Client, topic: &Str) -> Result<Vec<i32>, Stop> {
    let names = [topic.clone()];
    let response = client.metadata("listTopics", Some(&names));
    response.await.map_err(to_stop)?;
    let known = client.topic(topic);
    Ok(known.map_or(Vec::new(), |t| t.partitions.keys().copied().collect()))
}

async fn measure(
    mut producer: Producer,
    mut consumer: Consumer,
    spec: &RecordSpec,
) -> Result<(), Stop> {
    let mut random = connect::seed();
    let mut latencies_ms = Vec::with_capacity(spec.count.min(1 << 20));
    let mut total_ms = 0.0;
    for index in 0..spec.count {
        let record = spec.record(&mut random);
        let expected = record.value.clone();
        let sent_at = Instant::now();
        producer.append(record).await.map_err(to_stop)?;
        producer.flush().await.map_err(to_stop)?;
        if let Some(failed) = producer.take_failed().pop() {
            return Err(to_stop(failed.error));
        }
        let until = tokio::time::Instant::now() + POLL_TIMEOUT;
        let received = consumer.next(until).await.map_err(to_stop)?;
        let elapsed_ms = sent_at.elapsed().as_nanos() as f64 / 1e6;
        let Some(received) = received else {
            return Err(Stop::Message(
                "poll() timed out before finding a result (timeout:[60000ms])".into(),
            ));
        };
        if received.value != expected {
            let text = |bytes: &Option<bytes::Bytes>| {
                String::from_utf8_lossy(bytes.as_deref().unwrap_or_default()).into_owned()
            };
            return Err(Stop::Message(format!(
                "The message value read [{}] did not match the message value sent [{}]",
                text(&received.value),
                text(&expected)
            )));
        }
        if index % 1000 == 0 {
            out(format_args!("{index}\t{elapsed_ms}\n"));
        }
        total_ms += elapsed_ms;
        latencies_ms.push(elapsed_ms as u32);
    }
    latencies_ms.sort_unstable();
    out(format_args!(
        "Avg latency: {:.4} ms\n",
        total_ms / spec.count as f64
    ));
    let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|p| percentile(&latencies_ms, p));
    out(format_args!(
        "Percentiles: 50th = {p50}, 99th = {p99}, 99.9th = {p999}\n"
    ));
    Ok(())
}
