//! Keeps one backup from being continued by several new clusters.
//!
//! An operator who runs `milena restore` or `milena recover-quorum` on every node would create several clusters with
//! the same id and the same remote segments. The nodes share only the bucket. So each attempt writes a marker object
//! named `GENERATION.ROLES.NODE.STATE.TIME` when it begins and when it is done, and looks for those of the others. A
//! completed attempt blocks later ones. Of concurrent attempts that see each other, the lowest node id wins.
//!
//! A marker contains the ids of the topics that its restore has left out, one in a line after the version. Without any, it
//! has only a newline.
//!
//! A *generation* holds the backups of one history of a cluster. A restored cluster continues from one, and writes its
//! own backups to a new one.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, Timestamp, Uuid};
use milena_config::NodeConfig;
use milena_tiered::RemoteStorage;
use milena_tiered::store::ObjectInfo;

use super::{Backup, reject};
use crate::Error;
use crate::layout::list;

const VERSION: &str = "1";
const MARKER_BYTES_MAX: u64 = 64 << 20;
const BEGUN: &str = "begun";
const DONE: &str = "done";
/// An attempt that began longer ago than this and is not done counts as interrupted, and no longer competes.
const ATTEMPT_MS_MAX: i64 = 60_000;
/// An attempt that has seen no other is done within this time.
const COMPLETION_WAIT: Duration = Duration::from_secs(5);

/// This node's attempt to continue a generation.
pub struct Takeover<'a> {
    storage: &'a RemoteStorage,
    /// The start of the markers' keys, up to and including `GENERATION.`.
    prefix: String,
    generation: String,
    /// The letter `b` for the logs and `c` for the quorum. Separate nodes can restore them.
    roles: &'static str,
    node: BrokerId,
    is_repeated: bool,
    /// Whether this node's own completed attempt is no obstacle.
    may_redo: bool,
    /// The topics that the restore leaves out. A recovery has `None`.
    left_out: Option<BTreeSet<Uuid>>,
}

struct Marker {
    object: ObjectInfo,
    roles: String,
    node: BrokerId,
    is_done: bool,
    time: Timestamp,
}

/// The generation and the time that a marker names, if it shows that a broker has received the logs of that generation.
pub(super) fn with_restored_logs(marker: &str) -> Option<(&str, Timestamp)> {
    match marker.split('.').collect::<Vec<_>>()[..] {
        [generation, roles, _, DONE, time] if roles.contains('b') => {
            Some((generation, Timestamp(time.parse().unwrap_or(0))))
        }
        _ => None,
    }
}

/// The contents of a marker.
pub(super) fn encode_left_out(topics: &BTreeSet<Uuid>) -> String {
    if topics.is_empty() {
        return "\n".into();
    }
    let ids = Vec::from_iter(topics.iter().map(Uuid::to_string));
    format!("{VERSION}\n{}\n", ids.join("\n"))
}

pub(super) async fn read_left_out(
    storage: &RemoteStorage,
    marker: &ObjectInfo,
) -> Result<BTreeSet<Uuid>, Error> {
    if marker.size <= 1 {
        return Ok(BTreeSet::new());
    }
    let bytes = storage.store().get(&marker.key, MARKER_BYTES_MAX).await?;
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.lines();
    let is_known = lines.next() == Some(VERSION);
    let ids: Option<BTreeSet<Uuid>> = lines.map(|line| line.parse().ok()).collect();
    let ids = ids.filter(|_| is_known);
    ids.ok_or_else(|| Error::corrupt(&marker.key, "it is not a list of topics"))
}

