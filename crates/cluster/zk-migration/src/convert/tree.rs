//! Reads all of Apache Kafka's metadata from ZooKeeper.

use std::collections::BTreeMap;
use std::fmt;

use milena_zookeeper::json::TopicJson;
use milena_zookeeper::nodes::{
    ADDRESSES, BROKER_CONFIGS, BROKER_TOPICS, CLIENTS, CLUSTER_ID, CONSUMERS, DELETIONS,
    LITERAL_ACLS, PREFIXED_ACLS, PRODUCER_IDS, REASSIGNMENTS, TOKENS, TOPIC_CONFIGS, USERS,
};
use milena_zookeeper::{Code, Request, Response, Tree};
use serde::de::DeserializeOwned;

/// A znode.
#[derive(Clone, Default)]
pub struct OldNode {
    pub data: Vec<u8>,
    pub version: i32,
    pub created_zxid: i64,
}

/// All relevant znodes by path. Some contain secrets, so the tree is never printed.
#[derive(Clone, Default)]
pub struct OldTree(pub BTreeMap<String, OldNode>);

/// A znode that could not be read. Its content is unknown, so the rest of the tree must not be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreeReadError {
    pub path: String,
    pub code: Code,
}

impl fmt::Display for TreeReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code {
            Code::NoAuth => write!(
                f,
                "this node is not authorized to read {}: use the same ZooKeeper credentials as the old brokers",
                self.path
            ),
            code => write!(f, "{}: {code}", self.path),
        }
    }
}

impl OldTree {
    /// Reads the tree in a few rounds, each of which waits for ZooKeeper once.
    pub fn read(tree: &mut dyn Tree) -> Result<OldTree, TreeReadError> {
        let mut reader = TreeReader {
            tree,
            nodes: OldTree::default(),
        };
        let single = [CLUSTER_ID, PRODUCER_IDS, REASSIGNMENTS];
        reader.get(single.map(str::to_owned).to_vec())?;
        let topics = reader.children(&[BROKER_TOPICS.to_owned()])?;
        reader.get(topics)?;
        let states = reader.nodes.states();
        reader.get(states)?;
        let folders = [
            TOPIC_CONFIGS,
            BROKER_CONFIGS,
            CLIENTS,
            ADDRESSES,
            TOKENS,
            DELETIONS,
        ];
        let listed = reader.children(&folders.map(str::to_owned))?;
        reader.get(listed)?;
        let users = reader.children(&[USERS.to_owned()])?;
        let clients: Vec<String> = users.iter().map(|user| format!("{user}/clients")).collect();
        reader.get(users)?;
        let clients = reader.children(&clients)?;
        reader.get(clients)?;
        let types = reader.children(&[LITERAL_ACLS, PREFIXED_ACLS].map(str::to_owned))?;
        let resources = reader.children(&types)?;
        reader.get(resources)?;
        let groups = reader.children(&[CONSUMERS.to_owned()])?;
        let offsets: Vec<String> = groups.iter().map(|g| format!("{g}/offsets")).collect();
        let offsets = reader.children(&offsets)?;
        reader.get(offsets)?;
        Ok(reader.nodes)
    }

    /// The paths of all partition states. Invalid topics are reported during conversion.
    fn states(&self) -> Vec<String> {
        let mut states = Vec::new();
        for (name, node) in self.children(BROKER_TOPICS) {
            if let Ok(topic) = milena_stored_json::parse::<TopicJson>(&node.data) {
                states.extend(topic.partitions.keys().map(|index| state_path(name, index)));
            }
        }
        states
    }

    /// All descendants of a znode, by relative path.
    pub(super) fn descendants(&self, folder: &str) -> impl Iterator<Item = (&str, &OldNode)> {
        let prefix = format!("{folder}/");
        let length = prefix.len();
        let from = self.0.range(prefix.clone()..);
        let descendants = from.take_while(move |(path, _)| path.starts_with(&prefix));
        descendants.map(move |(path, node)| (&path[length..], node))
    }

    /// The direct children of a znode, by name.
    pub(super) fn children(&self, folder: &str) -> impl Iterator<Item = (&str, &OldNode)> {
        self.descendants(folder)
            .filter(|(name, _)| !name.contains('/'))
    }

    /// The JSON of a znode, or `None` if the znode is missing, empty or null.
    pub(super) fn json<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, String> {
        let has_value =
            |node: &&OldNode| !node.data.is_empty() && node.data.trim_ascii() != b"null";
        let node = self.0.get(path).filter(has_value);
        node.map(|node| parse(path, node)).transpose()
    }
}

/// Parses the JSON of a znode. An empty znode counts as an object without fields.
pub(super) fn parse<T: DeserializeOwned>(path: &str, node: &OldNode) -> Result<T, String> {
    let data: &[u8] = if node.data.is_empty() {
        b"{}"
    } else {
        &node.data
    };
    milena_stored_json::parse(data).map_err(|_| invalid_znode(path))
}

pub(super) fn invalid_znode(path: &str) -> String {
    format!("{path} in ZooKeeper is not in the format that Apache Kafka brokers write")
}

pub(super) fn state_path(topic: &str, partition: &str) -> String {
    format!("{BROKER_TOPICS}/{topic}/partitions/{partition}/state")
}

struct TreeReader<'a> {
    tree: &'a mut dyn Tree,
    nodes: OldTree,
}

impl TreeReader<'_> {
    /// Reads these znodes, skipping those that do not exist.
    fn get(&mut self, paths: Vec<String>) -> Result<(), TreeReadError> {
        let request = |path: &String| Request::Get {
            path: path.clone(),
            watch: false,
        };
        let responses = self.tree.call_all(paths.iter().map(request).collect());
        for (path, response) in paths.into_iter().zip(responses) {
            match response {
                Ok(Response::Data(data, stat)) => {
                    let node = OldNode {
                        data: data.unwrap_or_default(),
                        version: stat.version,
                        created_zxid: stat.created_zxid,
                    };
                    self.nodes.0.insert(path, node);
                }
                Ok(_) | Err(Code::NoNode) => {}
                Err(code) => return Err(TreeReadError { path, code }),
            }
        }
        Ok(())
    }

    /// The paths of the direct children of these znodes.
    fn children(&mut self, folders: &[String]) -> Result<Vec<String>, TreeReadError> {
        let request = |path: &String| Request::Children {
            path: path.clone(),
            watch: false,
        };
        let responses = self.tree.call_all(folders.iter().map(request).collect());
        let mut paths = Vec::new();
        for (folder, response) in folders.iter().zip(responses) {
            match response {
                Ok(Response::Children(names, _)) => {
                    paths.extend(names.iter().map(|name| format!("{folder}/{name}")));
                }
                Ok(_) | Err(Code::NoNode) => {}
                Err(code) => {
                    let path = folder.clone();
                    return Err(TreeReadError { path, code });
                }
            }
        }
        Ok(paths)
    }
}
