//! New offsets for a group: the strategies of `--reset-offsets`, and the table of the result.

pub mod csv;
pub mod lookups;
pub mod times;

use std::collections::{BTreeMap, BTreeSet};

use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_base::{BrokerId, ErrorCode};
use milena_cli::connect;
use milena_cli::options::Options;
use milena_cli::output::{self, out};
use milena_client::consumer::TopicPartition;
use milena_client::{Client, Error, groups};
use milena_protocol::Str;

pub use self::lookups::Lookups;
use crate::shared::table::Table;

/// New offsets by partition.
pub type Plan = BTreeMap<TopicPartition, i64>;

/// The flags that choose the new offsets, in the order of Kafka's help. Exactly one is needed.
pub const STRATEGIES: [&str; 8] = [
    "to-offset",
    "shift-by",
    "to-datetime",
    "by-duration",
    "to-earliest",
    "to-latest",
    "to-current",
    "from-file",
];

/// How the new offsets are chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Strategy {
    Offset(i64),
    Shift(i64),
    /// The first record at or after this time, in milliseconds since 1970, or else the end.
    Time(i64),
    Earliest,
    Latest,
    /// The committed offset, or else the end.
    Current,
    /// The offsets in a file, by group.
    File(BTreeMap<String, Plan>),
}

/// The reason why no plan could be built.
#[derive(Clone, Debug)]
pub enum Failure {
    /// The command line is wrong. The message is printed with the help.
    Usage(String),
    /// The message, and the exception of Kafka's tool.
    Exception { message: String, exception: String },
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Exception {
            message: format!("{error}{}", output::timeout_cause(&error)),
            exception: output::with_exception(&error),
        }
    }
}

fn exception_failure(class: &str, message: String) -> Failure {
    let exception = format!("{class}: {message}");
    Failure::Exception { message, exception }
}

impl Strategy {
    /// Reads the flags; `None` if none of them is given. `single` is the group, if there is only one.
    pub fn from_options(
        options: &Options,
        single: Option<&str>,
    ) -> Result<Option<Strategy>, Failure> {
        let flags = STRATEGIES.iter();
        let flags = flags.copied().find(|flag| options.order().contains(flag));
        let Some(flag) = flags else { return Ok(None) };
        let invalid =
            |text| exception_failure("joptsimple.OptionArgumentConversionException", text);
        let number =
            || Ok::<_, Failure>(options.number(flag).map_err(invalid)?.unwrap_or_default());
        let text = || Ok::<_, Failure>(options.value(flag).map_err(invalid)?.unwrap_or_default());
        Ok(Some(match flag {
            "to-offset" => Strategy::Offset(number()?),
            "shift-by" => Strategy::Shift(number()?),
            "to-datetime" => {
                let time = times::datetime(text()?).map_err(|reason| {
                    let message = format!("java.text.ParseException: {reason}");
                    exception_failure("java.lang.RuntimeException", message)
                });
                Strategy::Time(time?)
            }
            "by-duration" => {
                let class = "java.time.format.DateTimeParseException";
                let ago =
                    times::duration(text()?).map_err(|reason| exception_failure(class, reason))?;
                Strategy::Time(milena_client::now_millis().saturating_sub(ago))
            }
            "to-earliest" => Strategy::Earliest,
            "to-latest" => Strategy::Latest,
            "to-current" => Strategy::Current,
            _ => {
                let path = text()?;
                let text = connect::read_text(path);
                let plans = text.and_then(|text| csv::parse(&text, single));
                let plans = plans
                    .map_err(|reason| exception_failure("java.lang.RuntimeException", reason))?;
                if plans
                    .values()
                    .flat_map(Plan::values)
                    .any(|offset| *offset < 0)
                {
                    // In other tools −1 means the end, so it must not become the beginning here.
                    return Err(Failure::Usage("Invalid negative offset".into()));
                }
                Strategy::File(plans)
            }
        }))
    }

    /// Like [`Strategy::from_options`], but one of the flags is required.
    pub fn required(options: &Options) -> Result<Strategy, Failure> {
        Strategy::from_options(options, single_group(options))?.ok_or_else(|| {
            let flags = STRATEGIES.join("], [");
            Failure::Usage(format!(
                "Option '[reset-offsets]' requires one of the following scenarios: [[{flags}]]"
            ))
        })
    }

