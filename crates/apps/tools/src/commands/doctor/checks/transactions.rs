//! Hanging transactions: open in a partition, but unknown to every coordinator. They block `read_committed` consumers.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::Snapshot;
use milena_admin::doctor::{CommandLine, Report, abbreviated, pluralize};
use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_base::{BrokerId, ErrorCode, TopicPartition};
use milena_cli::transactions::{OpenTransaction, hanging, partitions_of};
use milena_client::{Connection, Error};
use milena_config::is_standard_authorizer;
use milena_protocol::{
    DescribeAclsRequest, DescribeTransactionsRequest, ListTransactionsRequest, Str,
};
use tokio::time::Instant;

use crate::commands::doctor::cluster::{Cluster, Probed, call, describe_transactions};
use crate::commands::doctor::probe::{LeaderPartitions, Probe, open_transactions};

const SUBJECT: &str = "transactions";
/// A transactional id, or the end of one, that no ACL is expected to match. Its first character must be unusual,
/// because a prefix such as `m` would otherwise grant it.
const UNUSED_ID: &str = "~milena-doctor";

/// Returns the old transactions that no coordinator knows. It fails unless every coordinator responds, because
/// aborting a transaction that is still alive would break its atomicity.
pub async fn confirm(
    snapshot: &Snapshot,
    probes: &BTreeMap<BrokerId, Probe>,
    deadline: Instant,
) -> Probed<Vec<OpenTransaction>> {
    let found = probes.values().flat_map(|probe| &probe.open_transactions);
    let open: Vec<OpenTransaction> = found.flatten().flatten().cloned().collect();
    let producers: BTreeSet<i64> = open.iter().map(|open| open.producer.producer_id).collect();
    if producers.is_empty() {
        return Ok(open);
    }
    if snapshot
        .partitions()
        .any(|(topic, _, partition)| topic == "__transaction_state" && partition.leader.is_none())
    {
        return Err("a transaction coordinator is offline".into());
    }
    let request = ListTransactionsRequest {
        duration_filter: -1,
        producer_id_filters: producers.into_iter().collect(),
        ..Default::default()
    };
    let mut expected: BTreeMap<i64, BTreeSet<TopicPartition>> = BTreeMap::new();
    for broker in snapshot.live_brokers() {
        let connection = probes
            .get(&broker.id)
            .and_then(|probe| probe.connection.as_ref());
        let connection =
            connection.ok_or_else(|| format!("broker {} is unreachable", broker.id))?;
        for state in describe_transactions(connection, &request, deadline).await? {
            expected
                .entry(state.producer_id)
                .or_default()
                .extend(partitions_of(&state));
        }
    }
    let suspects = hanging(open, &expected, |_| still_open(snapshot, probes, deadline)).await?;
    if !suspects.is_empty() && !may_describe_all_ids(probes, deadline).await? {
        return Err(format!(
            "a transaction is open in {}, and the user needs DESCRIBE on all transactional ids to find its coordinator",
            abbreviated(suspects.iter().map(|open| &open.topic_partition))
        ));
    }
    Ok(suspects)
}

/// Describes the producers again, on the brokers that had an open transaction.
async fn still_open(
    snapshot: &Snapshot,
    probes: &BTreeMap<BrokerId, Probe>,
    deadline: Instant,
) -> Probed<Vec<OpenTransaction>> {
    let mut open = Vec::new();
    for (id, probe) in probes {
        let mut earlier = probe.open_transactions.iter().flatten().flatten();
        if let (Some(connection), Some(_)) = (&probe.connection, earlier.next()) {
            let partitions = LeaderPartitions::for_broker(snapshot, *id);
            let later = open_transactions(connection, &partitions, deadline).await?;
            open.extend(later.into_iter().flatten());
        }
    }
    Ok(open)
}

/// ListTransactions silently omits the ids that the user may not describe. Their transactions would seem to hang.
async fn may_describe_all_ids(
    probes: &BTreeMap<BrokerId, Probe>,
    deadline: Instant,
) -> Probed<bool> {
    let connection = probes.values().find_map(|it| it.connection.as_ref());
    let connection = connection.ok_or("no broker is reachable")?;
    let ids = representative_ids(connection, deadline).await;
    let ids = ids.map_err(|reason| {
        format!("a transaction is open, and the ACLs that may hide its id cannot be read: {reason}")
    })?;
    let request = DescribeTransactionsRequest {
        transactional_ids: Vec::from_iter(ids),
    };
    let response = call(connection, &request, deadline).await?;
    let denied = ErrorCode::TransactionalIdAuthorizationFailed.code();
    let mut states = response.transaction_states.iter();
    Ok(states.all(|state| state.error_code != denied))
}

