//! Randomized scenarios with valid and invalid producers, old and new clients, a log that fails and lags, coordinator
//! moves, and timeouts.
//!
//! These invariants are checked after every step:
//! - Every request gets exactly one response, in its version.
//! - The epochs of a producer id never decrease.
//! - A decision is committed before its markers are requested, and is never reversed.
//! - Requested markers are requested again after each load until they are written.
//! - No transaction is open at the end.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ErrorCode, Prng};
use milena_protocol::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use milena_protocol::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest,
    InitProducerIdRequest, ListTransactionsRequest, Message, Str,
};
use milena_testkit::{Arbitrary, for_each_seed};
use milena_txn::{
    Event, KeyValue, LoadedRecord, Markers, Payload, Producer, State, TxnConfig, TxnShard,
};

use crate::world::{Output, RequestId, TxnRequest, TxnResponse, World};

const STRING_BYTES_MAX: usize = 32_767;

struct RandomScenario {
    world: World,
    prng: Prng,
    /// The producers that the coordinator issued, by id. Invalid ones are derived from them.
    producers: BTreeMap<Str, Vec<Producer>>,
    in_flight: BTreeMap<RequestId, i16>,
    /// The last epoch in the log, by producer id.
    epochs: BTreeMap<i64, i16>,
    /// The outcome of each KIP-890 transaction, by transactional id, producer id and marker epoch.
    outcomes: BTreeMap<(Str, i64, i16), bool>,
    responses: usize,
    ended_count: usize,
}

impl RandomScenario {
    fn new(seed: u64) -> RandomScenario {
        let config = TxnConfig {
            id_expiration_ms: 200_000,
            expire_interval_ms: 50_000,
            ..TxnConfig::default()
        };
        let mut world = World::new(config, 2);
        world.elect(0);
        world.elect(1);
        RandomScenario {
            world,
            prng: Prng::new(seed),
            producers: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            epochs: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            responses: 0,
            ended_count: 0,
        }
    }

    fn random_id(&mut self) -> Str {
        match self.prng.below(60) {
            0 => Str::from(""),
            1 => Str::from("x".repeat(STRING_BYTES_MAX)),
            2 => Str::from(self.prng.text(20)),
            n => Str::from(["a", "b", "c", "d"][n as usize % 4]),
        }
    }

    fn random_producer(&mut self, id: &Str) -> Producer {
        let known = self
            .producers
            .get(id)
            .and_then(|issued| issued.last())
            .copied();
        let mut producer = known.unwrap_or(Producer { id: -1, epoch: -1 });
        match self.prng.below(10) {
            0 => producer.epoch = producer.epoch.wrapping_sub(1),
            1 => producer.epoch = producer.epoch.wrapping_add(1),
            2 => producer.id = self.prng.next_u64() as i64,
            3 => producer.epoch = self.prng.next_u64() as i16,
            _ => {}
        }
        producer
    }

    fn random_topics(&mut self) -> Vec<AddPartitionsToTxnTopic> {
        let count = self.prng.below(3);
        let mut topic = || AddPartitionsToTxnTopic {
            name: Str::from(*self.prng.pick(&["t", "t", "u", "t", "u", "missing"])),
            partitions: (0..self.prng.below(3))
                .map(|_| self.prng.below(3) as i32 - i32::from(self.prng.chance(1, 40)))
                .collect(),
        };
        (0..count).map(|_| topic()).collect()
    }

    fn random_request(&mut self) -> (i16, TxnRequest) {
        let id = self.random_id();
        let Producer {
            id: producer_id,
            epoch: producer_epoch,
        } = self.random_producer(&id);
        match self.prng.below(12) {
            0 | 1 => {
                let has_producer = self.prng.chance(1, 3);
                let timeouts = [1_000, 30_000, 60_000, 0, i32::MIN, i32::MAX];
                let request = InitProducerIdRequest {
                    transactional_id: Some(id),
                    transaction_timeout_ms: *self.prng.pick(&timeouts),
                    producer_id: if has_producer { producer_id } else { -1 },
                    producer_epoch: if has_producer { producer_epoch } else { -1 },
                    ..Default::default()
                };
                (3 + self.prng.below(3) as i16, request.into())
            }
            2..=5 => self.random_add_partitions(id, producer_id, producer_epoch),
            6 => {
                let request = AddOffsetsToTxnRequest {
                    transactional_id: id,
                    producer_id,
                    producer_epoch,
                    group_id: self.prng.text(5).into(),
                };
                (self.prng.below(5) as i16, request.into())
            }
            7..=9 => {
                let request = EndTxnRequest {
                    transactional_id: id,
                    producer_id,
                    producer_epoch,
                    committed: self.prng.chance(2, 3),
                };
                let old_version = self.prng.below(5) as i16;
                let version = if self.prng.chance(2, 3) {
                    5
                } else {
                    old_version
                };
                (version, request.into())
            }
            10 => {
                let pattern = self.prng.pick(&["", "a.*", "(", "[b-c]", "*"]).to_string();
                let request = ListTransactionsRequest {
                    state_filters: vec![(*self.prng.pick(&["Ongoing", "Empty", "Nosuch"])).into()],
                    producer_id_filters: vec![producer_id],
                    duration_filter: self.prng.next_u64() as i64,
                    transactional_id_pattern: Some(pattern.into()),
                };
                (2, request.into())
            }
            _ => {
                let request = DescribeTransactionsRequest {
                    transactional_ids: vec![id.clone(), id],
                };
                (0, request.into())
            }
        }
    }

