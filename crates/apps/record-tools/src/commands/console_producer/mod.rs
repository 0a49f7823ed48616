//! `kafka-console-producer`: each line of standard input becomes a record.

pub mod flags;
pub mod lines;

use std::io::{ErrorKind, IsTerminal, Read};
use std::time::Duration;

use milena_base::ErrorCode;
use milena_cli::connect;
use milena_cli::options::Options;
use milena_cli::output::{self, Stop, out};
use milena_cli::schemas::{self, Encoder};
use milena_cli::signals::listen_with_timeout;
use milena_client::producer::{FailedRecord, ProducerConfig, Record, Sizes};
use milena_client::{Error, Producer};
use milena_registry::resolver::Resolver;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use self::lines::{LineReader, LineSplitter};
use crate::shared::failed_records::FailedRecords;

const LOGGER: &str = "org.apache.kafka.clients.producer.internals.ErrorLoggingCallback";
/// The maximum number of lines that the reader thread buffers ahead of the producer.
const LINES_WAITING_MAX: usize = 1024;

/// A line of standard input. The error `Interrupted` ends the input after a signal.
type Line = std::io::Result<Vec<u8>>;

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

struct Command {
    properties: connect::Properties,
    topic: String,
    reader_properties: connect::Properties,
    resolver: Option<Resolver>,
    sync: bool,
}

impl Command {
    fn parse(options: &Options) -> Result<Command, Stop> {
        let properties = flags::producer_properties(options)?;
        let topic = options.value("topic")?.unwrap_or_default().to_string();
        check_line_reader(options)?;
        let reader_properties = flags::reader_properties(options)?;
        let resolver = schemas::resolver(options, &properties)?;
        Ok(Command {
            properties,
            topic,
            reader_properties,
            resolver,
            sync: options.has("sync"),
        })
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args).map_err(Stop::Usage)?;
    flags::check(&options)?;
    let config_error = |error: Error| Stop::Message(output::with_exception(&error));
    let Command {
        properties,
        topic,
        reader_properties,
        resolver,
        sync,
    } = Command::parse(&options)?;
    let reader = LineReader::new(&topic, &reader_properties).map_err(kafka_exception)?;
    let producer = ProducerConfig::new(&properties).map_err(config_error)?;
    let client = connect::client(&properties).map_err(config_error)?;
    milena_client::run(async move {
        let encoder = match &resolver {
            Some(resolver) => Some(Encoder::load(resolver, &topic, &reader_properties).await?),
            None => None,
        };
        let record_sender = RecordSender {
            producer: Producer::new(client, producer),
            sync,
            failed: FailedRecords::default(),
            is_interactive: std::io::stdin().is_terminal(),
        };
        let (sender, lines) = mpsc::channel(LINES_WAITING_MAX);
        let input = sender.downgrade();
        let producing = async {
            spawn_line_reader(sender);
            produce(record_sender, lines, reader, encoder).await
        };
        until_signal(producing, input).await
    })
}

/// Runs the producer. On a stop signal, it sends the lines that were read and exits as Kafka's does.
async fn until_signal(
    producing: impl Future<Output = Result<i32, Stop>>,
    input: mpsc::WeakSender<Line>,
) -> Result<i32, Stop> {
    let mut signals = listen_with_timeout();
    let mut producing = std::pin::pin!(producing);
    let status = tokio::select! {
        result = &mut producing => return result,
        number = signals.next() => 128 + number,
    };
    let end_input = async {
        if let Some(input) = input.upgrade() {
            // This fails only if the producer has already ended.
            let _ = input.send(Err(ErrorKind::Interrupted.into())).await;
        }
    };
    tokio::join!(producing, end_input).0.map(|_| status)
}

fn check_line_reader(options: &Options) -> Result<(), String> {
    match options.value("line-reader")?.unwrap_or_default() {
        flags::LINE_READER => Ok(()),
        other => Err(format!(
            "java.lang.ClassNotFoundException: {other} (only {} is supported)",
            flags::LINE_READER
        )),
    }
}

fn kafka_exception(message: String) -> String {
    format!("org.apache.kafka.common.KafkaException: {message}")
}

/// Reads lines of standard input on a thread, since a read from a terminal blocks.
fn spawn_line_reader(sender: mpsc::Sender<Line>) {
    std::thread::spawn(move || {
        let mut splitter = LineSplitter::default();
        let mut buffer = vec![0; 64 * 1024];
        let mut stdin = std::io::stdin().lock();
        loop {
            match stdin.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => splitter.feed(&buffer[..count], |line| {
                    sender.blocking_send(Ok(line)).ok();
                }),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    sender.blocking_send(Err(error)).ok();
                    return;
                }
            }
        }
        if let Some(line) = splitter.finish() {
            sender.blocking_send(Ok(line)).ok();
        }
    });
}

/// The producer, and the results of its records.
struct RecordSender {
    producer: Producer,
    /// Whether to wait for the response to each record.
    sync: bool,
    failed: FailedRecords,
    /// A user who types records sees an error for each one that fails.
    is_interactive: bool,
}