    /// The timestamps that [`Strategy::plan`] can look up, in its order.
    pub fn times(&self) -> Vec<i64> {
        match self {
            Strategy::Offset(_) | Strategy::Shift(_) | Strategy::File(_) => vec![EARLIEST, LATEST],
            Strategy::Time(time) => vec![*time, LATEST],
            Strategy::Earliest => vec![EARLIEST],
            Strategy::Latest | Strategy::Current => vec![LATEST],
        }
    }

    /// The new offsets of these partitions. `committed` has the group's committed offsets.
    pub async fn plan(
        &self,
        client: &mut Client,
        lookups: &mut Lookups,
        group: &str,
        partitions: &BTreeSet<TopicPartition>,
        committed: &Plan,
    ) -> Result<Plan, Failure> {
        check_partitions(client, lookups, partitions).await?;
        let all = |offset: i64| partitions.iter().map(|tp| (tp.clone(), offset)).collect();
        Ok(match self {
            Strategy::Offset(offset) => clamp(client, lookups, all(*offset)).await?,
            Strategy::Earliest => lookups.offsets(client, partitions, EARLIEST).await?,
            Strategy::Latest => lookups.offsets(client, partitions, LATEST).await?,
            Strategy::Shift(delta) => {
                clamp(client, lookups, shifted(partitions, committed, *delta)?).await?
            }
            Strategy::Time(time) => {
                lookups
                    .at_time_or_end(client, partitions, *time, warn_empty)
                    .await?
            }
            Strategy::Current => {
                let has_offset = |tp: &TopicPartition| committed.contains_key(tp);
                let (with_offset, without_offset): (BTreeSet<_>, _) =
                    partitions.iter().cloned().partition(has_offset);
                let mut plan = lookups.offsets(client, &without_offset, LATEST).await?;
                plan.extend(with_offset.iter().map(|tp| (tp.clone(), committed[tp])));
                plan
            }
            Strategy::File(plans) => match plans.get(group) {
                Some(plan) => {
                    check_partitions(client, lookups, &plan.keys().cloned().collect()).await?;
                    clamp(client, lookups, plan.clone()).await?
                }
                None => {
                    out(format_args!(
                        "\nError: No reset plan for group {group} found.\n"
                    ));
                    Plan::new()
                }
            },
        })
    }
}

/// The value of `--group`, if there is exactly one. CSV files then have no column for the group.
pub fn single_group(options: &Options) -> Option<&str> {
    match options.values("group")[..] {
        [group] => Some(group),
        _ => None,
    }
}

/// Whether the offsets of a group in this state can be reset.
pub fn is_inactive(state: &str) -> bool {
    matches!(state, "Empty" | "Dead")
}

/// Like [`is_inactive`], and prints an error if not.
pub fn check_inactive(group: &str, state: &str) -> bool {
    let is_inactive = is_inactive(state);
    if !is_inactive {
        out(format_args!(
            "\nError: Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}.\n"
        ));
    }
    is_inactive
}

/// A misspelled name would otherwise look like a successful reset. Standard output stays as in Kafka's tools.
pub fn warn_of_new_group(group: &str, is_executed: bool) {
    let effect = if is_executed {
        "did not exist, and the reset has created it"
    } else {
        "does not exist, so the reset would create it"
    };
    output::log(
        "WARN",
        format_args!("The group '{group}' {effect}."),
        "milena",
    );
}

/// A group's committed offsets, without their leader epochs.
pub async fn committed(client: &mut Client, group: &str) -> Result<Plan, Error> {
    groups::committed_offsets(client, group)
        .await
        .map(without_epochs)
}

pub fn without_epochs(committed: groups::CommittedOffsets) -> Plan {
    committed
        .into_iter()
        .map(|(tp, (offset, _))| (tp, offset))
        .collect()
}

fn shifted(
    partitions: &BTreeSet<TopicPartition>,
    committed: &Plan,
    delta: i64,
) -> Result<Plan, Failure> {
    let shift = |tp: &TopicPartition| match committed.get(tp) {
        Some(offset) => Ok((tp.clone(), offset.saturating_add(delta))),
        None => Err(Failure::Usage(format!(
            "Cannot shift offset for partition {}-{} since there is no current committed offset",
            tp.0, tp.1
        ))),
    };
    partitions.iter().map(shift).collect()
}

fn warn_empty((topic, partition): &TopicPartition) {
    out(format_args!(
        "\nWarn: Partition {partition} from topic {topic} is empty. Falling back to latest known offset.\n"
    ));
}