    fn random_add_partitions(
        &mut self,
        id: Str,
        producer_id: i64,
        producer_epoch: i16,
    ) -> (i16, TxnRequest) {
        let topics = self.random_topics();
        if self.prng.chance(1, 3) {
            let request = AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: id,
                v3_and_below_producer_id: producer_id,
                v3_and_below_producer_epoch: producer_epoch,
                v3_and_below_topics: topics,
                ..Default::default()
            };
            return (self.prng.below(4) as i16, request.into());
        }
        let first = AddPartitionsToTxnTransaction {
            transactional_id: id,
            producer_id,
            producer_epoch,
            verify_only: self.prng.chance(1, 3),
            topics,
        };
        let other = AddPartitionsToTxnTransaction {
            transactional_id: self.random_id(),
            topics: self.random_topics(),
            ..first.clone()
        };
        let mut transactions = vec![first, other];
        transactions.truncate(self.prng.below(3) as usize);
        let request = AddPartitionsToTxnRequest {
            transactions,
            ..Default::default()
        };
        (4 + self.prng.below(2) as i16, request.into())
    }

    fn step(&mut self) {
        let outputs = match self.prng.below(40) {
            0 => {
                self.world.logs.hold_high_watermark = true;
                Vec::new()
            }
            1 | 2 => self.world.release_high_watermarks(),
            3 => {
                let errors = [
                    ErrorCode::NotEnoughReplicas,
                    ErrorCode::NotLeaderOrFollower,
                    ErrorCode::KafkaStorageError,
                ];
                self.world.logs.append_error = Some(*self.prng.pick(&errors));
                Vec::new()
            }
            4 | 5 => {
                self.world.logs.append_error = None;
                Vec::new()
            }
            6 => self.move_shard(),
            7..=10 => self.world.write_markers(),
            11..=13 => self.world.advance_clock(self.prng.below(20_000)),
            _ => {
                let (version, request) = self.random_request();
                let id = match &request {
                    TxnRequest::InitProducerId(r) => r.transactional_id.clone(),
                    TxnRequest::EndTxn(r) => Some(r.transactional_id.clone()),
                    _ => None,
                };
                let (token, outputs) = self.world.request(version, request);
                self.in_flight.insert(token, version);
                self.record_producers(id, &outputs);
                outputs
            }
        };
        self.check_outputs(outputs);
    }

    fn move_shard(&mut self) -> Vec<Output> {
        // Uncommitted records may or may not survive a move; here they do.
        let shard = self.prng.below(2) as i32;
        self.world
            .pending_markers
            .retain(|markers| markers.shard != shard);
        let mut outputs = self.world.resign(shard);
        outputs.extend(self.world.elect(shard));
        outputs
    }

    fn record_producers(&mut self, id: Option<Str>, outputs: &[Output]) {
        for output in outputs {
            let Output::Reply(_, response) = output else {
                continue;
            };
            let producer = match &**response {
                TxnResponse::InitProducerId(r) if r.error_code == 0 => {
                    (r.producer_id, r.producer_epoch)
                }
                TxnResponse::EndTxn(r) if r.error_code == 0 => (r.producer_id, r.producer_epoch),
                _ => continue,
            };
            let issued = self
                .producers
                .entry(id.clone().unwrap_or_default())
                .or_default();
            issued.push(Producer {
                id: producer.0,
                epoch: producer.1,
            });
        }
    }

    fn check_outputs(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Reply(token, response) => {
                    let version = self.in_flight.remove(&token);
                    assert_encodable(&response, version.expect("one answer to each request"));
                    self.responses += 1;
                }
                Output::Markers(markers) => self.check_markers(&markers),
                Output::Appended(record) => self.check_record(record),
                Output::Rejected(_) | Output::Loading(_) => {}
            }
        }
    }

    fn check_record(&mut self, record: KeyValue) {
        use milena_coordinator::Shard;
        let record = TxnShard::decode(record)
            .expect("our record")
            .expect("a kind we know");
        let Some(transaction) = record.transaction else {
            return;
        };
        let last = self.epochs.entry(transaction.producer_id).or_insert(-1);
        assert!(
            transaction.producer_epoch >= *last,
            "{transaction:?} after epoch {last}"
        );
        *last = transaction.producer_epoch;
        let is_open = matches!(
            transaction.state,
            State::Ongoing | State::PrepareCommit | State::PrepareAbort
        );
        assert!(
            is_open || transaction.partitions.is_empty(),
            "{transaction:?}"
        );
    }

    fn check_markers(&mut self, markers: &Markers) {
        let shard = self.world.coordinator.epoch(markers.shard);
        assert_eq!(shard.map(|e| e.0), Some(markers.marker.coordinator_epoch));
        let producer = markers.marker.producer;
        if markers.marker.transaction_version >= 2 {
            let key = (
                markers.transactional_id.clone(),
                producer.id,
                producer.epoch,
            );
            let committed = markers.marker.committed;
            let before = *self.outcomes.entry(key).or_insert(committed);
            assert_eq!(before, committed, "two ends of {markers:?}");
        }
        self.ended_count += 1;
    }

    fn recover_and_verify(&mut self) {
        self.world.logs.append_error = None;
        for _ in 0..6 {
            let outputs = self.world.release_high_watermarks();
            self.check_outputs(outputs);
            let outputs = self.world.advance_clock(70_000);
            self.check_outputs(outputs);
            let outputs = self.world.write_markers();
            self.check_outputs(outputs);
        }
        assert!(
            self.in_flight.is_empty(),
            "not answered: {:?}",
            self.in_flight
        );
        assert!(self.world.pending_markers.is_empty());
        let (token, outputs) = self.world.request(
            2,
            ListTransactionsRequest {
                duration_filter: -1,
                ..Default::default()
            }
            .into(),
        );
        self.in_flight.insert(token, 2);
        for output in &outputs {
            if let Output::Reply(_, response) = output
                && let TxnResponse::ListTransactions(r) = &**response
            {
                let states: BTreeSet<&str> = r
                    .transaction_states
                    .iter()
                    .map(|t| t.transaction_state.as_str())
                    .collect();
                for state in states {
                    let state = State::from_name(state).expect("a state");
                    assert!(state.may_expire(), "{state} at the end");
                }
            }
        }
        self.check_outputs(outputs);
    }
}

