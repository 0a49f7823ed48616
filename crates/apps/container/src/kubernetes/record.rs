//! The ConfigMap `NAME-cluster`, which records that the cluster exists.
//!
//! A pod creates it, not Helm. No upgrade, rollback or `helm template` can therefore change or recreate it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::api::Api;
use super::{FORMAT_VERSION, check_format, parse_ids};

const VERSION: &str = "formatVersion";
const CLUSTER_ID: &str = "clusterId";
/// The brokers that a scale-down may have cordoned. A cordon outlasts its broker, and applies again if the id returns.
const CORDONED: &str = "cordonedBrokers";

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

    /// Returns `None` if there is no record.
    pub fn cluster_id(&self) -> Result<Option<String>, String> {
        let record = self.api.find(&self.path())?;
        record.map(|record| self.id_in(&record)).transpose()
    }

    fn check(&self, record: &Value) -> Result<(), String> {
        let what = format!("the ConfigMap {}-cluster", self.name);
        check_format(&what, record["data"][VERSION].as_str())
    }

    fn id_in(&self, record: &Value) -> Result<String, String> {
        self.check(record)?;
        let id = record["data"][CLUSTER_ID].as_str();
        let id = id.filter(|id| !id.is_empty()).map(str::to_owned);
        id.ok_or_else(|| format!("the ConfigMap {}-cluster has no {CLUSTER_ID}", self.name))
    }

    /// Creates the record unless it exists, and returns the id that it holds.
    pub fn propose(&self, cluster_id: &str) -> Result<String, String> {
        // If the namespace's quota of ConfigMaps is used up, the API server refuses even to create an existing one.
        if let Some(recorded) = self.cluster_id()? {
            return Ok(recorded);
        }
        // Argo CD prunes unknown objects that have the usual labels of a release, so the record has none of them.
        let record = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": format!("{}-cluster", self.name), "labels": {"milena/cluster": self.name}},
            "data": {VERSION: FORMAT_VERSION, CLUSTER_ID: cluster_id},
        });
        self.api
            .create(&self.api.path("api/v1", "configmaps"), &record)?;
        self.id_in(&self.api.get(&self.path())?)
    }

    pub fn cordoned(&self) -> Result<BTreeSet<i32>, String> {
        let record = self.api.get(&self.path())?;
        self.check(&record)?;
        parse_ids(record["data"][CORDONED].as_str().unwrap_or_default())
    }

    pub fn set_cordoned(&self, brokers: &BTreeSet<i32>) -> Result<(), String> {
        let ids: Vec<String> = brokers.iter().map(i32::to_string).collect();
        let patch = json!({"data": {CORDONED: ids.join(",")}});
        self.api.merge(&self.path(), &patch)
    }
}
