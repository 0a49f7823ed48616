//! Names the transactions that were open where the restored logs end. The temporary copy has aborted them there.

use std::collections::BTreeMap;

use milena_client::{Client, Error, Target};
use milena_protocol::{ListTransactionsRequest, Str};

use super::contents::Contents;
use super::shares::fetch;

/// Returns a sentence for each transaction.
pub(super) async fn describe_aborted(
    copy: &mut Client,
    target: &mut Client,
    contents: &Contents,
) -> Result<Vec<String>, Error> {
    let name = &contents.deleted.name;
    let mut by_producer = BTreeMap::<i64, Vec<String>>::new();
    for (index, log) in contents.logs().filter(|(_, log)| log.start < log.end) {
        let mut is_retry = false;
        let read = async |copy: &mut Client| {
            if std::mem::replace(&mut is_retry, true) || copy.leader(name, index).is_err() {
                copy.metadata_once(Some(std::slice::from_ref(name)), false)
                    .await?;
            }
            fetch(copy, &(name.clone(), index), log.end.0, 0).await
        };
        let data = copy.retry("fetch", read).await?;
        for aborted in data.aborted_transactions.unwrap_or_default() {
            let partitions = by_producer.entry(aborted.producer_id).or_default();
            partitions.push(format!(
                "{name}-{index} from offset {}",
                aborted.first_offset
            ));
        }
    }
    let ids = transactional_ids(target, by_producer.keys().copied().collect()).await;
    let sentences = by_producer.iter().map(|(producer_id, partitions)| {
        let id = ids.get(producer_id).map_or(String::new(), |id| format!(" ({id})"));
        format!(
            "The open transaction of producer {producer_id}{id} is restored as aborted, even if it was committed in other \
             topics. Its records are left out of {}.",
            partitions.join(", ")
        )
    });
    Ok(sentences.collect())
}

/// Omits the producers that no coordinator reports to this user.
async fn transactional_ids(target: &mut Client, producer_ids: Vec<i64>) -> BTreeMap<i64, Str> {
    let mut ids = BTreeMap::new();
    if producer_ids.is_empty() || target.metadata("listBrokers", Some(&[])).await.is_err() {
        return ids;
    }
    let request = ListTransactionsRequest {
        duration_filter: -1,
        producer_id_filters: producer_ids,
        ..Default::default()
    };
    for broker in target.node_ids() {
        let response = target.call_once(Target::Node(broker), &request).await;
        let states = response.unwrap_or_default().transaction_states.into_iter();
        ids.extend(states.map(|it| (it.producer_id, it.transactional_id)));
    }
    ids
}
