//! A console or schema registry that is configured but stays off, because its users could not log in.

use milena_admin::doctor::Report;
use milena_base::BrokerId;
use milena_config::{NoLoginListener, NodeConfig};

use crate::commands::doctor::cluster::Cluster;

const SUBJECT: &str = "services";

pub fn check(cluster: &Cluster, report: &mut Report) {
    for broker in cluster.snapshot.brokers.values() {
        let Ok(configs) = &broker.configs else {
            continue;
        };
        let setting = |listener: Option<&str>, key: &str| {
            let listener_key =
                listener.map(|name| format!("listener.name.{}.{key}", name.to_lowercase()));
            let value = listener_key
                .and_then(|listener_key| configs.value(&listener_key))
                .or(configs.value(key));
            value.map(str::to_owned)
        };
        check_node(broker.id, setting, report);
    }
}

pub fn check_file(config: &NodeConfig, report: &mut Report) {
    check_node(
        config.node_id(),
        |listener, key| config.setting(listener, key),
        report,
    );
}

fn check_node(
    id: BrokerId,
    setting: impl Fn(Option<&str>, &str) -> Option<String>,
    report: &mut Report,
) {
    let Some(found) = NoLoginListener::find(&setting) else {
        return;
    };
    // The message of a service that is configured, unless the check of the file has already reported it.
    let message = |key: &str, service: &str, report: &Report| {
        setting(None, key).filter(|address| !address.trim().is_empty())?;
        let message = format!(
            "The {service} of broker {id} stays off: {}.",
            found.reason()
        );
        let is_known = report
            .findings
            .iter()
            .any(|finding| finding.message == message);
        (!is_known).then_some(message)
    };
    if let Some(message) = message("schema.registry.listener", "schema registry", report) {
        report.problem(SUBJECT, message, NoLoginListener::REMEDY);
    }
    // No client depends on the console, and the container enables it by default.
    if let Some(message) = message("console.listener", "console", report) {
        report.advice(SUBJECT, message, NoLoginListener::REMEDY);
    }
}
