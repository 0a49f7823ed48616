//! Describes metadata changes in the server's log, so that an operator can see what changed and when.
//!
//! The lines are derived from the records of a decision, so the code that decides needs no logging. That happens before
//! the records are replayed, while the old state is still known, such as the name of a deleted topic. The caller adds
//! the principal that requested the change.
//!
//! One decision can change ten thousand partitions, so changes of one kind share a line of limited length. The values
//! of sensitive and unknown config keys are omitted.

use std::collections::BTreeMap;
use std::fmt::Display;

use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_base::{BrokerId, TopicIdPartition, Uuid};
use milena_config::Scope;
use milena_metadata::{
    ConfigResource, DEMOTION_STATE, Demotion, Demotions, LeaderRecoveryState, NO_LEADER,
    NO_LEADER_CHANGE, Partition,
};
use milena_protocol::{
    AccessControlEntryRecord, BrokerRegistrationChangeRecord, ClientQuotaRecord, ConfigRecord,
    DelegationTokenRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, Str,
};

use crate::Controller;
use crate::reassignment::has_caught_up;
use crate::state::ControllerState;

/// The maximum number of items listed in one line. The rest are only counted.
const NAMED_MAX: usize = 100;
/// The maximum number of partitions listed per topic.
const PARTITIONS_NAMED_MAX: usize = 5;

/// One line for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    pub text: String,
    /// Whether records may be lost, a reassignment waits, or a broker is *sick*, which means running with a bad disk or network.
    pub is_warning: bool,
}

impl Controller {
    /// The lines for records that will be replayed next.
    pub fn log_lines(&self, records: &[(MetadataRecord, i16)]) -> Vec<LogLine> {
        let mut change_log = ChangeLog::default();
        let has_longest_log = |key, replica| self.has_longest_of_all_logs(key, replica);
        for (record, _) in records {
            change_log.record(&self.state, record, &has_longest_log);
        }
        change_log.lines(&self.state)
    }
}

/// The new partitions of a topic.
#[derive(Default)]
struct Added {
    name: Str,
    /// Whether the topic is new, too.
    is_new: bool,
    partitions: usize,
    replicas: usize,
}

type ReplicaCheck<'a> = dyn Fn(TopicIdPartition, BrokerId) -> bool + 'a;

/// Partitions by topic.
type Partitions = BTreeMap<Str, Vec<i32>>;

#[derive(Default)]
struct ChangeLog {
    /// In the order of the records.
    added: Vec<(Uuid, Added)>,
    deleted: Vec<String>,
    configs: Vec<(ConfigResource, Vec<String>)>,
    quotas: Vec<String>,
    users: Vec<String>,
    acls: Vec<String>,
    tokens: Vec<String>,
    features: Vec<String>,
    brokers: Vec<String>,
    /// Partitions by their new leader.
    by_leader: BTreeMap<i32, Partitions>,
    unclean: Partitions,
    /// Elections that are formally unclean, although no replica has more records than the new leader.
    recovered: Partitions,
    reassigned: Vec<String>,
    /// Reassignments that begin to wait, so that the ISR keeps its minimum.
    postponed: Partitions,
    demotions: Vec<LogLine>,
}

