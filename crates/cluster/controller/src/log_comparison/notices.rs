//! Reports the brokers for which partitions wait. Some waits have no limit, so the operator has to know which broker to
//! start. One message covers all partitions, and it is repeated only if more wait, or for another broker.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_base::{BrokerId, Instant, TopicIdPartition};

use super::LogComparison;
use crate::Controller;

/// A partition that waits for a shorter time is not reported to the operator.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

/// Partitions that could have a leader if these brokers were available.
#[derive(Clone, Debug, Default)]
pub(super) struct Waiting {
    /// All that wait, also those that would not be reported yet.
    partitions: usize,
    first: Option<TopicIdPartition>,
    brokers: BTreeSet<BrokerId>,
}

impl Waiting {
    /// Records a partition that waits for these brokers. If it is too early to report that, returns when it is due.
    pub fn add(
        &mut self,
        key: TopicIdPartition,
        awaited: &[BrokerId],
        since: Instant,
        now: Instant,
    ) -> Option<Instant> {
        if awaited.is_empty() {
            return None;
        }
        self.partitions += 1;
        if since + NOTICE_AFTER > now {
            return Some(since + NOTICE_AFTER);
        }

        self.first.get_or_insert(key);
        self.brokers.extend(awaited);
        None
    }
}

impl Controller {
    /// Returns a message for the operator that names the nodes for which partitions wait. It is returned again only if
    /// there are other nodes or more partitions.
    pub fn take_notice(&mut self) -> Option<String> {
        let LogComparison {
            waiting, noticed, ..
        } = &mut self.log_comparison;
        let is_new = !waiting.brokers.is_subset(&noticed.brokers)
            || waiting.first.is_some() && waiting.partitions > noticed.partitions;
        if is_new || waiting.partitions == 0 {
            noticed.clone_from(waiting);
        }

        let first = waiting.first.filter(|_| is_new)?;
        let topic = self.state.topic(first.topic_id)?;
        let (subject, wait) = match waiting.partitions {
            1 => ("has".to_owned(), "it waits"),
            many => (
                format!("and {} more partitions have", many - 1),
                "they wait",
            ),
        };
        let nodes: Vec<String> = waiting.brokers.iter().map(BrokerId::to_string).collect();
        Some(format!(
            "{}-{} {subject} no leader: {wait} for node {}, which may have records that no other node has. To elect a leader without it: kafka-leader-election --election-type unclean --all-topic-partitions",
            topic.name,
            first.partition,
            nodes.join(" or ")
        ))
    }
}
