//! Controllers that do not enforce the topic policy, and ACLs that deny something to a group.

use milena_admin::configs::Configs;
use milena_admin::doctor::{CommandLine, Report, abbreviated};
use milena_admin::{Snapshot, topic_policy};
use milena_base::BrokerId;
use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_client::configs::{BROKER, Detail, describe_request};
use milena_client::{Address, ClientConfig, Error};
use milena_config::keys;
use milena_protocol::{DescribeAclsRequest, Str};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::commands::doctor::cluster::{Cluster, Probed, call, open};

const POLICY: &str = "topic policy";
const ACLS: &str = "ACLs";

/// What the snapshot does not have.
#[derive(Debug, Default)]
pub struct Enforcement {
    /// Whether each voter enforces the topic policy. Empty if there is no policy.
    controllers: Vec<(BrokerId, Probed<bool>)>,
    /// The groups that have a DENY. `None` if no broker reads groups from tokens.
    denied_groups: Option<Probed<Vec<Str>>>,
}

pub async fn fetch(
    snapshot: &Snapshot,
    bootstrap: &Address,
    config: &ClientConfig,
    deadline: Instant,
) -> Enforcement {
    let of_brokers = snapshot.brokers.values().flat_map(|broker| &broker.configs);
    let mut names = of_brokers.flat_map(|configs| configs.0.keys());
    let has_groups =
        names.any(|key| key.ends_with(keys::SASL_OAUTHBEARER_GROUPS_CLAIM_NAME.name()));
    let denied_groups = async {
        if has_groups {
            Some(denied_groups(bootstrap, config, deadline).await)
        } else {
            None
        }
    };
    let (controllers, denied_groups) =
        tokio::join!(controllers(snapshot, config, deadline), denied_groups);
    Enforcement {
        controllers,
        denied_groups,
    }
}

async fn controllers(
    snapshot: &Snapshot,
    config: &ClientConfig,
    deadline: Instant,
) -> Vec<(BrokerId, Probed<bool>)> {
    let has_rules = snapshot
        .default_configs
        .as_ref()
        .is_ok_and(topic_policy::has_rules);
    let Some(quorum) = snapshot.quorum.as_ref().ok().filter(|_| has_rules) else {
        return Vec::new();
    };
    let mut tasks = JoinSet::new();
    for voter in &quorum.voters {
        let id = BrokerId(voter.replica_id);
        let node = quorum.nodes.iter().find(|node| node.node_id == id.0);
        let listener = node.and_then(|node| node.listeners.first());
        let address = listener.map(|it| Address::new(it.host.as_str(), it.port));
        // A combined node has already responded as a broker.
        let known = snapshot
            .brokers
            .get(&id)
            .and_then(|broker| broker.configs.clone().ok());
        let config = config.clone();
        tasks.spawn(async move {
            let configs = match known {
                Some(configs) => Ok(configs),
                None => cluster_configs(address, &config, deadline).await,
            };
            (id, configs.map(|it| topic_policy::read(&it).is_some()))
        });
    }
    let mut controllers = tasks.join_all().await;
    controllers.sort();
    controllers
}

async fn cluster_configs(
    address: Option<Address>,
    config: &ClientConfig,
    deadline: Instant,
) -> Probed<Configs> {
    let address = address.ok_or("its address is unknown")?;
    let connection = open(&address, ("controller", false), config, deadline).await;
    let connection = connection.map_err(|error| error.to_string())?;
    let request = describe_request(BROKER, &[Str::EMPTY], None, Detail::Value);
    let result = call(&connection, &request, deadline).await?.results.pop();
    let result = result.ok_or("it described no configs")?;
    Error::check(result.error_code, None).map_err(|error| error.to_string())?;
    Ok(result.configs.into_iter().collect())
}

async fn denied_groups(
    bootstrap: &Address,
    config: &ClientConfig,
    deadline: Instant,
) -> Probed<Vec<Str>> {
    let connection = open(bootstrap, ("bootstrap server", false), config, deadline).await;
    let connection = connection.map_err(|error| error.to_string())?;
    let request = DescribeAclsRequest {
        resource_type_filter: ResourceType::Any.code(),
        resource_name_filter: None,
        pattern_type_filter: PatternType::Any.code(),
        principal_filter: None,
        host_filter: None,
        operation: AclOperation::Any.code(),
        permission_type: Permission::Deny.code(),
    };
    let response = call(&connection, &request, deadline).await?;
    Error::check(response.error_code, None).map_err(|error| error.to_string())?;
    let acls = response
        .resources
        .into_iter()
        .flat_map(|resource| resource.acls);
    let mut groups = Vec::from_iter(
        acls.map(|acl| acl.principal)
            .filter(|it| it.starts_with("Group:")),
    );
    groups.sort();
    groups.dedup();
    Ok(groups)
}

pub fn check(cluster: &Cluster, command: CommandLine<'_>, report: &mut Report) {
    for (id, enforces) in &cluster.enforcement.controllers {
        match enforces {
            Ok(true) => {}
            Ok(false) => report.problem(
                POLICY,
                format!(
                    "Controller {id} is a node of Apache Kafka or of an older Milena. While it is active, a request that \
                     reaches it directly or through such a broker passes the topic policy."
                ),
                "Run this version of Milena on every node.",
            ),
            Err(reason) => report.not_checked(POLICY, format!("whether controller {id} enforces it: {reason}")),
        }
    }
    match &cluster.enforcement.denied_groups {
        Some(Ok(groups)) if !groups.is_empty() => report.advice(
            ACLS,
            format!("ACLs deny something to groups ({}). A node that does not know groups ignores them.", abbreviated(groups)),
            format!("Find them with `{}`, and replace them with narrower ALLOWs or with a DENY for each user.", command("kafka-acls", "--list")),
        ),
        Some(Err(reason)) => report.not_checked(ACLS, format!("whether a group has a DENY: {reason}")),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_without_the_policy_and_a_deny_for_a_group_are_reported() {
        let mut cluster = Cluster::healthy(1);
        let states = [Ok(true), Ok(false), Err("timed out".to_owned())];
        cluster.enforcement = Enforcement {
            controllers: (1..).map(BrokerId).zip(states).collect(),
            denied_groups: Some(Ok(vec!["Group:interns".into()])),
        };
        let mut report = Report::default();
        check(&cluster, &|tool, _| tool.to_owned(), &mut report);
        assert_eq!(report.findings.len(), 2);
        assert!(report.findings[0].message.starts_with("Controller 2 "));
        assert!(report.findings[1].message.contains("Group:interns"));
        assert!(report.unchecked[0].reason.contains("controller 3"));
    }
}
