//! The StatefulSets and pods of a release.
//!
//! The StatefulSet controller stops a pod as soon as those with higher ordinals are ready. The first hook therefore
//! holds the StatefulSets, by setting their strategy to `OnDelete`, and the second one releases them after it has
//! replaced the pods. The chart does not render the strategy, so Helm leaves it alone, and `kubectl rollout` works
//! between upgrades.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, Timestamp, UtcTime, Uuid};
use serde_json::{Value, json};

use super::api::Api;
use super::{FIRST_CONTROLLER_ID, Release, node_id};
use crate::warn;

/// The value is `FIRST TOKEN`. The upgrade waits for the pods from ordinal `FIRST` on, even if it does not restart
/// them. The token differs for each upgrade.
const HOLD: &str = "milena/hold";
/// The operator's override for the current or next upgrade.
const FORCE: &str = "milena/force-restart";

pub struct Workloads<'a> {
    pub release: &'a Release<'a>,
    pub api: &'a Api,
}

pub struct StatefulSet {
    pub name: String,
    /// The id of the node with ordinal 0.
    pub first_node: BrokerId,
    pub object: Value,
}

#[derive(Clone, Debug, Default)]
pub struct Pod {
    pub name: String,
    pub uid: String,
    pub revision: String,
    pub is_ready: bool,
    pub is_terminating: bool,
}

impl StatefulSet {
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.object["metadata"]["annotations"][key].as_str()
    }

    pub fn hold(&self) -> Option<&str> {
        self.annotation(HOLD)
    }

    pub fn is_forced(&self) -> bool {
        self.annotation(FORCE) == Some("true")
    }

    pub fn replicas(&self) -> i32 {
        let replicas = self.object["spec"]["replicas"].as_i64();
        replicas.and_then(|it| it.try_into().ok()).unwrap_or(0)
    }

    pub fn nodes(&self) -> impl DoubleEndedIterator<Item = BrokerId> {
        self.nodes_from(0)
    }

    fn nodes_from(&self, ordinal: i32) -> impl DoubleEndedIterator<Item = BrokerId> {
        (ordinal..self.replicas()).map(|ordinal| BrokerId(self.first_node.0 + ordinal))
    }

    /// The nodes that the upgrade has added.
    pub fn new_nodes(&self) -> impl Iterator<Item = BrokerId> {
        let first = self
            .hold()
            .and_then(|it| it.split(' ').next()?.parse().ok());
        self.nodes_from(first.unwrap_or(0))
    }

    /// The revision of the current pod template, if the controller has seen that template.
    pub fn revision(&self) -> Option<&str> {
        let status = &self.object["status"];
        let is_current = status["observedGeneration"] == self.object["metadata"]["generation"];
        status["updateRevision"].as_str().filter(|_| is_current)
    }
}