/// One id for each pattern of the ACLs, and one that matches none. Every id has the same ACLs as one of these.
async fn representative_ids(connection: &Connection, deadline: Instant) -> Probed<BTreeSet<Str>> {
    let request = DescribeAclsRequest {
        resource_type_filter: ResourceType::TransactionalId.code(),
        resource_name_filter: None,
        pattern_type_filter: PatternType::Any.code(),
        principal_filter: None,
        host_filter: None,
        operation: AclOperation::Any.code(),
        permission_type: Permission::Any.code(),
    };
    let response = call(connection, &request, deadline).await?;
    if response.error_code != ErrorCode::SecurityDisabled.code() {
        Error::check(response.error_code, None).map_err(|error| error.to_string())?;
    }
    let mut ids = BTreeSet::from([Str::from(UNUSED_ID)]);
    for resource in response.resources {
        let name = resource.resource_name;
        if resource.pattern_type == PatternType::Prefixed.code() {
            ids.insert(Str::from(format!("{name}{UNUSED_ID}")));
        } else {
            ids.insert(name);
        }
    }
    Ok(ids)
}

pub fn check(cluster: &Cluster, command: CommandLine<'_>, report: &mut Report) {
    for probe in cluster.probes.values() {
        super::successes(SUBJECT, &probe.open_transactions, report);
    }
    let hanging = match &cluster.hanging {
        Ok(hanging) => hanging,
        Err(reason) => return report.not_checked(SUBJECT, reason),
    };
    let Some(first) = hanging.first() else {
        return;
    };
    let TopicPartition { topic, partition } = &first.topic_partition;
    let start = first.producer.current_txn_start_offset;
    let abort = format!("abort --topic {topic} --partition {partition} --start-offset {start}");
    let abort = command("kafka-transactions", &abort);
    let remedy = if may_have_other_authorizer(&cluster.snapshot) {
        format!(
            "First run the doctor as a super user: an authorizer plugin can hide a healthy transaction, and aborting \
             that loses records. If it is still reported, abort it with `{abort}`."
        )
    } else {
        format!("Abort it with `{abort}`.")
    };
    report.problem(
        SUBJECT,
        format!(
            "{} a hanging transaction ({}), which blocks read_committed consumers.",
            pluralize(hanging.len(), "partition has", "partitions have"),
            abbreviated(hanging.iter().map(|open| &open.topic_partition))
        ),
        remedy,
    );
}

/// An authorizer other than Kafka's own can deny an id by rules that DescribeAcls does not return.
fn may_have_other_authorizer(snapshot: &Snapshot) -> bool {
    snapshot.live_brokers().any(|broker| match &broker.configs {
        Ok(configs) => {
            let class = configs.value("authorizer.class.name");
            class.is_some_and(|class| !class.is_empty() && !is_standard_authorizer(class))
        }
        Err(_) => true,
    })
}

#[cfg(test)]
mod tests {
    use milena_admin::fixtures::config;

    use super::*;

    fn remedy(authorizer: &'static str) -> String {
        let mut cluster = Cluster::healthy(1);
        for broker in cluster.snapshot.brokers.values_mut() {
            broker.configs = Ok(config("authorizer.class.name", authorizer));
        }
        cluster.hanging = Ok(vec![OpenTransaction {
            topic_partition: TopicPartition::new("t", 0),
            producer: Default::default(),
        }]);
        let mut report = Report::default();
        check(&cluster, &|_, arguments| arguments.to_owned(), &mut report);
        report.findings.remove(0).remedy
    }

    #[test]
    fn with_an_authorizer_plugin_a_super_user_must_confirm_before_an_abort() {
        for authorizer in [
            "",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "kafka.security.authorizer.AclAuthorizer",
            "kafka.security.auth.SimpleAclAuthorizer",
        ] {
            assert!(remedy(authorizer).starts_with("Abort it with"));
        }
        assert!(
            remedy("com.example.Authorizer").starts_with("First run the doctor as a super user")
        );
    }
}