impl<'a> Takeover<'a> {
    /// `is_repeated` is the flag `--again`. With it, all other attempts are ignored, whether completed or concurrent.
    pub fn new(
        storage: &'a RemoteStorage,
        backup: &Backup,
        config: &NodeConfig,
        is_repeated: bool,
    ) -> Takeover<'a> {
        Takeover {
            storage,
            prefix: backup.layout.restores(),
            generation: backup.generation.id.clone(),
            roles: match (config.is_broker(), config.is_controller()) {
                (true, true) => "bc",
                (true, false) => "b",
                (false, _) => "c",
            },
            node: config.node_id(),
            is_repeated,
            may_redo: false,
            left_out: Some(backup.excluded.clone()),
        }
    }

    /// A recovery writes only the quorum. It can be undone and repeated on the same node.
    pub fn of_quorum(self) -> Takeover<'a> {
        Takeover {
            roles: "c",
            left_out: None,
            may_redo: true,
            ..self
        }
    }

    /// For the last steps of a restore, which may have been interrupted after it was recorded as done.
    pub(super) fn resumed(self) -> Takeover<'a> {
        Takeover {
            may_redo: true,
            ..self
        }
    }

    /// Fails if another attempt is done, or if the node with the other role has left out other topics.
    pub async fn check(&self) -> Result<(), Error> {
        let is_other = |it: &Marker| it.is_done && !(self.may_redo && it.node == self.node);
        match self.markers().await?.into_iter().find(is_other) {
            Some(marker) if !self.is_repeated => reject(format!(
                "generation {} was already restored or recovered on node {}, and doing so again would make a second \
                 cluster with the same id. Format this node with --no-initial-controllers to join that one. Only if it \
                 can never start again, pass --again",
                self.generation, marker.node
            )),
            _ => self.compare_left_out().await,
        }
    }

    /// If only the broker left a topic out, it would be empty. If only the controller did, its logs would be deleted.
    async fn compare_left_out(&self) -> Result<(), Error> {
        let Some(left_out) = self.left_out.as_ref().filter(|_| self.roles.len() == 1) else {
            return Ok(());
        };
        let mut markers = self.all_markers().await?;
        markers.retain(|it| it.is_done);
        markers.sort_by_key(|it| it.time);
        // A restore is finished once both roles are done, and `--again` then begins another.
        let mut unpaired = None::<Marker>;
        for marker in markers {
            let is_first = unpaired.is_none_or(|it| it.roles == marker.roles);
            unpaired = (is_first && marker.roles.len() == 1).then_some(marker);
        }

        let Some(other) = unpaired.filter(|it| it.roles != self.roles) else {
            return Ok(());
        };
        if read_left_out(self.storage, &other.object).await? == *left_out {
            return Ok(());
        }
        let node = other.node;
        reject(format!(
            "the restore on node {node} has left out other topics than this one would. Use the same --exclude here, \
             or empty the directories of node {node}, and first restore it with this command's --exclude and --again"
        ))
    }

    /// Each attempt writes before it lists, so of two concurrent ones at least one sees the other.
    pub async fn begin(&self) -> Result<(), Error> {
        self.mark(BEGUN).await?;
        if !self.is_repeated && self.lowest_competitor().await?.is_some() {
            self.storage.runtime().sleep(COMPLETION_WAIT).await;
            if let Some(competitor) = self.lowest_competitor().await?.filter(|id| *id < self.node) {
                return reject(format!(
                    "node {competitor} is continuing the same generation: empty this node's directories, and format it \
                     with --no-initial-controllers to join that node"
                ));
            }
        }
        self.check().await
    }

    pub async fn complete(&self) -> Result<(), Error> {
        self.mark(DONE).await.map_err(|error| {
            Error::Local(format!(
                "this node is ready to start, but the bucket cannot record that: {error}"
            ))
        })
    }

    async fn lowest_competitor(&self) -> Result<Option<BrokerId>, Error> {
        let now = self.storage.runtime().now().wall;
        let is_competitor =
            |it: &Marker| it.node != self.node && now.0.saturating_sub(it.time.0) < ATTEMPT_MS_MAX;
        let competitors = self.markers().await?.into_iter().filter(is_competitor);
        Ok(competitors.map(|marker| marker.node).min())
    }

    async fn mark(&self, state: &str) -> Result<(), Error> {
        let prefix = &self.prefix;
        let roles = self.roles;
        let node = self.node;
        let now = self.storage.runtime().now().wall.0;
        let key = format!("{prefix}{roles}.{node}.{state}.{now}");
        let store = self.storage.store();
        let text = encode_left_out(self.left_out.as_ref().unwrap_or(&BTreeSet::new()));
        Ok(store.put(&key, Bytes::from(text)).await?)
    }

    /// The markers of this generation that share a role with this attempt.
    async fn markers(&self) -> Result<Vec<Marker>, Error> {
        let mut markers = self.all_markers().await?;
        markers.retain(|it| it.roles.chars().any(|role| self.roles.contains(role)));
        Ok(markers)
    }

    async fn all_markers(&self) -> Result<Vec<Marker>, Error> {
        let parse = |object: ObjectInfo| {
            let name = object.key.strip_prefix(&self.prefix)?;
            let [roles, node, state, time] = name.split('.').collect::<Vec<_>>()[..] else {
                return None;
            };
            Some(Marker {
                roles: roles.to_owned(),
                node: node.parse().ok()?,
                is_done: state == DONE,
                time: Timestamp(time.parse::<i64>().ok()?.max(0)),
                object,
            })
        };
        let objects = list(self.storage, &self.prefix).await?;
        Ok(objects.into_iter().filter_map(parse).collect())
    }
}
