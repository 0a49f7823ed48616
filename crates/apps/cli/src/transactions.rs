//! Transactions as several tools show them: the names of their states in records of `__transaction_state`, and which
//! of them are hanging.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::TopicPartition;
use milena_protocol::Json;
use milena_protocol::describe_producers_response::ProducerState;
use milena_protocol::describe_transactions_response::TransactionState;

/// The state names, indexed by their id in records.
const NAMES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// The data of a record as Kafka's tools show it: with the state's name in place of its id, and without Milena's field.
pub fn with_state_name(mut data: Json) -> Json {
    let Json::Object(members) = &mut data else {
        return data;
    };
    members.retain(|(name, _)| name != "lastProducerEpoch");
    for (name, value) in members {
        if name == "transactionStatus"
            && let Json::Int(id) = &*value
        {
            let state = usize::try_from(*id).map(|id| NAMES.get(id));
            let state = state.ok().flatten().map(|state| state.to_string());
            *value = Json::Text(state.unwrap_or_else(|| id.to_string()).into());
        }
    }
    data
}

/// An open transaction in a partition.
#[derive(Clone, Debug)]
pub struct OpenTransaction {
    pub topic_partition: TopicPartition,
    pub producer: ProducerState,
}

impl OpenTransaction {
    /// Whether both are the same transaction, possibly at different times.
    fn is_same(&self, other: &OpenTransaction) -> bool {
        self.topic_partition == other.topic_partition
            && self.producer.producer_id == other.producer.producer_id
            && self.producer.current_txn_start_offset == other.producer.current_txn_start_offset
    }
}

/// The transactions for which no coordinator will write a marker. `expected` has the partitions of each producer's
/// transaction.
///
/// A healthy transaction may have ended since `open` was fetched, and its coordinator forgets a partition only after the
/// marker is written. So `describe_again` returns the open transactions of at least the suspected partitions once more.
pub async fn hanging<E, F>(
    mut open: Vec<OpenTransaction>,
    expected: &BTreeMap<i64, BTreeSet<TopicPartition>>,
    describe_again: impl FnOnce(Vec<TopicPartition>) -> F,
) -> Result<Vec<OpenTransaction>, E>
where
    F: Future<Output = Result<Vec<OpenTransaction>, E>>,
{
    open.retain(|open| {
        let partitions = expected.get(&open.producer.producer_id);
        partitions.is_none_or(|partitions| !partitions.contains(&open.topic_partition))
    });
    if open.is_empty() {
        return Ok(open);
    }
    let partitions = BTreeSet::from_iter(open.iter().map(|it| it.topic_partition.clone()));
    let later = describe_again(Vec::from_iter(partitions)).await?;
    open.retain(|open| later.iter().any(|it| it.is_same(open)));
    Ok(open)
}

/// The partitions of a described transaction.
pub fn partitions_of(state: &TransactionState) -> BTreeSet<TopicPartition> {
    let topics = state.topics.iter();
    let partitions = topics.flat_map(|topic| {
        let indexes = topic.partitions.iter();
        indexes.map(|index| TopicPartition::new(topic.topic.as_str(), *index))
    });
    partitions.collect()
}
