//! `kafka-leader-election`: elects preferred leaders, or unclean leaders for partitions without one.

use std::collections::BTreeSet;

use milena_admin::reassignments::elect_leaders;
use milena_base::{ErrorCode, TopicPartition};
use milena_cli::connect;
use milena_cli::exceptions::exception;
use milena_cli::options::{HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop, out};
use milena_client::{Client, Error};
use milena_protocol::ElectLeadersResponse;
use milena_protocol::elect_leaders_response::PartitionResult;

const TIMEOUT_MESSAGE: &str = "Timeout waiting for election results";
const FAILURE_EXCEPTION: &str = "org.apache.kafka.tools.AdminCommandFailedException";

pub const SPEC: Spec = Spec {
    about: "Triggers a preferred or unclean leader election for partitions.",
    flags: &[
        HELP,
        VERSION,
        value(
            "bootstrap-server",
            "host:port",
            "REQUIRED: connect to these brokers, host:port[,host:port…].",
        ),
        value(
            "admin.config",
            "config file",
            "Deprecated: use --command-config.",
        ),
        value(
            "command-config",
            "Config file",
            "Read the client's properties from this file.",
        ),
        value(
            "path-to-json-file",
            "Path to JSON file",
            "Elect the leaders of the partitions in this file: {\"partitions\":[{\"topic\":\"t\",\"partition\":0}]}.",
        ),
        value(
            "topic",
            "topic name",
            "Elect the leader of one partition of this topic; needs --partition.",
        ),
        value(
            "partition",
            "partition id",
            "Elect the leader of this partition of --topic.",
        ),
        switch(
            "all-topic-partitions",
            "Elect the leader of every partition that needs an election.",
        ),
        value(
            "election-type",
            "election type",
            "REQUIRED: preferred elects the first replica if it is in sync. unclean elects any replica of a partition that has no leader, even if records are lost.",
        ),
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

/// Checks which flags are combined.
pub fn check(options: &Options) -> Result<(), Stop> {
    if options.has("help") || options.is_empty() {
        return Err(Stop::Usage(SPEC.about.to_owned()));
    }
    output::help_or_version(options)?;
    let missing = |names: &[&str]| -> Result<(), Stop> {
        let missing: Vec<String> = names
            .iter()
            .filter(|name| !options.has(name))
            .map(|name| format!("[{name}]"))
            .collect();
        if missing.is_empty() {
            Ok(())
        } else {
            Err(failure(format!(
                "Missing required option(s): {}",
                missing.join(", ")
            )))
        }
    };
    election_type(options)?;
    missing(&["election-type", "bootstrap-server"])?;
    let selectors = ["topic", "all-topic-partitions", "path-to-json-file"];
    if options.count_of(&selectors) != 1 {
        return Err(failure(
            "One and only one of the following options is required: topic, all-topic-partitions, path-to-json-file"
                .into(),
        ));
    }
    match (options.has("topic"), options.has("partition")) {
        (true, false) => missing(&["partition"]),
        (false, true) => Err(failure(
            "Option [partition] is only allowed if [topic] is used".into(),
        )),
        _ => Ok(()),
    }
}

fn failure(text: String) -> Stop {
    Stop::Message(format!("{text}\n{FAILURE_EXCEPTION}: {text}"))
}

/// The number and the name of the election type.
fn election_type(options: &Options) -> Result<(i8, &'static str), Stop> {
    let text = options.value("election-type")?.unwrap_or("preferred");
    match text.to_uppercase().as_str() {
        "PREFERRED" => Ok((0, "PREFERRED")),
        "UNCLEAN" => Ok((1, "UNCLEAN")),
        _ => Err(Stop::Message(format!(
            "Cannot parse argument '{text}' of option election-type\njoptsimple.OptionArgumentConversionException: Cannot parse argument '{text}' of option election-type\nCaused by: joptsimple.ValueConversionException: Value [{text}] is not one of [[PREFERRED,UNCLEAN]]"
        ))),
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    check(&options)?;
    let (number, name) = election_type(&options)?;
    let partitions = partitions(&options)?;
    let client = connect::admin(&properties(&options)?).map_err(|error| error.to_string())?;
    let response = milena_cli::progress::run(elect(client, number, partitions.as_ref()));
    let response = response.map_err(|error| request_failure(&error))?;
    report(&response, name)
}

fn properties(options: &Options) -> Result<connect::Properties, String> {
    let config = if options.has("admin.config") {
        let text = "Option --admin.config has been deprecated and will be removed in a future version. Use --command-config instead.";
        out(format_args!("{text}\n"));
        "admin.config"
    } else {
        "command-config"
    };
    let mut properties = connect::load_flag(options, &[config])?;
    connect::set_servers(&mut properties, options)?;
    Ok(properties)
}

fn request_failure(error: &Error) -> Stop {
    let text = match error.code() {
        Some(ErrorCode::ClusterAuthorizationFailed) => "Not authorized to perform leader election",
        _ if matches!(error, Error::TimedOut { .. } | Error::NoResponse { .. }) => TIMEOUT_MESSAGE,
        _ => "Error while making request",
    };
    Stop::Message(format!(
        "{text}\n{FAILURE_EXCEPTION}: {text}\nCaused by: {}",
        output::with_exception(error)
    ))
}

/// Topic and partition.
type PartitionSet = BTreeSet<(String, i32)>;

/// The partitions to elect leaders for; `None` for all.
fn partitions(options: &Options) -> Result<Option<PartitionSet>, Stop> {
    if let Some(topic) = options.value("topic")? {
        let partition = options.number("partition")?.unwrap_or(0);
        return Ok(Some([(topic.to_owned(), partition)].into()));
    }
    let Some(path) = options.value("path-to-json-file")? else {
        return Ok(None);
    };
    let text = connect::read_text(path)?;
    Ok(Some(parse(&text)?))
}

/// The file's partitions.
fn parse(text: &str) -> Result<PartitionSet, String> {
    let json: serde_json::Value = serde_json::from_str(text)
        .map_err(|error| format!("Replica election data is empty: {error}"))?;
    let partitions = json.get("partitions");
    let partitions = partitions.ok_or("Replica election data is missing \"partitions\" field")?;
    let rows = partitions.as_array().ok_or("partitions is not a list")?;
    let mut selected = PartitionSet::new();
    let mut duplicates = Vec::new();
    for row in rows {
        let topic = row.get("topic").and_then(|t| t.as_str());
        let partition = row.get("partition").and_then(serde_json::Value::as_i64);
        let (Some(topic), Some(partition)) = (topic, partition) else {
            return Err(format!("topic and partition are missing in {row}"));
        };
        if !selected.insert((topic.to_owned(), partition as i32)) {
            duplicates.push(format!("{topic}-{partition}"));
        }
    }
    if duplicates.is_empty() {
        Ok(selected)
    } else {
        Err(format!(
            "Replica election data contains duplicate partitions: {}",
            duplicates.join(",")
        ))
    }
}

async fn elect(
    mut client: Client,
    election_type: i8,
    partitions: Option<&PartitionSet>,
) -> Result<ElectLeadersResponse, Error> {
    let key = |(topic, index): &(String, i32)| TopicPartition::new(topic, *index);
    let partitions = partitions.map(|selected| Vec::from_iter(selected.iter().map(key)));
    elect_leaders(&mut client, election_type, partitions.as_deref()).await
}

fn report(response: &ElectLeadersResponse, name: &str) -> Result<i32, Stop> {
    let not_needed = ErrorCode::ElectionNotNeeded.code();
    let mut elected = Vec::new();
    let mut valid = Vec::new();
    let mut failed = Vec::new();
    for topic in &response.replica_election_results {
        for result in &topic.partition_result {
            let partition = format!("{}-{}", topic.topic, result.partition_id);
            match result.error_code {
                0 => elected.push(partition),
                code if code == not_needed => valid.push(partition),
                _ => failed.push((partition, error_text(result))),
            }
        }
    }
    if !elected.is_empty() {
        let all = elected.join(", ");
        out(format_args!(
            "Successfully completed leader election ({name}) for partitions {all}\n"
        ));
    }
    if !valid.is_empty() {
        let all = valid.join(", ");
        out(format_args!(
            "Valid replica already elected for partitions {all}\n"
        ));
    }
    if failed.is_empty() {
        return Ok(0);
    }
    for (partition, reason) in &failed {
        out(format_args!(
            "Error completing leader election ({name}) for partition: {partition}: {reason}\n"
        ));
    }
    let text = format!("{} replica(s) could not be elected", failed.len());
    let suppressed = failed
        .iter()
        .map(|(_, reason)| format!("\n\tSuppressed: {reason}"));
    Err(Stop::Message(format!(
        "{text}\n{FAILURE_EXCEPTION}: {text}{}",
        suppressed.collect::<String>()
    )))
}

fn error_text(result: &PartitionResult) -> String {
    let code = ErrorCode::from_code(result.error_code).unwrap_or(ErrorCode::UnknownServerError);
    match &result.error_message {
        Some(text) => format!("{}: {text}", exception(code)),
        None => exception(code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_parsed_from_the_file() {
        let text = r#"{"partitions":[{"topic":"a","partition":1},{"topic":"a","partition":0}]}"#;
        let selected: Vec<_> = parse(text).unwrap().into_iter().collect();
        assert_eq!(selected, [("a".to_owned(), 0), ("a".to_owned(), 1)]);
        let duplicates =
            r#"{"partitions":[{"topic":"a","partition":1},{"topic":"a","partition":1}]}"#;
        let text = "Replica election data contains duplicate partitions: a-1";
        assert_eq!(parse(duplicates).unwrap_err(), text);
        let text = "Replica election data is missing \"partitions\" field";
        assert_eq!(parse("{}").unwrap_err(), text);
    }
}