/// The response can be encoded in the request's version.
fn assert_encodable(response: &TxnResponse, version: i16) {
    fn check<M: Message>(message: &M, version: i16) {
        let mut writer = milena_protocol::Writer::new();
        message
            .encode(&mut writer, version)
            .expect("an answer in its version");
    }
    match response {
        TxnResponse::InitProducerId(r) => check(r, version),
        TxnResponse::AddPartitionsToTxn(r) => check(r, version),
        TxnResponse::AddOffsetsToTxn(r) => check(r, version),
        TxnResponse::EndTxn(r) => check(r, version),
        TxnResponse::ListTransactions(r) => check(r, version),
        TxnResponse::DescribeTransactions(r) => check(r, version),
    }
}

#[test]
fn random_scenarios_preserve_the_invariants() {
    let (mut responses, mut ended_count) = (0, 0);
    for_each_seed(60, |seed| {
        let mut run = RandomScenario::new(seed);
        for _ in 0..400 {
            run.step();
        }
        run.recover_and_verify();
        responses += run.responses;
        ended_count += run.ended_count;
    });
    println!("transactions: 60 seeds, {responses} answers, {ended_count} ends");
    assert!(
        responses > 10_000 && ended_count > 500,
        "{responses} answers, {ended_count} ends"
    );
}

#[test]
fn arbitrary_log_content_does_not_cause_a_panic() {
    let mut log_count = 0;
    for_each_seed(100, |seed| {
        let mut prng = Prng::new(seed);
        let mut world = World::new(TxnConfig::default(), 1);
        world.elect(0);
        let init = InitProducerIdRequest {
            transactional_id: Some("x".into()),
            transaction_timeout_ms: 1_000,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        world.request(5, init.into());
        world.resign(0);
        let log = world.logs.records.entry(0).or_default();
        let valid = log[0].clone();
        for offset in 1..5 {
            let Payload::Data(mut record) = valid.payload.clone() else {
                unreachable!("a record");
            };
            let mut value = record.value.take().expect("a value").to_vec();
            let at = prng.below(value.len() as u64) as usize;
            value[at] ^= 1 << prng.below(8);
            value.truncate(value.len() - prng.below(3) as usize);
            record.value = Some(value.into());
            log.push(LoadedRecord {
                offset: valid.offset + offset,
                producer_id: -1,
                payload: Payload::Data(record),
            });
        }
        world.elect(0);
        world.advance_clock(100_000);
        world.write_markers();
        world.step(Event::Tick);
        log_count += 1;
    });
    println!("transactions: {log_count} logs with broken records");
}
