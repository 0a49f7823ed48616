//! Demotes a broker for maintenance, and ends demotions. The controller moves the leaderships.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::demotion_keys::{DEMOTED_BROKERS, DEMOTION_STATE};
use milena_base::{BrokerId, TopicPartition};
use milena_client::{Client, Error, Target};
use milena_protocol::DescribeClusterRequest;
use tokio::time::{Instant, sleep};

use crate::Snapshot;
use crate::configs::{self, Change, Changes, Resource};
use crate::reassignments::elect_preferred_leaders;
use crate::snapshot::{DemotedBroker, Partition};

/// The cause of a demotion by the operator.
pub const MANUAL: &str = "manual";
/// The cause of a demotion for lack of space.
pub(crate) const FULL_DISK: &str = "full-disk";

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the controller may take to move the leaderships.
const MOVE_TIMEOUT: Duration = Duration::from_secs(30);

/// The current demotions.
///
/// # Errors
/// Also if the cluster does not support demotions.
pub async fn list(client: &mut Client) -> Result<Vec<DemotedBroker>, Error> {
    let request = DescribeClusterRequest {
        include_demotions: true,
        ..Default::default()
    };
    let response = client
        .retry_within(
            "describeCluster",
            SNAPSHOT_TIMEOUT,
            async |client: &mut Client| {
                let connection = client.connection(Target::Any).await?;
                connection
                    .send(&request)?
                    .with_timeout(SNAPSHOT_TIMEOUT / 2)
                    .response()
                    .await
            },
        )
        .await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    response.demotions.ok_or_else(|| {
        let reason = "demotions need DESCRIBE on the cluster, and a current version of Milena on both the active \
                      controller and the broker that is contacted";
        Error::NotKnown(reason.to_owned())
    })
}

/// Demotes a broker and waits for its leaderships to move. Returns the partitions that no other broker can lead.
///
/// # Errors
/// If the broker is not registered, or the leaderships do not move in time.
pub async fn demote(client: &mut Client, broker: BrokerId) -> Result<Vec<TopicPartition>, Error> {
    list(client).await?;
    if !snapshot(client).await?.brokers.contains_key(&broker) {
        return Err(Error::NotKnown(format!(
            "broker {broker} is not registered"
        )));
    }
    let append = Change::Append(broker.to_string());
    configs::alter_one(client, Resource::Cluster, DEMOTED_BROKERS, append).await?;
    let deadline = Instant::now() + MOVE_TIMEOUT;
    loop {
        let snapshot = snapshot(client).await?;
        let is_successor = |id: &BrokerId| *id != broker && !snapshot.is_demoted(*id);
        let leads = |it: &Partition| it.leader == Some(broker);
        let movable = partitions(&snapshot, |it| leads(it) && it.isr.iter().any(is_successor));
        if movable.is_empty() {
            return Ok(partitions(&snapshot, leads));
        }
        if Instant::now() >= deadline {
            let count = crate::wording::pluralize(movable.len(), "partition", "partitions");
            let reason = format!(
                "broker {broker} is demoted, but still leads {count} that others could lead"
            );
            return Err(Error::NotKnown(reason));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Ends a broker's demotions, and elects it where it is the preferred replica and in sync. Returns whether it was
/// demoted.
pub async fn undo(client: &mut Client, broker: BrokerId) -> Result<bool, Error> {
    let all = list(client).await?;
    let manual = all.iter().filter(|it| *it.cause == *MANUAL).count();
    let change = |demotion: &DemotedBroker| match demotion.cause.as_str() {
        MANUAL if manual == 1 => (DEMOTED_BROKERS, Change::Delete),
        MANUAL => (DEMOTED_BROKERS, Change::Subtract(broker.to_string())),
        _ => (DEMOTION_STATE, Change::Delete),
    };
    let own = all.iter().filter(|it| it.broker_id == broker.0);
    let changes: BTreeMap<_, _> = own.map(change).collect();
    let was_demoted = !changes.is_empty();
    if was_demoted {
        configs::alter(client, &Changes::from([(Resource::Cluster, changes)])).await?;
    }

    // An earlier call may have been interrupted here, so the election does not depend on a demotion.
    let snapshot = snapshot(client).await?;
    let preferred = partitions(&snapshot, |it| it.replicas.first() == Some(&broker));
    elect_preferred_leaders(client, &preferred).await?;
    Ok(was_demoted)
}

async fn snapshot(client: &mut Client) -> Result<Snapshot, Error> {
    Snapshot::take_without_topic_configs(client, SNAPSHOT_TIMEOUT).await
}

fn partitions(snapshot: &Snapshot, matches: impl Fn(&Partition) -> bool) -> Vec<TopicPartition> {
    let found = snapshot.partitions().filter(|(.., it)| matches(it));
    found
        .map(|(topic, index, _)| TopicPartition::new(topic, index))
        .collect()
}