impl ChangeLog {
    fn record(
        &mut self,
        state: &ControllerState,
        record: &MetadataRecord,
        has_longest_log: &ReplicaCheck<'_>,
    ) {
        use MetadataRecord as R;
        match record {
            R::Topic(r) => {
                let added = self.added(r.topic_id, &r.name);
                added.is_new = true;
            }
            R::Partition(r) => self.partition(state, r),
            R::PartitionChange(r) => self.partition_change(state, r, has_longest_log),
            R::RemoveTopic(r) => {
                let name = state.topic(r.topic_id).map(|topic| topic.name.clone());
                let name = name.unwrap_or_default();
                self.deleted.push(format!("{name} (id {})", r.topic_id));
            }
            // The controller stores the demotion of a sick broker in this config (`demotions.rs`).
            R::Config(r) if *r.name == *DEMOTION_STATE => self.demotions = demotion_lines(state, r),
            R::Config(r) => self.config(r),
            R::ClientQuota(r) => self.quotas.push(quota(r)),
            R::UserScramCredential(r) => self.users.push(format!("{} set", r.name)),
            R::RemoveUserScramCredential(r) => self.users.push(format!("{} removed", r.name)),
            R::AccessControlEntry(r) => self.acls.push(format!("{} added", acl(r))),
            R::RemoveAccessControlEntry(r) => {
                let removed = state.image.security.acls.get(&r.id);
                let removed = removed.map_or_else(|| r.id.to_string(), |r| acl(r));
                self.acls.push(format!("{removed} removed"));
            }
            R::DelegationToken(r) => self.tokens.push(token(state, r)),
            R::RemoveDelegationToken(r) => self.tokens.push(format!("{} removed", r.token_id)),
            R::FeatureLevel(r) => self
                .features
                .push(format!("{}={}", r.name, r.feature_level)),
            R::RegisterBroker(r) => {
                let at = r.end_points.first();
                let at = at.map_or(String::new(), |at| format!(" at {}:{}", at.host, at.port));
                self.brokers
                    .push(format!("broker {} has registered{at}", r.broker_id));
            }
            R::UnregisterBroker(r) => self
                .brokers
                .push(format!("broker {} was unregistered", r.broker_id)),
            R::BrokerRegistrationChange(r) => self.brokers.extend(registration_change(r)),
            _ => {}
        }
    }

    fn added(&mut self, id: Uuid, name: &Str) -> &mut Added {
        // The records of a topic are contiguous.
        if self.added.last().is_none_or(|(last, _)| *last != id) {
            let name = name.clone();
            self.added.push((
                id,
                Added {
                    name,
                    ..Added::default()
                },
            ));
        }
        &mut self.added.last_mut().expect("it was just pushed").1
    }

    fn partition(&mut self, state: &ControllerState, record: &PartitionRecord) {
        let known = state.topic(record.topic_id);
        let name = known.map(|topic| topic.name.clone()).unwrap_or_default();
        let added = self.added(record.topic_id, &name);
        added.partitions += 1;
        added.replicas = record.replicas.len();
    }

    fn partition_change(
        &mut self,
        state: &ControllerState,
        record: &PartitionChangeRecord,
        has_longest_log: &ReplicaCheck<'_>,
    ) {
        let topic = state.topic(record.topic_id);
        let topic = topic.map(|topic| topic.name.clone()).unwrap_or_default();
        let add_to = |partitions: &mut Partitions| {
            let ids = partitions.entry(topic.clone()).or_default();
            ids.push(record.partition_id);
        };
        let key = TopicIdPartition::new(record.topic_id, record.partition_id);
        let before = state.partition(key);
        let old_leader = before.map(|partition| partition.leader.0);
        // A record may repeat the current leader, only to raise the leader epoch.
        if record.leader != NO_LEADER_CHANGE && old_leader != Some(record.leader) {
            add_to(self.by_leader.entry(record.leader).or_default());
        }
        // Negative values mean "no leader" or "unchanged". The state `Recovering` marks an *unclean* election, whose
        // winner is not known to have all committed records.
        let is_election = record.leader >= 0;
        if is_election && record.leader_recovery_state == LeaderRecoveryState::Recovering.value() {
            if before.is_some_and(|partition| partition.replicas.len() == 1)
                || has_longest_log(key, BrokerId(record.leader))
            {
                add_to(&mut self.recovered);
            } else {
                add_to(&mut self.unclean);
            }
        }
        if before.is_some_and(|partition| begins_to_wait(partition, record)) {
            add_to(&mut self.postponed);
        }
        if let Some(replicas) = &record.replicas {
            let partition = record.partition_id;
            self.reassigned
                .push(format!("{topic}-{partition} to {replicas:?}"));
        }
    }

