//! Lets a new node replace a cluster's only node that was killed, as after `docker rm -f`.
//!
//! A killed node cannot record that it was the only one, so it does that in advance. Every other node removes the
//! record when it registers, and always raises the znode's version. The only node writes the record with the version
//! that it read before it looked for others, so a record never outlives the arrival of a second node.

use milena_zookeeper::Tree;
use milena_zookeeper::nodes::{self, Cluster, OnlyNode};

use super::entry::{
    Member, MembershipError, NewNode, TRIES_MAX, contention_error, read_cluster, set, was_applied,
};

/// The record of the cluster's only node, if `new_node` advertises the same addresses.
pub(super) fn predecessor<'a>(cluster: &'a Cluster, new_node: &NewNode) -> Option<&'a OnlyNode> {
    let only_node = cluster.only_node.as_ref();
    only_node.filter(|node| Some(&node.advertised) == new_node.advertised.as_ref())
}

impl Member {
    /// Records that this is the cluster's only node, with these advertised addresses. With `None`, or if another node is
    /// running, it removes the record.
    pub(super) fn set_only_node(
        &self,
        tree: &mut dyn Tree,
        advertised: Option<&str>,
    ) -> Result<(), MembershipError> {
        for _ in 0..TRIES_MAX {
            let known = read_cluster(tree)?.filter(|(cluster, _)| cluster.id == self.cluster_id);
            let Some((cluster, version)) = known else {
                return Ok(());
            };
            let is_alone = tree.children(nodes::RUNNING, false)? == [self.node.to_string()];
            let only_node = advertised.filter(|_| is_alone).map(|advertised| OnlyNode {
                id: self.node,
                advertised: advertised.to_owned(),
                host: self.running.host.clone(),
                port: self.running.port,
            });
            if only_node == cluster.only_node || write(tree, cluster, only_node, version)? {
                return Ok(());
            }
        }
        Err(contention_error())
    }

    /// Removes the record of another node. This node must already be registered as running. Its own record stays, in
    /// case it is killed again before it has read its metadata.
    pub(super) fn revoke_only_node(&self, tree: &mut dyn Tree) -> Result<(), MembershipError> {
        for _ in 0..TRIES_MAX {
            let known = read_cluster(tree)?.filter(|(cluster, _)| cluster.id == self.cluster_id);
            let Some((cluster, version)) = known else {
                return Ok(());
            };
            let is_own = cluster
                .only_node
                .as_ref()
                .is_some_and(|node| node.id == self.node);
            if is_own || write(tree, cluster, None, version)? {
                return Ok(());
            }
        }
        Err(contention_error())
    }
}

fn write(
    tree: &mut dyn Tree,
    mut cluster: Cluster,
    only_node: Option<OnlyNode>,
    version: i32,
) -> Result<bool, MembershipError> {
    cluster.only_node = only_node;
    was_applied(tree.call(set(nodes::CLUSTER, cluster.write(), version)))
}
