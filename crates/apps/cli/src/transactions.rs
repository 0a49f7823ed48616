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
    pub fn is_same(&self, other: &OpenTransaction) -> bool {
        self.topic_partition == other.topic_partition
            && self.producer.producer_id == other.producer.producer_id
            && self.producer.current_txn_start_offset == other.producer.current_txn_start_offset
    }
}

/// The transactions for which no coordinator will write a marker. `expected` has the partitions of each producer's
/// transaction.
///
/// The result includes those that have ended since `open` was fetched. The caller must check that they are still open.
pub fn hanging(
    open: Vec<OpenTransaction>,
    expected: &BTreeMap<i64, BTreeSet<TopicPartition>>,
) -> Vec<OpenTransaction> {
    let is_expected = |open: &OpenTransaction| {
        let partitions = expected.get(&open.producer.producer_id);
        partitions.is_some_and(|partitions| partitions.contains(&open.topic_partition))
    };
    open.into_iter().filter(|open| !is_expected(open)).collect()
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