    fn config(&mut self, record: &ConfigRecord) {
        let resource = ConfigResource::new(record.resource_type, record.resource_name.clone());
        let scope = match record.resource_type {
            ConfigResource::TOPIC => Scope::Topic,
            ConfigResource::GROUP => Scope::Group,
            ConfigResource::CLIENT_METRICS => Scope::ClientMetrics,
            _ => Scope::Broker,
        };

        let key = milena_config::keys(scope).get(&record.name);
        let text = match &record.value {
            None => format!("{} unset", record.name),
            Some(value) if key.is_some_and(|key| !key.is_sensitive()) => {
                format!("{}={value}", record.name)
            }
            Some(_) => format!("{} set", record.name),
        };

        match self.configs.last_mut() {
            Some((last, changes)) if *last == resource => changes.push(text),
            _ => self.configs.push((resource, vec![text])),
        }
    }

    fn lines(self, state: &ControllerState) -> Vec<LogLine> {
        let added_topics = |is_new: bool| {
            let added = self.added.iter().filter(move |(_, a)| a.is_new == is_new);
            added.map(|(id, added)| (*id, added))
        };
        let created = added_topics(true).map(|(id, topic)| {
            format!(
                "{} (id {id}, {}, replication factor {})",
                topic.name,
                counted(topic.partitions, "partition"),
                topic.replicas
            )
        });
        let grown = added_topics(false).map(|(id, topic)| {
            let before = state.topic(id).map_or(0, |topic| topic.partitions.len());
            let after = before + topic.partitions;
            format!("{} (from {before} to {after})", topic.name)
        });
        let configs = self.configs.iter().map(|(resource, changes)| {
            let named = resource_name(resource);
            format!("{named}: {}", list_items(changes))
        });
        let by_leader = self
            .by_leader
            .iter()
            .map(|(leader, partitions)| match *leader {
                NO_LEADER => format!("no leader for {}", by_topic(partitions)),
                leader => format!("broker {leader} leads {}", by_topic(partitions)),
            });

        let mut lines = self.demotions;
        let mut add_line = |label: &str, items: Vec<String>| {
            if !items.is_empty() {
                let text = format!("{label}: {}", list_items(&items));
                lines.push(LogLine {
                    text,
                    is_warning: false,
                });
            }
        };
        add_line("topics were created", created.collect());
        add_line("partitions were added", grown.collect());
        add_line("topics were deleted", self.deleted);
        add_line("configs were changed", configs.collect());
        add_line("quotas were changed", self.quotas);
        add_line("SCRAM credentials were changed", self.users);
        add_line("ACLs were changed", self.acls);
        add_line("delegation tokens were changed", self.tokens);
        add_line("features were changed", self.features);
        add_line("replicas were reassigned", self.reassigned);
        let plain = |text| LogLine {
            text,
            is_warning: false,
        };
        lines.extend(self.brokers.into_iter().map(plain));
        lines.extend(by_leader.map(plain));
        lines.extend(warning(
            "a reassignment keeps its old replicas until min.insync.replicas of the remaining ones are in sync",
            &self.postponed,
        ));
        lines.extend(warning(
            "unclean election: the new leader was not in sync, and records that only other replicas have may be lost",
            &self.unclean,
        ));
        lines.extend(warning(
            "election after a crash: no replica has more records than the new leader, so only a failed machine or disk can have lost any",
            &self.recovered,
        ));
        lines
    }
}

fn begins_to_wait(before: &Partition, record: &PartitionChangeRecord) -> bool {
    let is_reassigning = before.is_reassigning() || record.removing_replicas.is_some();
    is_reassigning
        && !has_caught_up(before)
        && before.merge(record).is_ok_and(|it| has_caught_up(&it))
}

fn warning(risk: &str, partitions: &Partitions) -> Option<LogLine> {
    (!partitions.is_empty()).then(|| LogLine {
        text: format!("{risk}: {}", by_topic(partitions)),
        is_warning: true,
    })
}

