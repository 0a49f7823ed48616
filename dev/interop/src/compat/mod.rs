//! `cargo xtask compat`: generates the compatibility report `KAFKA.md` and the configuration reference from the tables
//! that the server uses.

mod configs;
mod differences;
mod evidence;
mod reference;
mod tools;

use std::collections::BTreeMap;

use milena_broker::requests::served_apis;
use milena_broker::settings::ListenerKind;
use milena_protocol::ApiKey;
use milena_xtask::files;

use crate::parts::java::KAFKA;
use differences::DIFFERENCES;
use evidence::Evidence;

const FILE: &str = "KAFKA.md";
const INTRODUCTION: &str = "\
`cargo xtask compat` generates this file from tables in the code, and a test checks that it is current. Do not edit it.
Unsupported features are rejected or not advertised. They never report a false success.
";

const MISSING: &str = "## Unsupported features

- **Remote storage plugins** other than Aiven's, whose format and keys are built in ([tiered storage](docs/tiered-storage.md)).
- **Policy plugins** (`create.topic.policy.class.name`, `alter.config.policy.class.name`): the [topic policy](docs/security/topic-policy.md) replaces them.
- **Config provider plugins** other than Kafka's own and Strimzi's provider for [Kubernetes Secrets](docs/strimzi.md), which are built in.
- **JMX** and Java agents such as Jolokia. `kafka-jmx.sh` and Prometheus read the metrics from `metrics.listener` ([metrics](docs/metrics.md)). If `KAFKA_OPTS` has the JMX exporter's agent, Milena serves its address with [its rules](docs/jmx-exporter.md).
";

pub fn run(_: &[String]) -> Result<(), String> {
    files::write(reference::FILE, &reference::generate())?;
    files::write(FILE, &generate()?)
}

fn generate() -> Result<String, String> {
    let evidence = Evidence::collect(&files::all()?)?;
    let parts = [
        format!("# Compatibility with Apache Kafka {KAFKA}\n"),
        INTRODUCTION.to_owned(),
        missing(),
        DIFFERENCES.to_owned(),
        apis(),
        tools::section(),
        configs::section(&evidence),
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
            let listeners = api.listeners();
            vec![
                api.code().to_string(),
                api.name().to_owned(),
                range(kafka),
                support_cell(brokers.get(api), listeners.broker),
                support_cell(controllers.get(api), listeners.controller),
            ]
        })
        .collect();
    let served = |api: &&ApiKey| brokers.contains_key(api) || controllers.contains_key(api);
    let count = ApiKey::ALL.iter().filter(served).count();
    let head = [
        "Key",
        "API",
        &format!("Kafka {KAFKA}"),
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

fn support_cell(served: Option<&(i16, i16)>, in_kafka: bool) -> String {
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
    fn the_report_is_up_to_date() {
        let file = files::read(FILE).unwrap();
        let generated = generate().unwrap();
        let mut lines = file.lines().zip(generated.lines());
        let first = lines.find(|(file, code)| file != code);
        assert_eq!(first, None, "run cargo xtask compat");
        assert!(file == generated, "run cargo xtask compat");
    }

    #[test]
    fn every_exception_of_the_differential_tester_is_listed() {
        let rules = files::read("dev/interop/java/differential/KnownDifferences.java").unwrap();
        let starts = ["harmless(", "diverging("].map(|start| rules.split(start).skip(1));
        let situations: Vec<&str> = (starts.into_iter().flatten())
            .filter_map(|rule| rule.trim_start().strip_prefix('"')?.split('"').next())
            .collect();
        assert!(!situations.is_empty());
        for situation in situations {
            let row = format!("\n| {situation} |");
            assert!(DIFFERENCES.contains(&row), "{situation} is not listed");
        }
    }

    #[test]
    fn a_missing_api_is_reported() {
        assert_eq!(support_cell(None, true), "no");
        assert_eq!(support_cell(None, false), "–");
        assert_eq!(support_cell(Some(&(0, 3)), true), "0–3");
        assert_eq!(range((1, 1)), "1");
    }
}
