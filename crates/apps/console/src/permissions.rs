//! What the user may do, so that pages leave out the rest. This is only a convenience: the brokers enforce the ACLs.

use std::time::{Duration, Instant};

use milena_base::acl::AclOperation;
use milena_client::{Client, Target, metadata_request};
use milena_protocol::{DescribeClusterRequest, MetadataRequest, Str};
use tokio::time::timeout;

use crate::session::Session;

const TIMEOUT: Duration = Duration::from_secs(1);
const CACHE_TIME: Duration = Duration::from_secs(30);
/// The pages of the navigation bar that need a permission on the cluster.
const CLUSTER_PAGES: [(&str, AclOperation); 6] = [
    ("/clients", AclOperation::Describe),
    ("/users", AclOperation::Describe),
    ("/rights", AclOperation::Describe),
    ("/quotas", AclOperation::DescribeConfigs),
    ("/balance", AclOperation::Describe),
    ("/work", AclOperation::Describe),
];
/// The values of `data-needs`, by which the style sheet hides a part of a topic's pages.
const TOPIC_OPERATIONS: [(&str, AclOperation); 6] = [
    ("read", AclOperation::Read),
    ("write", AclOperation::Write),
    ("alter", AclOperation::Alter),
    ("delete", AclOperation::Delete),
    ("describe-configs", AclOperation::DescribeConfigs),
    ("alter-configs", AclOperation::AlterConfigs),
];

/// The bit sets of KIP-430. If one is unknown, nothing is left out.
#[derive(Clone, Copy, Default)]
pub struct Permissions {
    cluster: Option<i32>,
    topic: Option<i32>,
}

impl Permissions {
    /// `topic` is the topic that the page is about.
    pub async fn fetch(session: &Session, client: &mut Client, topic: Option<&str>) -> Permissions {
        let mut permissions = Permissions::cached(session);
        if session.user.is_none() {
            return permissions;
        }
        if session
            .cluster_operations()
            .is_none_or(|(at, _)| at.elapsed() > CACHE_TIME)
        {
            permissions.cluster = timeout(TIMEOUT, cluster_operations(client))
                .await
                .ok()
                .flatten();
            *session.cluster_operations() = Some((Instant::now(), permissions.cluster));
        }
        if let Some(topic) = topic {
            permissions.topic = timeout(TIMEOUT, topic_operations(client, topic))
                .await
                .ok()
                .flatten();
        }
        permissions
    }

    pub fn cached(session: &Session) -> Permissions {
        let cluster = session.cluster_operations().and_then(|(_, bits)| bits);
        Permissions {
            cluster,
            topic: None,
        }
    }

    pub fn may_describe_cluster(self) -> bool {
        allows(self.cluster, AclOperation::Describe)
    }

    pub fn may_open(self, path: &str) -> bool {
        let mut needed = CLUSTER_PAGES.iter().filter(|(page, _)| *page == path);
        needed.all(|(_, operation)| allows(self.cluster, *operation))
    }

    /// The operations that are denied on the topic, separated by spaces.
    pub fn denied_on_topic(self) -> Option<String> {
        let denied = TOPIC_OPERATIONS
            .iter()
            .filter(|(_, it)| !allows(self.topic, *it));
        let names = Vec::from_iter(denied.map(|(name, _)| *name));
        (!names.is_empty()).then(|| names.join(" "))
    }
}

/// Brokers return a negative number if they have not determined the operations.
fn allows(bits: Option<i32>, operation: AclOperation) -> bool {
    bits.is_none_or(|bits| bits < 0 || bits & (1 << operation.code()) != 0)
}

async fn cluster_operations(client: &mut Client) -> Option<i32> {
    let request = DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    let response = client.call_once(Target::Any, &request).await.ok()?;
    (response.error_code == 0).then_some(response.cluster_authorized_operations)
}

async fn topic_operations(client: &mut Client, topic: &str) -> Option<i32> {
    let request = MetadataRequest {
        include_topic_authorized_operations: true,
        allow_auto_topic_creation: false,
        ..metadata_request(Some(&[Str::copy(topic)]))
    };
    let topic = client
        .call_once(Target::Any, &request)
        .await
        .ok()?
        .topics
        .pop()?;
    (topic.error_code == 0).then_some(topic.topic_authorized_operations)
}