fn demotion_lines(state: &ControllerState, record: &ConfigRecord) -> Vec<LogLine> {
    let old = Demotions::read(&state.image.configs).automatic;
    let new = record.value.as_deref().and_then(Demotion::parse);
    let ended = old.filter(|old| new.as_ref().is_none_or(|new| new.broker != old.broker));
    let ended = ended.map(|old| LogLine {
        text: format!("broker {} is no longer considered sick", old.broker),
        is_warning: false,
    });
    let current = new.map(|new| {
        let status = match (new.is_enforced, &new.stopping[..]) {
            // The symptom may be load that would move with the leaderships, so a demotion would not help.
            (false, _) if new.follows_load => "sick, but not demoted".to_owned(),
            (false, _) => "sick, but not demoted in this broker.demotion.mode".to_owned(),
            (true, []) => "demoted".to_owned(),
            (true, ids) => format!("demoted, but may replace the stopping brokers {ids:?} in ISRs"),
        };
        LogLine {
            text: format!("broker {} is {status}: {}", new.broker, new.evidence()),
            is_warning: true,
        }
    });
    ended.into_iter().chain(current).collect()
}

/// Describes an ACL. Names are quoted because clients choose them.
fn acl(acl: &AccessControlEntryRecord) -> String {
    let name = |name: Option<&'static str>| name.unwrap_or("UNKNOWN");
    format!(
        "{} {} {:?} from {:?} on {} {} {:?}",
        name(Permission::from_code(acl.permission_type).map(Permission::name)),
        name(AclOperation::from_code(acl.operation).map(AclOperation::name)),
        acl.principal,
        acl.host,
        name(PatternType::from_code(acl.pattern_type).map(PatternType::name)),
        name(ResourceType::from_code(acl.resource_type).map(ResourceType::name)),
        acl.resource_name,
    )
}

fn token(state: &ControllerState, token: &DelegationTokenRecord) -> String {
    let id = &token.token_id;
    if state.image.security.tokens.contains_key(id) {
        format!(
            "{id} of {:?} expires at {}",
            token.owner, token.expiration_timestamp
        )
    } else {
        format!(
            "{id} created for {:?} by {:?}",
            token.owner, token.requester
        )
    }
}

/// Names a topic's partitions if they are few, or else their number.
fn by_topic(partitions: &Partitions) -> String {
    let named = partitions.iter().flat_map(|(topic, ids)| match ids.len() {
        ..=PARTITIONS_NAMED_MAX => ids.iter().map(|id| format!("{topic}-{id}")).collect(),
        count => vec![format!("{count} partitions of {topic}")],
    });
    list_items(&named.collect::<Vec<_>>())
}

fn registration_change(record: &BrokerRegistrationChangeRecord) -> Option<String> {
    let id = record.broker_id;
    // In these fields, 1 sets the state, −1 clears it, and 0 leaves it unchanged.
    match (record.fenced, record.in_controlled_shutdown) {
        (-1, _) => Some(format!("broker {id} is unfenced")),
        (1, _) => Some(format!("broker {id} is fenced")),
        (_, 1) => Some(format!("broker {id} is in controlled shutdown")),
        _ => None,
    }
}

fn resource_name(resource: &ConfigResource) -> String {
    match (resource.kind, resource.name.as_str()) {
        (ConfigResource::TOPIC, name) => format!("topic {name}"),
        (ConfigResource::BROKER, "") => "all brokers".into(),
        (ConfigResource::BROKER, id) => format!("broker {id}"),
        (ConfigResource::GROUP, name) => format!("group {name}"),
        (ConfigResource::CLIENT_METRICS, name) => format!("client metrics {name}"),
        (kind, name) => format!("{name} (resource type {kind})"),
    }
}

fn quota(record: &ClientQuotaRecord) -> String {
    let entity = record.entity.iter().map(|part| {
        let name = part.entity_name.as_deref().unwrap_or("<default>");
        format!("{}={name}", part.entity_type)
    });
    let entity: Vec<String> = entity.collect();
    let value = if record.remove {
        "removed".to_owned()
    } else {
        record.value.to_string()
    };
    format!("{} {} {value}", entity.join(","), record.key)
}

