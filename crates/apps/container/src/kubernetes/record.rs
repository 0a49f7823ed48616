//! The ConfigMap `NAME-cluster`, which records that the cluster exists, and what the chart has done to it.
//!
//! A pod creates it, not Helm. No upgrade, rollback or `helm template` can therefore change or recreate it. Only the
//! cluster id is required: a record from an earlier chart lacks the other keys.

use std::collections::BTreeSet;

use milena_base::BrokerId;
use serde_json::{Value, json};

use super::api::Api;
use super::{FORMAT_VERSION, Release, check_format, parse_ids};
use crate::variables::get;

const VERSION: &str = "formatVersion";
const CLUSTER_ID: &str = "clusterId";
/// The brokers that a scale-down may have cordoned. A cordon outlasts its broker, and applies again if the id returns.
const CORDONED: &str = "cordonedBrokers";
/// The cordoned brokers that a scale-down has emptied. `templates/checks.yaml` reads this key and the voters too.
const DRAINED: &str = "drainedBrokers";
/// The voters and the layout, for the time in which no StatefulSet has them as annotations.
pub const VOTERS: &str = "voters";
pub const LAYOUT: &str = "layout";
/// The last cluster-wide `min.insync.replicas` that came from the chart.
pub const MIN_ISR: &str = "minInsyncReplicas";
/// The ACLs that the chart has created, as JSON.
pub const ACLS: &str = "acls";

pub type Entry = (&'static str, String);

pub struct Record<'a> {
    pub api: &'a Api,
    /// The name of the release's objects.
    pub name: &'a str,
}

impl Record<'_> {
    fn path(&self) -> String {
        let resource = format!("configmaps/{}-cluster", self.name);
        self.api.path("api/v1", &resource)
    }

    fn read(&self) -> Result<Option<Value>, String> {
        let record = self.api.find(&self.path())?;
        let version = record.as_ref().and_then(|it| it["data"][VERSION].as_str());
        check_format(&format!("the ConfigMap {}-cluster", self.name), version)?;
        Ok(record)
    }

    /// Returns `None` if there is no record.
    pub fn cluster_id(&self) -> Result<Option<String>, String> {
        let id = |record: Value| {
            let id = record["data"][CLUSTER_ID].as_str();
            let id = id.filter(|id| !id.is_empty()).map(str::to_owned);
            id.ok_or_else(|| format!("the ConfigMap {}-cluster has no {CLUSTER_ID}", self.name))
        };
        self.read()?.map(id).transpose()
    }

    /// Creates the record unless it exists, and returns the id that it holds.
    pub fn propose(&self, cluster_id: &str, entries: &[Entry]) -> Result<String, String> {
        // If the namespace's quota of ConfigMaps is used up, the API server refuses even to create an existing one.
        if let Some(recorded) = self.cluster_id()? {
            return Ok(recorded);
        }
        let required = [
            (VERSION, FORMAT_VERSION.into()),
            (CLUSTER_ID, cluster_id.into()),
        ];
        // Argo CD prunes unknown objects that have the usual labels of a release, so the record has none of them.
        let record = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": format!("{}-cluster", self.name), "labels": {"milena/cluster": self.name}},
            "data": data(&[&required[..], entries].concat()),
        });
        self.api
            .create(&self.api.path("api/v1", "configmaps"), &record)?;
        self.cluster_id()?.ok_or_else(|| self.missing())
    }

    /// Deletes the record if it is that of another cluster.
    pub fn delete_unless(&self, cluster_id: &str) -> Result<(), String> {
        match self.read()? {
            Some(record) if record["data"][CLUSTER_ID] != cluster_id => {
                let uid = record["metadata"]["uid"].as_str().unwrap_or_default();
                self.api.delete(&self.path(), uid)
            }
            _ => Ok(()),
        }
    }

    fn missing(&self) -> String {
        format!(
            "the ConfigMap {}-cluster does not exist; restart a pod to restore it",
            self.name
        )
    }

    /// Returns `None` if the key or the record does not exist.
    pub fn get(&self, key: &str) -> Result<Option<String>, String> {
        let record = self.read()?.unwrap_or_default();
        Ok(record["data"][key].as_str().map(str::to_owned))
    }

    pub fn ids(&self, key: &str) -> Result<BTreeSet<BrokerId>, String> {
        parse_ids(&self.get(key)?.unwrap_or_default())
    }

    pub fn exists(&self) -> Result<bool, String> {
        Ok(self.read()?.is_some())
    }

    pub fn set(&self, entries: &[Entry]) -> Result<(), String> {
        self.read()?.ok_or_else(|| self.missing())?;
        self.api
            .merge(&self.path(), &json!({"data": data(entries)}))
    }

    pub fn cordoned(&self) -> Result<BTreeSet<BrokerId>, String> {
        self.ids(CORDONED)
    }

    /// An earlier chart recorded only the cordons. They are then the best evidence of a drain.
    pub fn drained(&self) -> Result<BTreeSet<BrokerId>, String> {
        let cordoned = self.cordoned()?;
        match self.get(DRAINED)? {
            Some(drained) => Ok(&parse_ids(&drained)? & &cordoned),
            None => Ok(cordoned),
        }
    }

    pub fn set_cordoned(
        &self,
        cordoned: &BTreeSet<BrokerId>,
        drained: &BTreeSet<BrokerId>,
    ) -> Result<(), String> {
        self.set(&[(CORDONED, list(cordoned)), (DRAINED, list(drained))])
    }
}

/// The entries that describe the nodes of a release.
pub fn topology(release: &Release) -> Vec<Entry> {
    let layout = get(release.environment, "MILENA_LAYOUT").map(|it| (LAYOUT, it.to_owned()));
    let voters = (VOTERS, list(&release.voters));
    layout.into_iter().chain([voters]).collect()
}

fn data(entries: &[Entry]) -> Value {
    entries.iter().cloned().collect()
}

fn list(ids: &BTreeSet<BrokerId>) -> String {
    let ids: Vec<String> = ids.iter().map(BrokerId::to_string).collect();
    ids.join(",")
}
