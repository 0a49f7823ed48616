//! Topics outside the `topic.policy.*` rules, protection without an effect, and brokers that do not enforce the rules.

use std::collections::BTreeMap;

use milena_config::RETENTION_ON_FULL;
use milena_config::keys::TOPIC_POLICY_PROTECTED_PATTERN;
use milena_config::topic_policy::TopicPolicy;

use super::{CommandLine, Report, abbreviated, pluralize};
use crate::Snapshot;
use crate::topic_policy::{PATTERN_SYNTAX, has_rules, read, retention_on_full_warning, violations};

const CHECK: &str = "topic policy";

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let of_brokers = snapshot.live_brokers().flat_map(|broker| &broker.configs);
    let all = Vec::from_iter(snapshot.default_configs.iter().chain(of_brokers));
    if !all.iter().copied().any(has_rules) {
        return;
    }
    check_brokers(snapshot, report);
    let Some(policy) = all.iter().copied().find_map(read) else {
        return report.not_checked(
            CHECK,
            "no broker shows the values of the topic.policy.* keys",
        );
    };
    for reason in &policy.invalid {
        let alter = command(
            "kafka-configs",
            "--alter --entity-type brokers --entity-default --add-config KEY=VALUE",
        );
        report.problem(
            CHECK,
            format!("{reason}."),
            format!("Correct it with `{alter}`."),
        );
    }
    check_topics(snapshot, &policy, report);
    let pattern = all
        .iter()
        .find_map(|it| it.value(TOPIC_POLICY_PROTECTED_PATTERN.name()));
    if let Some(pattern) = pattern.filter(|it| !it.trim().is_empty()) {
        check_matches(snapshot, &policy, pattern, report);
        check_retention_on_full(snapshot, &policy, command, report);
    }
}

fn check_matches(snapshot: &Snapshot, policy: &TopicPolicy, pattern: &str, report: &mut Report) {
    if !snapshot.topics.keys().any(|name| policy.is_protected(name)) {
        report.advice(
            CHECK,
            format!(
                "{TOPIC_POLICY_PROTECTED_PATTERN}={pattern} matches no topic that you may describe."
            ),
            format!("Correct it, unless its topics do not exist yet. {PATTERN_SYNTAX}"),
        );
    }
}

fn check_retention_on_full(
    snapshot: &Snapshot,
    policy: &TopicPolicy,
    command: CommandLine<'_>,
    report: &mut Report,
) {
    let topics = snapshot.topics.iter().filter(|(name, topic)| {
        let configs = topic.configs.as_ref();
        configs.is_ok_and(|it| it.boolean(RETENTION_ON_FULL) == Some(true))
            && policy.is_protected(name)
    });
    let names = Vec::from_iter(topics.map(|(name, _)| name.clone()));
    if let Some(first) = names.first() {
        let arguments = format!("--alter --topic {first} --delete-config {RETENTION_ON_FULL}");
        let alter = command("kafka-configs", &arguments);
        report.advice(
            CHECK,
            retention_on_full_warning(&names),
            format!("Remove it from each topic, as with `{alter}`."),
        );
    }
}

fn check_brokers(snapshot: &Snapshot, report: &mut Report) {
    let mut unaware = Vec::new();
    for broker in snapshot.brokers.values() {
        match &broker.configs {
            Ok(configs) => unaware.extend(read(configs).is_none().then_some(broker.id)),
            Err(error) => report.not_checked(
                CHECK,
                format!("whether broker {} enforces it: {error}", broker.id),
            ),
        }
    }
    if !unaware.is_empty() {
        report.problem(
            CHECK,
            format!(
                "The topic policy is not enforced by {} ({}) of Apache Kafka or of an older Milena. There, DeleteRecords \
                 passes for protected topics, and so does every other request unless the active controller enforces \
                 the policy.",
                pluralize(unaware.len(), "broker", "brokers"),
                abbreviated(unaware)
            ),
            "Run this version of Milena on every node.",
        );
    }
}

fn check_topics(snapshot: &Snapshot, policy: &TopicPolicy, report: &mut Report) {
    let mut by_rule: BTreeMap<String, (String, Vec<&str>)> = BTreeMap::new();
    for (name, topic) in &snapshot.topics {
        if let Err(error) = &topic.configs {
            report.not_checked(CHECK, format!("the configs of topics: {error}"));
        }
        let replicas = Vec::from_iter(topic.partitions.values().map(|it| it.replicas.len()));
        for violation in violations(policy, name, &replicas, topic.configs.as_ref().ok()) {
            let (_, names) = by_rule
                .entry(violation.rule)
                .or_insert((violation.reason, Vec::new()));
            names.push(name);
        }
    }
    for (rule, (example, names)) in by_rule {
        let count = pluralize(names.len(), "topic is", "topics are");
        report.advice(
            CHECK,
            format!("{count} outside {rule} ({}): {example}.", abbreviated(names)),
            "Existing topics keep working. Change them, or add them to topic.policy.exempt.pattern.",
        );
    }
}
