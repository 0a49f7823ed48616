//! Shows on standard error which topics a new pattern of the topic policy matches.

use milena_admin::configs::Configs;
use milena_admin::doctor::{abbreviated, pluralize};
use milena_admin::topic_policy::{PATTERN_SYNTAX, retention_on_full_warning};
use milena_cli::output::err;
use milena_client::configs::{Detail, TOPIC, describe_topics};
use milena_client::{Client, Error};
use milena_config::topic_policy::TopicPolicy;
use milena_config::{RETENTION_ON_FULL, keys};
use milena_protocol::Str;

use super::pairs::Added;
use super::policy_patterns::is_pattern;
use crate::shared::config_resources;

const PROTECTED: &str = keys::TOPIC_POLICY_PROTECTED_PATTERN.name();

/// The configs have already been changed, so an error here does not fail the command.
pub async fn report(client: &mut Client, added: &Added, is_at_controller: bool) {
    for (key, pattern) in added {
        if !is_pattern(key) || pattern.trim().is_empty() {
            continue;
        }
        if is_at_controller {
            err(format_args!(
                "The topics of {key}={pattern} were not checked: a controller does not list them.\n"
            ));
        } else if let Err(error) = report_pattern(client, key, pattern).await {
            err(format_args!(
                "The topics of {key}={pattern} were not checked: {error}\n"
            ));
        }
    }
}

async fn report_pattern(client: &mut Client, key: &str, pattern: &str) -> Result<(), Error> {
    // All patterns have the same syntax.
    let policy = TopicPolicy::read(|name| (name == PROTECTED).then_some(pattern));
    if !policy.invalid.is_empty() {
        return Err(Error::Config("it is not a valid regular expression".into()));
    }
    let mut topics = config_resources::names(client, TOPIC).await?;
    let total = pluralize(topics.len(), "topic", "topics");
    topics.retain(|name| policy.is_protected(name));
    let summary = format!("{key}={pattern} matches {} of {total}", topics.len());
    if topics.is_empty() {
        err(format_args!("{summary}. {PATTERN_SYNTAX}\n"));
        return Ok(());
    }
    err(format_args!("{summary}: {}.\n", abbreviated(&topics)));
    if key == PROTECTED {
        report_retention_on_full(client, topics).await?;
    }
    Ok(())
}

async fn report_retention_on_full(client: &mut Client, topics: Vec<String>) -> Result<(), Error> {
    let names = Vec::from_iter(topics.into_iter().map(Str::from));
    let mut enabled = Vec::new();
    let mut unchecked = Vec::new();
    for result in describe_topics(client, &names, Some(&[RETENTION_ON_FULL]), Detail::Value).await?
    {
        let name = result.resource_name.to_string();
        if result.error_code != 0 {
            unchecked.push(name);
        } else if Configs::from_iter(result.configs).boolean(RETENTION_ON_FULL) == Some(true) {
            enabled.push(name);
        }
    }
    if !enabled.is_empty() {
        err(format_args!("{}\n", retention_on_full_warning(&enabled)));
    }
    if !unchecked.is_empty() {
        err(format_args!(
            "{RETENTION_ON_FULL} could not be read for {}.\n",
            abbreviated(unchecked)
        ));
    }
    Ok(())
}
