//! Makes a changed `min.insync.replicas` take effect.
//!
//! The first controller stores the value of its file as a cluster-wide dynamic config, which overrides all files and
//! cannot be deleted. The record holds the value that came from the chart. A different one is the operator's.

use std::time::Duration;

use milena_admin::Snapshot;
use milena_admin::configs::{Change, Configs, Level, Resource, alter_one};
use milena_config::ConfigSource;

use super::record::{MIN_ISR, Record};
use super::workloads::Workloads;
use super::{error_text, log};

pub const KEY: &str = "min.insync.replicas";
const TIMEOUT: Duration = Duration::from_secs(15);

/// Runs when all pods have the new file. A broker supplies the value, because only it can resolve a config provider.
pub fn apply(workloads: &Workloads, record: &Record) -> Result<(), String> {
    let release = workloads.release;
    let client = || release.broker_client(0..release.brokers()?);
    let snapshot =
        milena_client::run(Snapshot::take(&mut client()?, TIMEOUT)).map_err(error_text)?;
    let mut configs = snapshot.brokers.values().flat_map(|broker| &broker.configs);
    let declared = configs.find_map(value_in_file);
    let declared = declared.ok_or("no broker has described its configs")?;
    let stored = snapshot.default_configs.map_err(error_text)?;
    let stored = stored.set_at(Level::Cluster, KEY).map(str::trim);
    if let Some(stored) = stored.filter(|stored| *stored != declared) {
        if record.get(MIN_ISR)?.as_deref() != Some(stored) {
            let message = format!(
                "{KEY}={declared} has no effect, because the cluster-wide value is {stored}. Change that with kafka-configs."
            );
            workloads.warn("ConfigOverridden", &message);
            return Ok(());
        }
        let change = Change::Set(declared.into());
        milena_client::run(alter_one(&mut client()?, Resource::Cluster, KEY, change))
            .map_err(error_text)?;
        log(format_args!("{KEY} is now {declared}."));
    }
    record.set(&[(MIN_ISR, declared.into())])
}

fn value_in_file(configs: &Configs) -> Option<&str> {
    let mut synonyms = configs.0.get(KEY)?.synonyms.iter();
    let in_file = synonyms.find(|it| it.source == ConfigSource::StaticBroker.id())?;
    in_file.value.as_deref().map(str::trim)
}