/// Reads lines and sends them as records. At the end, or after an invalid line, it waits for all responses.
async fn produce(
    mut record_sender: RecordSender,
    mut lines: mpsc::Receiver<Line>,
    mut reader: LineReader,
    encoder: Option<Encoder>,
) -> Result<i32, Stop> {
    let prompting = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    let prompt = || {
        if prompting {
            out(">")
        }
    };
    let mut result = Ok(0);
    prompt();
    for count in 1u64.. {
        if count % 64 == 0 && record_sender.producer.has_full_batch() {
            let now = Instant::now();
            record_sender
                .producer
                .step(false, now)
                .await
                .map_err(to_stop)?;
        }
        let line = match record_sender.next_line(&mut lines).await? {
            Some(Ok(line)) => line,
            Some(Err(error)) if error.kind() == ErrorKind::Interrupted => break,
            Some(Err(error)) => {
                result = Err(Stop::Message(format!("standard input: {error}")));
                break;
            }
            None => break,
        };
        let record = match &encoder {
            Some(encoder) => encode_line(&mut reader, encoder, &line, count),
            None => reader.read(&line).map(Some),
        };
        let record = match record {
            Ok(record) => record,
            Err(message) => {
                result = Err(Stop::Message(kafka_exception(message)));
                break;
            }
        };
        if let Some(record) = record {
            record_sender.send(record).await?;
        }
        prompt();
    }
    record_sender.producer.flush().await.map_err(to_stop)?;
    record_sender.report_failed();
    result.and(record_sender.failed.result()).map(|()| 0)
}

/// Converts a line of JSON. A blank line has no record, and editors on Windows start a file with a byte order mark.
fn encode_line(
    reader: &mut LineReader,
    encoder: &Encoder,
    line: &[u8],
    number: u64,
) -> Result<Option<Record>, String> {
    let line = line
        .strip_prefix("\u{feff}".as_bytes())
        .filter(|_| number == 1)
        .unwrap_or(line);
    if reader.skip_blank(line) {
        return Ok(None);
    }
    let record = encoder.encode(reader.read(line)?);
    record
        .map(Some)
        .map_err(|reason| format!("Line {number}: {reason}"))
}

fn to_stop(error: Error) -> Stop {
    Stop::Message(output::with_exception(&error))
}

impl RecordSender {
    /// The next line. Batches are sent while it waits.
    async fn next_line(&mut self, lines: &mut mpsc::Receiver<Line>) -> Result<Option<Line>, Stop> {
        loop {
            if let Ok(line) = lines.try_recv() {
                return Ok(Some(line));
            }
            if self.producer.is_idle() {
                return Ok(lines.recv().await);
            }
            let deadline = Instant::now() + Duration::from_millis(5);
            match timeout_at(deadline, lines.recv()).await {
                Ok(line) => return Ok(line),
                Err(_) => {
                    let until = Instant::now() + Duration::from_millis(20);
                    self.producer.step(false, until).await.map_err(to_stop)?;
                    self.report_failed();
                }
            }
        }
    }

    async fn send(&mut self, record: Record) -> Result<(), Stop> {
        let key = record.key.as_ref().map(|key| key.len());
        let value = record.value.as_ref().map(|value| value.len());
        let topic = record.topic.clone();
        let sizes = Sizes { key, value };
        if let Err(error) = self.producer.append(record).await {
            if self.sync || matches!(error, Error::Config(_)) {
                return Err(to_stop(error));
            } else {
                self.report(FailedRecord {
                    topic,
                    sizes,
                    tag: 0,
                    error,
                })
            }
        }
        if self.sync {
            self.producer.flush().await.map_err(to_stop)?;
            if let Some(failed) = self.producer.take_failed().pop() {
                let reason = output::with_exception(&failed.error);
                return Err(Stop::Message(match remedy(&failed) {
                    Some(remedy) => format!("{reason}\n{remedy}"),
                    None => reason,
                }));
            }
        }
        self.report_failed();
        Ok(())
    }

    fn report_failed(&mut self) {
        for failed in self.producer.take_failed() {
            self.report(failed);
        }
    }

    /// Reports a record that was not written.
    fn report(&mut self, failed: FailedRecord) {
        let FailedRecord { topic, error, .. } = &failed;
        let reason = output::with_exception(error);
        if !self.failed.add(&reason) && !self.is_interactive {
            return;
        }
        let bytes = |size: Option<usize>| size.map_or("null".to_string(), |n| format!("{n} bytes"));
        let key = bytes(failed.sizes.key);
        let value = bytes(failed.sizes.value);
        output::log(
            "ERROR",
            format_args!(
                "Error when sending message to topic {topic} with key: {key}, value: {value} with error:"
            ),
            LOGGER,
        );
        output::err(format_args!("{reason}\n"));
        if let Some(remedy) = remedy(&failed) {
            output::err(format_args!("{remedy}\n"));
        }
    }
}

fn remedy(failed: &FailedRecord) -> Option<&'static str> {
    let mentions_key = || failed.error.to_string().contains("key");
    match failed.error.code()? {
        ErrorCode::UnknownTopicOrPartition => {
            Some("Create the topic first, or enable auto.create.topics.enable on the brokers.")
        }
        ErrorCode::InvalidRecord if failed.sizes.key.is_none() && mentions_key() => Some(
            "Write each line as KEY:VALUE, and add --reader-property parse.key=true --reader-property key.separator=:",
        ),
        _ => None,
    }
}
