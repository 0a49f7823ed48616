//! `cargo xtask compat`: generates the compatibility report `KAFKA.md` from the tables that the server uses.

mod configs;
mod tools;

use std::collections::BTreeMap;

use milena_broker::{ListenerKind, served_apis};
use milena_protocol::ApiKey;
use milena_xtask::files;

const FILE: &str = "KAFKA.md";
const OPENING: &str = "# Compatibility with Apache Kafka 4.4.0

`cargo xtask compat` generates this file from tables in the code, and a test checks that it is current. Do not edit it.
Unsupported features are rejected or not advertised. They never report a false success.
";

const MISSING: &str = "## Unsupported features

- **Tiered storage.**
- **JMX**: `kafka-jmx.sh` and Prometheus read the same metrics from `metrics.listener` ([metrics](docs/metrics.md)).
";

/// Intentional differences from Apache Kafka.
const DIFFERENCES: &str = "\
## Intentional differences from Apache Kafka

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| All in-sync replicas of a partition were lost | the last known leader leads | the replica with the most of the log leads; an unclean election takes the live one with the most |
| An empty log directory beside formatted ones | the start is refused | it is taken where it was added, and refused where partitions of the node lay |
| Compaction turns messages of formats 0 and 1 into format 2 | their leader epoch is -1, on which its followers fail | it is 0 |
| A full disk | the log directory goes offline | records are refused until there is room; reads, deletes and changes of metadata go on |
| CreateTopics of more than a metadata batch holds | the active controller resigns | POLICY_VIOLATION |
| `kafka-topics --delete --topic orders.eu` | deletes `orders-eu`, too | a text that could be a topic's name is that name alone; `(orders.eu)` is the pattern |
| A tool that lost records, reset no offset or failed to delete records | ends with 0 | ends with 1 |
| An idle fetch session | stays until the cache is full | is closed after ten minutes; its client opens a new one |
| The high watermark while a follower joins the in-sync replicas | waits until the follower lags | waits for a few of its fetches |
| The first partitions of a member of a new share group | come with its next heartbeat, after 5 s | come after half a second |
| Where a new share group begins in a partition | moves on with a new leader, until a record was acknowledged | is written down first |
| A transaction's marker in a share group | is acquired by a member, which acknowledges it as a gap | is skipped by the leader |
| A released record of a share group | is given out at once | may be held back, by keys of ours |
| The nodes of a Kafka Streams topology | are handed to a plugin, and there is none | are kept by the group coordinator, for `kafka-streams-groups --describe --topology` |
| `kafka-streams-groups --reset-offsets --delete-internal-topic` | deletes any topic | deletes internal topics of the group |
| `ip` quotas | take host names | take addresses |
| An ACL's host that is an IPv6 address | has to be written in full | may be written in any way |
| `kafka-delegation-tokens --describe` without an owner | shows nothing | shows all tokens that one may see |
| `sasl.jaas.config` and `sasl.enabled.mechanisms` of a listener, changed by `kafka-configs` | count from the next start on | count for new logins at once |
| An OAuth server that sends for its keys to another address | is followed anywhere | has to be allowed that address as well |
| Limits on connections, at a controller's listener | all count | only those of `listener.name.NAME.`, so that clients keep no node out |
| SCRAM between controllers | never forms a quorum | works without `controller.quorum.voters`; with several voters there, the start is refused |
| Another client takes over a static member of a classic group | DescribeGroups names the client and host of before | those of now |
| A Produce that names a partition twice | keeps the last batch alone | appends both |
| A client without a client id | has no quota that is meant for client ids | has their default |
| A batch beyond all windows of a consumer's quota | is never read | is read, and the consumer waits behind it |
";

pub fn run(_: &[String]) -> Result<(), String> {
    files::write(FILE, &generate()?)
}

fn generate() -> Result<String, String> {
    let files = files::all()?;
    let parts = [
        OPENING.to_owned(),
        missing(),
        DIFFERENCES.to_owned(),
        apis(),
        tools::section(),
        configs::section(&files),
    ];
    Ok(parts.join("\n"))
}

/// The section on unsupported features, which readers look for first.
fn missing() -> String {
    let served: Vec<ApiKey> = [ListenerKind::Broker, ListenerKind::Controller]
        .into_iter()
        .flat_map(served_apis)
        .map(|(api, ..)| api)
        .collect();
    let apis = ApiKey::ALL.iter().filter(|api| !served.contains(api));
    let apis: Vec<&str> = apis.map(|api| api.name()).collect();
    let apis = if apis.is_empty() {
        String::new()
    } else {
        format!("- **APIs**: {}.\n", apis.join(", "))
    };
    format!(
        "{MISSING}{apis}- **Tools**: {}.\n- **Configuration keys** that prevent startup if they have a non-default \
         value: {}.\n",
        tools::missing().join(", "),
        configs::refused().join(", ")
    )
}

/// A table in Markdown.
fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let rule = vec!["---"; head.len()].join("|");
    let mut text = format!("| {} |\n|{rule}|\n", head.join(" | "));
    for row in rows {
        text += &format!("| {} |\n", row.join(" | "));
    }
    text
}

fn apis() -> String {
    let versions = |kind| -> BTreeMap<ApiKey, (i16, i16)> {
        let served = served_apis(kind).into_iter();
        served.map(|(api, min, max)| (api, (min, max))).collect()
    };
    let brokers = versions(ListenerKind::Broker);
    let controllers = versions(ListenerKind::Controller);
    let rows: Vec<Vec<String>> = ApiKey::ALL
        .iter()
        .map(|api| {
            let kafka = (api.min_version(), api.max_version());
            let on = api.listeners();
            vec![
                api.code().to_string(),
                api.name().to_owned(),
                range(kafka),
                here(brokers.get(api), on.broker),
                here(controllers.get(api), on.controller),
            ]
        })
        .collect();
    let served = |api: &&ApiKey| brokers.contains_key(api) || controllers.contains_key(api);
    let count = ApiKey::ALL.iter().filter(served).count();
    let head = [
        "Key",
        "API",
        "Kafka 4.4.0",
        "Broker listeners",
        "Controller listeners",
    ];
    format!(
        "## APIs\n\n{count} of {} are supported. The table shows Milena's versions for each listener type; – means \
         that Kafka does not serve the API there either. As in Kafka, ApiVersions advertises Produce 0–13, but \
         versions 0–2 are rejected.\n\n{}",
        ApiKey::ALL.len(),
        table(&head, &rows)
    )
}

fn range((min, max): (i16, i16)) -> String {
    match max < min {
        true => "unstable only".into(),
        false if min == max => min.to_string(),
        false => format!("{min}–{max}"),
    }
}

fn here(served: Option<&(i16, i16)>, in_kafka: bool) -> String {
    match (served, in_kafka) {
        (Some(versions), _) => range(*versions),
        (None, true) => "no".into(),
        (None, false) => "–".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_says_what_the_code_says() {
        let file = files::read(FILE).unwrap();
        let generated = generate().unwrap();
        let mut lines = file.lines().zip(generated.lines());
        let first = lines.find(|(file, code)| file != code);
        assert_eq!(first, None, "run cargo xtask compat");
        assert!(file == generated, "run cargo xtask compat");
    }

    #[test]
    fn a_missing_api_is_said() {
        assert_eq!(here(None, true), "no");
        assert_eq!(here(None, false), "–");
        assert_eq!(here(Some(&(0, 3)), true), "0–3");
        assert_eq!(range((1, 1)), "1");
    }
}