fn counted(count: usize, noun: &str) -> String {
    match count {
        1 => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// Lists the first items and counts the rest.
pub fn list_items(items: &[impl Display]) -> String {
    let named = items.iter().take(NAMED_MAX).map(ToString::to_string);
    let named = named.collect::<Vec<_>>().join(", ");
    match items.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use milena_base::Offset;
    use milena_metadata::Image;
    use milena_protocol::{RemoveTopicRecord, TopicRecord};

    use super::*;

    const ID: Uuid = Uuid::DIRECTORY_LOST;

    fn logged(state: &ControllerState, records: &[MetadataRecord]) -> Vec<String> {
        let mut change_log = ChangeLog::default();
        records
            .iter()
            .for_each(|record| change_log.record(state, record, &|_, _| false));
        let lines = change_log.lines(state).into_iter();
        let shown =
            |line: LogLine| format!("{}{}", if line.is_warning { "! " } else { "" }, line.text);
        lines.map(shown).collect()
    }

    fn topic() -> Vec<MetadataRecord> {
        let topic = TopicRecord {
            name: "orders".into(),
            topic_id: ID,
        };
        let partition = |partition_id| PartitionRecord {
            partition_id,
            topic_id: ID,
            replicas: vec![1, 2],
            isr: vec![1, 2],
            leader: 1,
            directories: vec![Uuid::DIRECTORY_UNASSIGNED; 2],
            ..PartitionRecord::default()
        };
        vec![
            MetadataRecord::Topic(topic),
            MetadataRecord::Partition(partition(0)),
            MetadataRecord::Partition(partition(1)),
        ]
    }

    fn with_topic() -> ControllerState {
        let mut state = ControllerState::new(Image::default(), Offset::ZERO);
        for (at, record) in topic().iter().enumerate() {
            let replayed = state.replay(record, Offset(at as i64));
            replayed.expect("a good record");
        }
        state
    }

    #[test]
    fn creating_changing_and_deleting_a_topic_is_logged() {
        let empty = ControllerState::new(Image::default(), Offset::ZERO);
        let created =
            format!("topics were created: orders (id {ID}, 2 partitions, replication factor 2)");
        assert_eq!(logged(&empty, &topic()), [created]);
        let state = with_topic();
        let more = &topic()[1..2];
        assert_eq!(
            logged(&state, more),
            ["partitions were added: orders (from 2 to 3)"]
        );
        let removed = MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id: ID });
        let deleted = format!("topics were deleted: orders (id {ID})");
        assert_eq!(logged(&state, &[removed]), [deleted]);
    }

    #[test]
    fn values_of_secret_and_unknown_keys_are_not_logged() {
        let config = |name: &'static str, value: Option<&'static str>| {
            MetadataRecord::Config(ConfigRecord {
                resource_type: ConfigResource::BROKER,
                resource_name: "1".into(),
                name: name.into(),
                value: value.map(Str::from),
            })
        };
        let changes = [
            config("ssl.key.password", Some("secret")),
            config("no.such.key", Some("secret")),
            config("log.retention.ms", Some("1000")),
            config("log.segment.bytes", None),
        ];
        assert_eq!(
            logged(&with_topic(), &changes),
            [
                "configs were changed: broker 1: ssl.key.password set, no.such.key set, log.retention.ms=1000, log.segment.bytes unset"
            ]
        );
    }

    #[test]
    fn new_leaders_are_logged_and_an_unclean_election_is_a_warning() {
        let change = |partition_id, leader, recovery| {
            MetadataRecord::PartitionChange(PartitionChangeRecord {
                partition_id,
                topic_id: ID,
                leader,
                leader_recovery_state: recovery,
                ..PartitionChangeRecord::default()
            })
        };
        let same = LeaderRecoveryState::NO_CHANGE;
        let recovering = LeaderRecoveryState::Recovering.value();
        let changes = [change(0, NO_LEADER, same), change(1, 2, recovering)];
        let lines = logged(&with_topic(), &changes);
        assert_eq!(
            lines[..2],
            ["no leader for orders-0", "broker 2 leads orders-1"]
        );
        assert!(lines[2].starts_with("! unclean election") && lines[2].ends_with("orders-1"));
        let unchanged = [change(0, NO_LEADER_CHANGE, same), change(0, 1, same)];
        assert!(logged(&with_topic(), &unchanged).is_empty());
    }

    #[test]
    fn a_long_log_line_counts_the_omitted_items() {
        let names: Vec<usize> = (0..NAMED_MAX + 7).collect();
        assert!(list_items(&names).ends_with("99 and 7 more"));
    }
}
