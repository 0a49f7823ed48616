//! Sends batches exactly as they are built, which no client library does.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::ErrorCode;
use milena_protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{
    DeleteRecordsRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ProduceRequest, Records, Request,
};
use milena_records::BatchBuilder;

use crate::parts::quotas::wire::Wire;
use crate::parts::retriable;

const TIMEOUT_MS: i32 = 30_000;
const ATTEMPTS: usize = 3000;
/// The errors of a request that had no effect, because a topic is new or a transaction is still ending.
const EARLY: [ErrorCode; 7] = [
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::NotEnoughReplicas,
    ErrorCode::CoordinatorNotAvailable,
    ErrorCode::CoordinatorLoadInProgress,
    ErrorCode::NotCoordinator,
    ErrorCode::ConcurrentTransactions,
];

/// A connection to the only broker of a cluster.
pub struct Writer(Wire);

/// The current transaction of a producer.
pub struct Transaction {
    name: &'static str,
    producer_id: i64,
    epoch: i16,
    /// The next sequence number of each partition.
    sequences: BTreeMap<i32, i32>,
}

impl Transaction {
    pub fn stamp(&self, builder: BatchBuilder, partition: i32) -> BatchBuilder {
        let sequence = self.sequences.get(&partition).copied().unwrap_or(0);
        builder
            .producer(self.producer_id, self.epoch, sequence)
            .transactional(true)
    }
}

impl Writer {
    pub fn connect(port: u16) -> Result<Writer, String> {
        Wire::connect(port, "writer").map(Writer)
    }

    fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, String> {
        for _ in 0..ATTEMPTS {
            let response = self.0.call(version, request)?;
            match code(&response) {
                0 => return Ok(response),
                code if EARLY.iter().any(|it| it.code() == code) => {
                    std::thread::sleep(Duration::from_millis(10))
                }
                _ => return Err(format!("{response:?}")),
            }
        }
        Err(retriable::timeout(format!("{} is not accepted", R::NAME)))
    }

    /// Returns the batch's base offset.
    pub fn produce(
        &mut self,
        topic: &'static str,
        partition: i32,
        batch: BatchBuilder,
        transaction: Option<&mut Transaction>,
    ) -> Result<i64, String> {
        let transactional_id = transaction.map(|transaction| {
            *transaction.sequences.entry(partition).or_default() += batch.count() as i32;
            transaction.name.into()
        });
        let data = PartitionProduceData {
            index: partition,
            records: Some(Records::Bytes(batch.build().to_bytes())),
        };
        let request = ProduceRequest {
            transactional_id,
            acks: -1,
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![TopicProduceData {
                name: topic.into(),
                partition_data: vec![data],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.call(12, &request, |it| {
            it.responses[0].partition_responses[0].error_code
        })?;
        Ok(response.responses[0].partition_responses[0].base_offset)
    }

    pub fn init_transactions(&mut self, name: &'static str) -> Result<Transaction, String> {
        let find = FindCoordinatorRequest {
            key_type: 1,
            coordinator_keys: vec![name.into()],
            ..Default::default()
        };
        self.call(4, &find, |it| it.coordinators[0].error_code)?;
        let init = InitProducerIdRequest {
            transactional_id: Some(name.into()),
            transaction_timeout_ms: 10 * TIMEOUT_MS,
            ..Default::default()
        };
        let response = self.call(5, &init, |it| it.error_code)?;
        Ok(Transaction {
            name,
            producer_id: response.producer_id,
            epoch: response.producer_epoch,
            sequences: BTreeMap::new(),
        })
    }

    /// Ends a transaction, and makes it the producer's next one.
    pub fn end(&mut self, transaction: &mut Transaction, committed: bool) -> Result<(), String> {
        let request = EndTxnRequest {
            transactional_id: transaction.name.into(),
            producer_id: transaction.producer_id,
            producer_epoch: transaction.epoch,
            committed,
        };
        transaction.epoch = self.call(5, &request, |it| it.error_code)?.producer_epoch;
        transaction.sequences.clear();
        Ok(())
    }

    pub fn delete_records(
        &mut self,
        topic: &'static str,
        partition: i32,
        offset: i64,
    ) -> Result<(), String> {
        let partitions = vec![DeleteRecordsPartition {
            partition_index: partition,
            offset,
        }];
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: topic.into(),
                partitions,
            }],
            timeout_ms: TIMEOUT_MS,
        };
        self.call(2, &request, |it| it.topics[0].partitions[0].error_code)
            .map(drop)
    }
}
