//! `KAFKA_CREATE_TOPICS`: topics that are created as soon as the node is ready.

use std::ffi::OsString;
use std::time::{Duration, Instant};

use crate::variables::Environment;
use crate::{Binary, cub};

/// How long to wait for the brokers, unless `START_TIMEOUT` is set.
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(10);

/// Converts `name:partitions:replicas[:cleanup.policy]` into flags of `kafka-topics`.
fn flags(topic: &str) -> Result<Vec<String>, String> {
    let parts: Vec<&str> = topic.trim().split(':').collect();
    let [name, partitions, replicas, policy @ ..] = &parts[..] else {
        return Err(format!(
            "KAFKA_CREATE_TOPICS: {topic:?} is not name:partitions:replicas"
        ));
    };
    let mut flags = vec!["--create", "--if-not-exists", "--topic", name];
    flags.extend(["--partitions", partitions, "--replication-factor", replicas]);
    let mut flags: Vec<String> = flags.into_iter().map(str::to_owned).collect();
    if let Some(policy) = policy.first().filter(|policy| !policy.is_empty()) {
        flags.extend(["--config".to_owned(), format!("cleanup.policy={policy}")]);
    }
    Ok(flags)
}

/// Returns the flags of each requested topic.
pub fn requested(environment: &Environment) -> Result<Vec<Vec<String>>, String> {
    let Some(topics) = environment.get("KAFKA_CREATE_TOPICS") else {
        return Ok(Vec::new());
    };
    let separator = environment.get("KAFKA_CREATE_TOPICS_SEPARATOR");
    let separator = separator
        .filter(|text| !text.is_empty())
        .map_or(",", |text| text);
    let topics = topics.split(|c| separator.contains(c));
    topics
        .filter(|topic| !topic.trim().is_empty())
        .map(flags)
        .collect()
}

fn replicas(flags: &[String]) -> usize {
    let mut rest = flags
        .iter()
        .skip_while(|flag| *flag != "--replication-factor");
    rest.nth(1)
        .and_then(|count| count.parse().ok())
        .unwrap_or(1)
}

/// Creates the topics, and returns the exit status.
pub fn create(binary: Binary, environment: &Environment, address: &str) -> i32 {
    let seconds = environment
        .get("START_TIMEOUT")
        .and_then(|text| text.parse().ok());
    let deadline = Instant::now() + seconds.map_or(DEFAULT_TIMEOUT, Duration::from_secs);
    let create = |flags: Vec<String>| {
        // With `--scale` the other brokers start a little later.
        let remaining = deadline.saturating_duration_since(Instant::now());
        if let Err(error) = cub::wait_for_brokers(binary, address, replicas(&flags), remaining) {
            milena_tools::err(format_args!("KAFKA_CREATE_TOPICS: {error}\n"));
            return 1;
        }
        let args = ["--bootstrap-server".to_owned(), address.to_owned()];
        let args = args.into_iter().chain(flags).map(OsString::from);
        (binary.run_tool)("kafka-topics", args.collect())
    };
    let mut topics = requested(environment).unwrap_or_default();
    topics.sort_by_key(|flags| replicas(flags));
    topics.into_iter().map(create).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_have_partitions_replicas_and_an_optional_policy() {
        let requested = |topics: &str, separator: &str| {
            let pairs = [
                ("KAFKA_CREATE_TOPICS", topics),
                ("KAFKA_CREATE_TOPICS_SEPARATOR", separator),
            ];
            let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let requested = super::requested(&Environment::from(pairs))?;
            Ok::<_, String>(
                requested
                    .iter()
                    .map(|flags| flags.join(" "))
                    .collect::<Vec<_>>(),
            )
        };
        let start = "--create --if-not-exists --topic";
        let a = format!("{start} a --partitions 1 --replication-factor 3");
        let b = format!(
            "{start} b --partitions 2 --replication-factor 1 --config cleanup.policy=compact"
        );
        let expected = Ok(vec![a, b]);
        assert_eq!(requested("a:1:3,b:2:1:compact", ""), expected);
        assert_eq!(requested("a:1:3\nb:2:1:compact\n", "\n"), expected);
        assert!(requested("a", "").is_err());
    }
}