impl Workloads<'_> {
    fn path(&self, set: &str) -> String {
        let resource = format!("statefulsets/{set}");
        self.api.path("apis/apps/v1", &resource)
    }

    /// The StatefulSets that exist, with the brokers' first.
    pub fn sets(&self) -> Result<Vec<StatefulSet>, String> {
        let name = self.release.name;
        let mut names = vec![(name.to_owned(), BrokerId(0))];
        if self.release.voters.contains(&FIRST_CONTROLLER_ID) {
            names.push((format!("{name}-controller"), FIRST_CONTROLLER_ID));
        }
        let mut sets = Vec::new();
        for (name, first_node) in names {
            sets.extend(self.set(name, first_node)?);
        }
        Ok(sets)
    }

    pub fn set(&self, name: String, first_node: BrokerId) -> Result<Option<StatefulSet>, String> {
        let object = self.api.find(&self.path(&name))?;
        let object = object.filter(|it| it["metadata"]["deletionTimestamp"].is_null());
        Ok(object.map(|object| StatefulSet {
            name,
            first_node,
            object,
        }))
    }

    /// The objects of the release by node id. Their names are those of the pods after `prefix`.
    fn list(&self, resource: &str, prefix: &str) -> Result<BTreeMap<BrokerId, Value>, String> {
        let name = self.release.name;
        let query = format!("{resource}?labelSelector=milena/cluster%3D{name}");
        let list = self.api.get(&self.api.path("api/v1", &query))?;
        let items = list["items"].as_array().into_iter().flatten();
        let with_id = |item: &Value| {
            let pod = item["metadata"]["name"].as_str()?.strip_prefix(prefix)?;
            Some((node_id(name, pod).ok()?, item.clone()))
        };
        Ok(items.filter_map(with_id).collect())
    }

    pub fn pods(&self) -> Result<BTreeMap<BrokerId, Pod>, String> {
        let pods = self.list("pods", "")?;
        Ok(pods.iter().map(|(id, it)| (*id, pod(it))).collect())
    }

    /// The nodes that have a volume.
    pub fn volumes(&self) -> Result<BTreeSet<BrokerId>, String> {
        let claims = self.list("persistentvolumeclaims", "data-")?;
        Ok(claims.into_keys().collect())
    }

    pub fn delete(&self, pod: &Pod) -> Result<(), String> {
        let path = self.api.path("api/v1", &format!("pods/{}", pod.name));
        self.api.delete(&path, &pod.uid)
    }

    /// Keeps Kubernetes from replacing pods. `first_new` is the lowest ordinal that the upgrade waits for in any case.
    pub fn hold(&self, set: &StatefulSet, first_new: i32) -> Result<(), String> {
        let token = Uuid::random(&mut self.release.binary.prng()?);
        let patch = json!({
            "metadata": {"annotations": {HOLD: format!("{first_new} {token}")}},
            "spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}},
        });
        self.api.merge(&self.path(&set.name), &patch)
    }

    /// Fails if the StatefulSet has changed since it was read, because the next upgrade may have begun.
    pub fn end_hold(&self, set: &StatefulSet) -> Result<(), String> {
        let version = &set.object["metadata"]["resourceVersion"];
        let patch = json!({
            "metadata": {"resourceVersion": version, "annotations": {HOLD: null, FORCE: null}},
            "spec": {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}},
        });
        self.api.merge(&self.path(&set.name), &patch)
    }

    /// Logs a warning, and attaches it to the brokers' StatefulSet, because Helm deletes the log of a successful hook.
    pub fn warn(&self, reason: &str, message: &str) {
        warn(message);
        if let Err(error) = self.create_event(reason, message) {
            warn(&error);
        }
    }

    fn create_event(&self, reason: &str, message: &str) -> Result<(), String> {
        let name = self.release.name;
        let set = self.api.find(&self.path(name))?.unwrap_or_default();
        let now = UtcTime::from_timestamp(Timestamp(milena_client::now_millis()));
        let now = format!("{}T{}Z", now.date(), now.clock());
        let event = json!({
            "metadata": {"generateName": format!("{name}-")},
            "involvedObject": {
                "apiVersion": "apps/v1",
                "kind": "StatefulSet",
                "namespace": self.api.namespace,
                "name": name,
                "uid": set["metadata"]["uid"],
            },
            "source": {"component": "milena"},
            "type": "Warning",
            "reason": reason,
            "message": message,
            "count": 1,
            "firstTimestamp": now,
            "lastTimestamp": now,
        });
        self.api.create(&self.api.path("api/v1", "events"), &event)
    }
}

fn pod(object: &Value) -> Pod {
    let metadata = &object["metadata"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut conditions = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    let is_terminating = !metadata["deletionTimestamp"].is_null();
    Pod {
        name: text(&metadata["name"]),
        uid: text(&metadata["uid"]),
        revision: text(&metadata["labels"]["controller-revision-hash"]),
        is_ready: !is_terminating
            && conditions.any(|it| it["type"] == "Ready" && it["status"] == "True"),
        is_terminating,
    }
}
