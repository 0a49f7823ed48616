//! What the console consumers have in common: flags, how they write their output, and when they stop.

use std::collections::BTreeSet;
use std::io::Write;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use milena_cli::connect::{self, Properties};
use milena_cli::options::Options;
use milena_cli::output::{self, Stop};
use milena_cli::signals::{StopSignals, listen_with_timeout};
use milena_client::Error;
use tokio::time::Instant;

use crate::shared::formatter::{Formatter, formatter_properties};

/// Warns about deprecated flags, and fails if one is combined with its replacement. `old_config` is the former name of
/// `--command-config`.
pub(crate) fn check_renamed_flags(options: &Options, old_config: &str) -> Result<(), Stop> {
    let mut renamed = vec![
        ("consumer-property", "command-property"),
        (old_config, "command-config"),
        ("property", "formatter-property"),
    ];
    renamed.retain(|(old, _)| options.has(old));
    if let Some((old, new)) = renamed.iter().find(|(_, new)| options.has(new)) {
        let text = format!("Options --{old} and --{new} cannot be specified together.");
        return Err(Stop::Usage(text));
    }
    for (old, new) in renamed {
        // Kafka prints this among the records, where a pipe takes it for one.
        output::err(format_args!(
            "Option --{old} is deprecated and will be removed in a future version. Use --{new} instead.\n"
        ));
    }
    Ok(())
}

/// The properties of the file and of the `key=value` arguments, with `group.id` if they or `--group` name a group.
pub(crate) fn properties(options: &Options, old_config: &str) -> Result<Properties, Stop> {
    let file = connect::load_flag(options, &["command-config", old_config])?;
    let mut properties = file.clone();
    connect::add_pairs(&mut properties, &options.values("consumer-property"))?;
    connect::add_pairs(&mut properties, &options.values("command-property"))?;
    let mut groups = BTreeSet::new();
    groups.extend(options.value("group")?.map(str::to_owned));
    groups.extend(file.get("group.id").cloned());
    groups.extend(properties.get("group.id").cloned());
    if groups.len() > 1 {
        let listed = Vec::from_iter(groups).join("', '");
        return Err(Stop::Usage(format!(
            "The group ids provided in different places (directly using '--group', via '--consumer-property', or via '--{old_config}') do not match. Detected group ids: '{listed}'"
        )));
    }
    properties.extend(groups.pop_first().map(|group| ("group.id".into(), group)));
    Ok(properties)
}

pub(crate) fn formatter(options: &Options) -> Result<Formatter, Stop> {
    let class = options.value("formatter")?.unwrap_or_default();
    let properties = formatter_properties(options).map_err(Stop::Usage)?;
    Formatter::new(class, &properties).map_err(Stop::Usage)
}

/// Logs why the consumer could not be created.
pub(crate) fn config_error(error: &Error, logger: &str) -> Stop {
    let error = output::with_exception(error);
    let message = format_args!("Unknown error when running consumer: {error}");
    output::log("ERROR", message, logger);
    Stop::Status(1)
}

/// The conditions under which the tool exits.
pub(crate) struct Limits {
    pub messages: Option<u64>,
    /// The maximum time without a record.
    pub timeout: Option<Duration>,
}

impl Limits {
    /// A negative value sets no limit.
    pub fn from_options(options: &Options) -> Result<Limits, Stop> {
        let limit = |number: Option<i64>| u64::try_from(number?).ok();
        Ok(Limits {
            messages: limit(options.number("max-messages")?),
            timeout: limit(options.number("timeout-ms")?).map(Duration::from_millis),
        })
    }

    /// Fails if the deadline for the next record has passed.
    pub fn check_deadline(&self, deadline: Option<Instant>) -> Result<(), StopReason> {
        if deadline.is_none_or(|deadline| Instant::now() < deadline) {
            return Ok(());
        }
        let waited = self.timeout.unwrap_or_default().as_millis();
        Err(StopReason::Failed(format!(
            "org.apache.kafka.common.errors.TimeoutException: no message was received for {waited} ms"
        )))
    }
}

/// Why reading ended.
pub(crate) enum StopReason {
    LimitReached,
    Signal(i32),
    Failed(String),
    /// The formatter can't print a record.
    Unreadable(String),
    /// Standard output was closed by its reader.
    OutputClosed,
}

impl StopReason {
    /// Prints the reason and the number of records, closes the consumer in between, and returns the exit status.
    pub async fn finish(
        self,
        count: u64,
        close: impl Future<Output = Result<(), Error>>,
        logger: &str,
    ) -> i32 {
        let log_error = |message: &str, reason: &str| {
            output::log("ERROR", message, logger);
            output::err(format_args!("{reason}\n"));
        };
        match &self {
            StopReason::OutputClosed => {
                output::err("Unable to write to standard out, closing consumer.\n")
            }
            StopReason::Failed(reason) => log_error(
                "Error processing message, terminating consumer process: ",
                reason,
            ),
            _ => {}
        }
        if let Err(error) = close.await {
            output::log("WARN", format_args!("leaving the group: {error}"), logger);
        }
        output::err(format_args!("Processed a total of {count} messages\n"));
        match self {
            StopReason::LimitReached | StopReason::OutputClosed | StopReason::Failed(_) => 0,
            StopReason::Signal(number) => 128 + number,
            StopReason::Unreadable(reason) => {
                log_error("Unknown error when running consumer: ", &reason);
                1
            }
        }
    }
}

pub(crate) fn flush(out: &mut Vec<u8>) -> std::io::Result<()> {
    if out.is_empty() {
        return Ok(());
    }
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(out).and_then(|()| stdout.flush());
    out.clear();
    written
}

/// The events that shut the tool down cleanly, even while no records arrive: a stop signal, and a closed standard
/// output (as with `head`).
pub(crate) struct Events {
    signals: StopSignals,
    stdout: output::StdoutWatcher,
}

impl Events {
    pub fn new() -> Events {
        Events {
            signals: listen_with_timeout(),
            stdout: output::StdoutWatcher::start(),
        }
    }

    /// Returns a pending event without waiting.
    pub async fn pending(&mut self) -> Option<StopReason> {
        let mut closed = pin!(self.stdout.closed());
        let mut signal = pin!(self.signals.next());
        std::future::poll_fn(|context| {
            let received = match signal.as_mut().poll(context) {
                Poll::Ready(number) => Some(StopReason::Signal(number)),
                Poll::Pending => None,
            };
            let mut is_closed = || closed.as_mut().poll(context).is_ready();
            Poll::Ready(received.or_else(|| is_closed().then_some(StopReason::OutputClosed)))
        })
        .await
    }
}
