//! Marks the topics that are protected, or that are outside the rules of `topic.policy.*`.

use std::collections::BTreeMap;

use maud::{Html, html};
use milena_admin::configs::Configs;
use milena_admin::topic_policy::{read, topic_keys, violations};
use milena_client::Client;
use milena_client::configs::{self, Detail};
use milena_config::topic_policy::{TopicPolicy, Violation};
use milena_protocol::Str;
use milena_protocol::metadata_response::MetadataResponseTopic;

/// What the rules say about some topics. It is empty if the user may describe the configs of none.
#[derive(Default)]
pub struct PolicyStatus {
    policy: TopicPolicy,
    violations: BTreeMap<Str, Vec<Violation>>,
}

impl PolicyStatus {
    /// Describes all topics together, and sends no request if there are none.
    pub async fn fetch(client: &mut Client, topics: &[&MetadataResponseTopic]) -> PolicyStatus {
        let names = Vec::from_iter(topics.iter().filter_map(|topic| topic.name.clone()));
        if names.is_empty() {
            return PolicyStatus::default();
        }
        let results =
            configs::describe_topics(client, &names, Some(&topic_keys()), Detail::Value).await;
        let results = results.into_iter().flatten();
        let configs: BTreeMap<Str, Configs> = results
            .map(|it| (it.resource_name, it.configs.into_iter().collect()))
            .collect();
        let Some(policy) = configs.values().find_map(read) else {
            return PolicyStatus::default();
        };
        let violations = topics.iter().filter_map(|topic| {
            let name = topic.name.as_ref()?;
            let replicas = Vec::from_iter(topic.partitions.iter().map(|it| it.replica_nodes.len()));
            Some((
                name.clone(),
                violations(&policy, name, &replicas, configs.get(name)),
            ))
        });
        PolicyStatus {
            violations: violations.collect(),
            policy,
        }
    }

    pub fn is_protected(&self, topic: &str) -> bool {
        self.policy.is_protected(topic)
    }

    fn violations(&self, topic: &str) -> &[Violation] {
        self.violations.get(topic).map_or(&[], Vec::as_slice)
    }

    /// Follows a topic's name in a list.
    pub fn badges(&self, topic: &str) -> Html {
        html! {
            @if self.is_protected(topic) { " " span.badge { "protected" } }
            @if !self.violations(topic).is_empty() { " " span.badge { "outside the policy" } }
        }
    }

    pub fn notices(&self, topic: &str) -> Html {
        html! {
            @if self.is_protected(topic) {
                p {
                    span.badge { "protected" }
                    " This topic cannot be deleted, truncated or given a shorter retention while it matches "
                    code { "topic.policy.protected.pattern" } "."
                }
            }
            @for violation in self.violations(topic) {
                p { span.badge { "outside the policy" } " " code { (violation.rule) } ": " (violation.reason) "." }
            }
        }
    }
}