/// Clamps the offsets to the range of each log.
async fn clamp(client: &mut Client, lookups: &mut Lookups, plan: Plan) -> Result<Plan, Failure> {
    let partitions: BTreeSet<TopicPartition> = plan.keys().cloned().collect();
    let starts = lookups.offsets(client, &partitions, EARLIEST).await?;
    let end_offsets = lookups.offsets(client, &partitions, LATEST).await?;
    let clamped = plan.into_iter().map(|(tp, offset)| {
        let start = starts[&tp];
let end = end_offsets[&tp];
        let (bound, violation) = match offset {
            _ if offset > end => (end, "higher than latest"),
            _ if offset < start => (start, "lower than earliest"),
            _ => return (tp, offset),
        };
        let text = format!(
            "New offset ({offset}) is {violation} offset for topic partition {}-{}. Value will be set to {bound}.",
            tp.0, tp.1
        );
        output::log("WARN", text, "org.apache.kafka.tools.GroupOffsetsResetter");
        (tp, bound)
    });
    Ok(clamped.collect())
}

/// Fails if a partition does not exist or has no leader.
async fn check_partitions(
    client: &mut Client,
    lookups: &mut Lookups,
    topic_partitions: &BTreeSet<TopicPartition>,
) -> Result<(), Error> {
    lookups
        .describe(client, &lookups::topics_of(topic_partitions))
        .await?;
    let leader = |tp: &&TopicPartition| {
        let topic = client.topic(&tp.0);
        topic
            .and_then(|topic| topic.partitions.get(&tp.1))
            .map(|leader| leader.node)
    };
    let join_names = |topic_partitions: Vec<&TopicPartition>| {
        let names = topic_partitions
            .iter()
            .map(|tp| format!("{}-{}", tp.0, tp.1));
        names.collect::<Vec<_>>().join(",")
    };
    let missing: Vec<&TopicPartition> = topic_partitions
        .iter()
        .filter(|tp| leader(tp).is_none())
        .collect();
    if !missing.is_empty() {
        let message = format!("The partitions \"{}\" do not exist", join_names(missing));
        return Err(Error::refused(
            ErrorCode::UnknownTopicOrPartition,
            Some(&message),
        ));
    }
    let leaderless: Vec<&TopicPartition> = topic_partitions
        .iter()
        .filter(|tp| leader(tp) < Some(BrokerId(0)))
        .collect();
    if !leaderless.is_empty() {
        let message = format!(
            "The partitions \"{}\" have no leader",
            join_names(leaderless)
        );
        return Err(Error::refused(
            ErrorCode::LeaderNotAvailable,
            Some(&message),
        ));
    }
    Ok(())
}

/// Parses `topic:0,1,2`. The message of an error is Kafka's.
pub fn parse_partitions(argument: &str) -> Result<Vec<TopicPartition>, String> {
    let invalid = || format!("Invalid topic arg '{argument}', expected topic name and partitions");
    let (topic, list) = argument.split_once(':').ok_or_else(invalid)?;
    if list.is_empty() || list.contains(':') {
        return Err(invalid());
    }
    let partition = |text: &str| match text.parse() {
        Ok(partition) => Ok((Str::copy(topic), partition)),
        Err(_) => Err(format!(
            "Invalid partition '{text}' specified in topic arg '{argument}''"
        )),
    };
    list.split(',').map(partition).collect()
}

/// The table of plans by group.
pub fn table(plans: &BTreeMap<String, Plan>) -> String {
    let groups = plans.keys().map(String::len).fold(15, usize::max);
    let partitions = plans.values().flat_map(BTreeMap::keys);
    let topics = partitions.map(|tp| tp.0.len()).fold(15, usize::max);
    table_with_widths(plans, [groups, topics, 10, 0])
}

pub fn table_with_widths(plans: &BTreeMap<String, Plan>, widths: [usize; 4]) -> String {
    if plans.is_empty() {
        return "\n".into();
    }
    let mut rows = Vec::new();
    for (group, plan) in plans {
        rows.extend(plan.iter().map(|(tp, offset)| (group, tp, offset)));
    }
    let mut table = Table::new(&rows);
    table.fixed("GROUP", widths[0], |(group, ..)| group);
    table.fixed("TOPIC", widths[1], |(_, tp, _)| &tp.0);
    table.fixed("PARTITION", widths[2], |(_, tp, _)| tp.1);
    table.fixed("NEW-OFFSET", widths[3], |(.., offset)| offset);
    format!("\n{}", table.padded_text())
}
