//! Runs replicators against a model of two brokers, whose partitions all have the same source log.

use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, MirrorState, Offset, Prng, Timestamp};
use milena_config::PartitionSet;
use milena_protocol::fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData};
use milena_protocol::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use milena_protocol::metadata_response::MetadataResponsePartition;
use milena_protocol::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use milena_protocol::{FetchRequest, ListOffsetsRequest, ProduceRequest, Records};
use milena_records::{
    BatchBuilder, Codec, ControlType, NewRecord, ValidBatch, check_mirrored, marker_batch,
};

use super::*;

mod positions;

#[derive(Clone, Default)]
struct Log {
    batches: Vec<ValidBatch>,
    aborted: Vec<(i64, i64)>,
    start: i64,
    end: i64,
}

impl Log {
    /// One batch with a record for each character, which is its key and its value.
    fn write(&mut self, keys: &str, producer: Option<i64>) {
        let mut builder = BatchBuilder::new(Codec::NONE).base_offset(Offset(self.end));
        if let Some(producer) = producer {
            builder = builder.producer(producer, 0, 0).transactional(true);
        }
        for key in keys.as_bytes().chunks(1) {
            let key = Some(key);
            let timestamp = Timestamp(1_000);
            builder
                .append(NewRecord {
                    key,
                    value: key,
                    timestamp,
                    headers: &[],
                })
                .unwrap();
        }
        self.batches.push(builder.build());
        self.end += keys.len() as i64;
    }

    fn end_transaction(&mut self, kind: ControlType, producer: i64, first_offset: i64) {
        let mut marker = marker_batch(kind, producer, 0, 0, Timestamp(1_000)).unwrap();
        marker.stamp(Offset(self.end), milena_base::Epoch::ZERO, None);
        self.batches.push(marker);
        self.aborted
            .extend((kind == ControlType::Abort).then_some((producer, first_offset)));
        self.end += 1;
    }

    fn of(batches: &[&str]) -> Log {
        let mut log = Log::default();
        batches.iter().for_each(|keys| log.write(keys, None));
        log
    }

    /// Each record as its offset and key.
    fn text(&self) -> String {
        let records = self
            .batches
            .iter()
            .filter(|batch| !batch.header().is_control())
            .flat_map(|batch| batch.records(Default::default()));
        let records = records.map(Result::unwrap);
        records
            .map(|record| format!("{}{} ", record.offset, record.key.unwrap()[0] as char))
            .collect()
    }

    fn read(
        &self,
        partition_index: i32,
        offset: i64,
        bytes_max: usize,
        is_first: bool,
    ) -> PartitionData {
        let mut rest = self
            .batches
            .iter()
            .filter(|batch| batch.header().last_offset().0 >= offset)
            .peekable();
        let first = rest
            .peek()
            .filter(|_| is_first)
            .map_or(0, |batch| batch.len());
        let records: Bytes = rest
            .flat_map(ValidBatch::to_bytes)
            .take(bytes_max.max(first))
            .collect();
        let aborted = self
            .aborted
            .iter()
            .map(|&(producer_id, first_offset)| AbortedTransaction {
                producer_id,
                first_offset,
            });
        PartitionData {
            partition_index,
            error_code: i16::from(!(self.start..=self.end).contains(&offset)),
            high_watermark: self.end,
            last_stable_offset: self.end,
            log_start_offset: self.start,
            aborted_transactions: Some(aborted.collect()),
            records: Some(Records::Bytes(records)),
            ..PartitionData::default()
        }
    }
}

struct World {
    source: Log,
    targets: Vec<Log>,
    is_compacted: bool,
    is_promoted: bool,
    trimmed_partitions: Option<PartitionSet>,
    /// Decides whether the source omits the records of a fetch, and with which throttle time.
    withholds: fn(&FetchRequest) -> Option<i32>,
    now: Now,
    calls: usize,
    /// One in this many calls fails, before or after it was executed. 0 for none.
    failure_rate: u64,
    prng: Prng,
}

impl World {
    fn new(source: Log, partitions: usize) -> World {
        World {
            source,
            targets: vec![Log::default(); partitions],
            is_compacted: false,
            is_promoted: false,
            trimmed_partitions: None,
            withholds: |_| None,
            now: Now::from_millis(0, 61_000),
            calls: 0,
            failure_rate: 0,
            prng: Prng::new(1),
        }
    }

    fn replicator(&self, mode: Mode, limits: Limits) -> Replicator {
        let mut replicator = Replicator::new(mode, limits);
        let partitions = self.targets.len() as i32;
        replicator.set_topic(MirroredTopic {
            name: "t".into(),
            source: MirrorSource {
                topic: "t".into(),
                trimmed_partitions: self.trimmed_partitions.clone(),
                ..MirrorSource::default()
            },
            target_id: Uuid::ONE,
            partitions,
            is_compacted: self.is_compacted,
            is_promoted: self.is_promoted,
        });
        let partitions = (0..partitions).map(|partition_index| MetadataResponsePartition {
            partition_index,
            ..Default::default()
        });
        let topic = MetadataResponseTopic {
            name: Some("t".into()),
            partitions: partitions.collect(),
            ..Default::default()
        };
        let metadata = MetadataResponse {
            topics: vec![topic],
            ..Default::default()
        };
        [Side::Source, Side::Target]
            .into_iter()
            .for_each(|side| replicator.on_metadata(side, &metadata));
        replicator
    }

    /// Each round takes 100 ms, and executes the calls of all replicators in a random order.
    fn run(&mut self, replicators: &mut [Replicator], rounds: usize) {
        for _ in 0..rounds {
            let mut calls = Vec::new();
            for (index, replicator) in replicators.iter_mut().enumerate() {
                calls.extend(
                    replicator
                        .poll(self.now)
                        .into_iter()
                        .map(|call| (index, call)),
                );
                let reserved: usize = replicator.in_flight.values().map(|call| call.bytes).sum();
                assert!(
                    reserved
                        <= replicator.limits.memory_bytes_max
                            + replicator.limits.response_bytes_max
                );
            }
            self.prng.shuffle(&mut calls);
            self.now.mono += Duration::from_millis(100);
            for (index, call) in calls {
                let fault = if self.failure_rate == 0 {
                    2
                } else {
                    self.prng.below(self.failure_rate * 2)
                };
                let response = (fault != 0)
                    .then(|| self.execute(&call))
                    .filter(|_| fault != 1);
                replicators[index].on_response(call.id, response.ok_or("lost".into()), self.now);
            }
        }
    }

    fn run_one(&mut self, mode: Mode) -> Progress {
        let mut replicators = [self.replicator(mode, Limits::default())];
        self.run(&mut replicators, 80);
        replicators[0].progress().next().unwrap().clone()
    }

    fn end_offsets(&self) -> PartitionOffsets {
        let indexes = 0..self.targets.len() as i32;
        let end_offsets = indexes.map(|index| (("t".into(), index), self.source.end));
        end_offsets.collect()
    }

    /// Copies as a promotion does.
    fn run_final(&mut self) {
        let mut replicators = [self.replicator(Mode::Copy, Limits::default())];
        replicators[0].allow_final_gaps(|_| true);
        replicators[0].close_at(&self.end_offsets());
        self.run(&mut replicators, 200);
    }

    fn execute(&mut self, call: &Call) -> Response {
        self.calls += 1;
        match &call.request {
            Request::Fetch(request) => Response::Fetch(self.fetch(call.route.side, request)),
            Request::ListOffsets(request) => Response::ListOffsets(self.list_offsets(request)),
            Request::Produce(request) => Response::Produce(self.produce(request)),
        }
    }

    fn fetch(&self, side: Side, request: &FetchRequest) -> FetchResponse {
        let mut used = 0;
        let throttle_time_ms = (self.withholds)(request).filter(|_| side == Side::Source);
        let partitions = request
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|requested| {
                let log = if side == Side::Source {
                    &self.source
                } else {
                    &self.targets[requested.partition as usize]
                };
                let bytes_max = (request.max_bytes as usize)
                    .saturating_sub(used)
                    .min(requested.partition_max_bytes as usize);
                let mut data = log.read(
                    requested.partition,
                    requested.fetch_offset,
                    bytes_max,
                    used == 0,
                );
                data.records.take_if(|_| throttle_time_ms.is_some());
                used += data.records.as_ref().map_or(0, Records::len);
                data
            });
        let topic = FetchableTopicResponse {
            topic: "t".into(),
            partitions: partitions.collect(),
            ..Default::default()
        };
        FetchResponse {
            throttle_time_ms: throttle_time_ms.unwrap_or(0),
            responses: vec![topic],
            ..Default::default()
        }
    }

    fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let partitions =
            request.topics[0]
                .partitions
                .iter()
                .map(|requested| ListOffsetsPartitionResponse {
                    partition_index: requested.partition_index,
                    offset: if requested.timestamp == milena_base::list_offsets::LATEST {
                        self.source.end
                    } else {
                        self.source.start
                    },
                    ..Default::default()
                });
        let topic = ListOffsetsTopicResponse {
            name: "t".into(),
            partitions: partitions.collect(),
        };
        ListOffsetsResponse {
            topics: vec![topic],
            ..Default::default()
        }
    }

    fn produce(&mut self, request: &ProduceRequest) -> ProduceResponse {
        let results = request.mirror_data[0].partitions.iter().map(|data| {
            let log = &mut self.targets[data.index as usize];
            let is_expected = data.batches.is_empty() || data.expected_log_end_offset == log.end;
            if is_expected {
                log.batches
                    .extend(check_mirrored(data.batches.clone(), Offset(log.end)).unwrap());
                log.end = log
                    .batches
                    .last()
                    .map_or(0, |batch| batch.header().next_offset().0);
            }
            PartitionProduceResponse {
                index: data.index,
                error_code: i16::from(!is_expected),
                mirror_state: MirrorState::Started as i8,
                log_start_offset: log.start,
                log_end_offset: log.end,
                high_watermark: log.end,
                ..Default::default()
            }
        });
        let topic = TopicProduceResponse {
            topic_id: Uuid::ONE,
            partition_responses: results.collect(),
            ..Default::default()
        };
        ProduceResponse {
            responses: vec![topic],
            ..Default::default()
        }
    }
}

fn copied(batches: &[&str], is_compacted: bool) -> World {
    let mut world = World::new(Log::of(batches), 1);
    world.is_compacted = is_compacted;
    assert_eq!(world.run_one(Mode::Copy).lag_records(), Some(0));
    world
}

#[test]
fn two_mirrors_with_lost_requests_copy_each_committed_record_once() {
    let mut source = Log::of(&["ab"]);
    for (keys, producer) in [("x", Some(1)), ("c", Some(2)), ("d", None), ("xx", Some(1))] {
        source.write(keys, producer);
    }
    source.end_transaction(ControlType::Commit, 2, 3);
    source.end_transaction(ControlType::Abort, 1, 2);
    source.end += 1 << 33;
    source.write("e", None);
    source.write("x", Some(3));
    source.end_transaction(ControlType::Abort, 3, source.end - 1);
    for seed in 0..20 {
        let mut world = World::new(source.clone(), 3);
        world.prng = Prng::new(seed);
        world.failure_rate = 12;
        let limits = Limits {
            response_bytes_max: 100 + seed as usize * 20,
            ..Limits::default()
        };
        let mut replicators = [(); 2].map(|()| world.replicator(Mode::Copy, limits));
        world.run(&mut replicators, 100);
        world.failure_rate = 0;
        world.run(&mut replicators, 100);
        for target in &world.targets {
            assert_eq!(
                (&target.text()[..], target.end),
                ("0a 1b 3c 4d 8589934601e ", source.end - 2),
                "seed {seed}"
            );
            assert!(target.batches.iter().all(|it| it.header().count() > 0));
        }
        let mut all = replicators.iter().flat_map(Replicator::progress);
        assert!(all.all(|it| it.lag_records() == Some(0)), "seed {seed}");
    }
}

#[test]
fn thousands_of_partitions_share_requests() {
    let mut world = World::new(Log::of(&["ab"]), 5_000);
    for _start_and_resume in 0..2 {
        let mut replicators = [world.replicator(Mode::Copy, Limits::default())];
        world.run(&mut replicators, 10);
        assert!(
            replicators[0]
                .progress()
                .all(|partition| partition.state == State::Copying && partition.copied == Some(2))
        );
    }
    assert!(world.calls < 150, "{}", world.calls);
}

#[test]
fn the_throttle_and_the_release_hold_records_back() {
    let mut world = World::new(Log::of(&["a"; 400]), 1);
    let rate = 20 * world.source.batches[0].len() as u64;
    let limits = Limits {
        bytes_per_second_max: Some(rate / 4),
        ..Limits::default()
    };
    let mut replicators = [world.replicator(Mode::CopyAfterSchemas, limits)];
    world.run(&mut replicators, 40);
    assert_eq!(world.targets[0].end, 0);
    replicators[0].prepare_release();
    replicators[0].release();
    world.run(&mut replicators, 60);
    assert!(
        (40..=55).contains(&world.targets[0].end),
        "{}",
        world.targets[0].end
    );
}

#[test]
fn a_changed_source_stops_the_partition() {
    let resumed = |source: Log| {
        let mut world = copied(&["ab", "c"], false);
        world.source = source;
        let progress = world.run_one(Mode::Copy);
        assert_eq!(world.targets[0].text(), "0a 1b 2c ");
        progress.state
    };
    let source_end = 2;
    let copied = 3;
    assert_eq!(
        resumed(Log::of(&["ab"])),
        State::Stopped(StopReason::Truncated { source_end, copied })
    );
    assert_eq!(
        resumed(Log::of(&["ab", "xy"])),
        State::Stopped(StopReason::Diverged(2))
    );
}

#[test]
fn a_compacted_source_is_compared_at_the_last_record_that_it_still_has() {
    for (first, expected) in [
        ("a", State::Copying),
        ("z", State::Stopped(StopReason::Diverged(0))),
    ] {
        let mut world = copied(&["a", "bbbbbbbbbbbbbbbbbbbb"], true);
        world.source = Log::of(&[first, "bbbbbbbbbbbbbbbbbbbb", "b"]);
        world.source.batches.remove(1);
        let progress = world.run_one(Mode::Copy);
        assert_eq!((progress.state, progress.is_uncompared), (expected, false));
    }
    let mut world = copied(&["a"], false);
    world.source = Log {
        start: 1,
        ..Log::of(&["a", "b"])
    };
    assert!(world.run_one(Mode::Copy).is_uncompared);
    world.source.start = world.source.end;
    assert!(!world.run_one(Mode::Copy).is_uncompared);
}

#[test]
fn the_target_reaches_the_end_of_a_source_with_unusual_boundaries() {
    let mut merged = copied(&["ab"], true);
    merged.source = Log {
        end: 9,
        ..Log::of(&["abcd"])
    };
    assert!(merged.run_one(Mode::Copy).error.is_some());
    assert_eq!(merged.targets[0].end, 4);
    merged.run_final();
    assert_eq!(
        (&merged.targets[0].text()[..], merged.targets[0].end),
        ("0a 1b 2c 3d ", 9)
    );
    let mut expired = World::new(
        Log {
            start: 7,
            end: 7,
            ..Log::default()
        },
        1,
    );
    let progress = expired.run_one(Mode::Copy);
    assert_eq!((progress.copied, progress.target_end), (Some(7), Some(0)));
    expired.run_final();
    assert_eq!(expired.targets[0].end, 7);
    // Without compaction, an empty response does not prove a gap.
    let mut slow = World::new(
        Log {
            end: 9,
            ..Log::of(&["a"])
        },
        1,
    );
    assert!(slow.run_one(Mode::Copy).error.is_some());
    assert_eq!(slow.targets[0].end, 1);
}

#[test]
fn verification_accepts_a_missing_record_only_if_a_newer_one_has_its_key() {
    let mut world = copied(&["a", "b", "c"], true);
    world.source = Log::of(&["a", "b", "c", "b"]);
    world.source.batches.remove(1);
    assert_eq!(
        world.run_one(Mode::Verify).verified.map(|totals| (
            totals.equal,
            totals.compacted,
            totals.unchecked
        )),
        Some((2, 1, 0))
    );
    let inspected = world.run_one(Mode::Inspect);
    assert_eq!(
        (inspected.lag_records(), inspected.lag_ms(world.now.wall)),
        (Some(1), Some(60_000))
    );
    world.source.batches.remove(0);
    assert_eq!(
        world.run_one(Mode::Verify).state,
        State::Stopped(StopReason::Diverged(0))
    );
}

#[test]
fn the_short_log_of_a_deposed_leader_stops_the_partition_only_until_the_next_leader() {
    let mut world = copied(&["a", "b"], false);
    world.source = Log::of(&["a"]);
    let mut replicators = [world.replicator(Mode::Copy, Limits::default())];
    world.run(&mut replicators, 40);
    assert!(replicators[0].is_finished());
    world.source = Log::of(&["a", "b", "c"]);
    let partition = replicators[0].partitions.values_mut().next().unwrap();
    let node = BrokerId(1);
    partition.set_leader(Side::Source, Some(Leader { node, epoch: 1 }));
    world.run(&mut replicators, 40);
    assert_eq!(world.targets[0].text(), "0a 1b 2c ");
}

#[test]
fn fetches_grow_on_a_fast_link_and_shrink_after_a_timeout() {
    let mut world = World::new(Log::of(&["a"; 400]), 1);
    let limits = Limits {
        response_bytes_max: 2_048,
        ..Limits::default()
    };
    let mut replicators = [world.replicator(Mode::Copy, limits)];
    world.run(&mut replicators, 12);
    assert_eq!(replicators[0].halvings, [0, 0]);
    let calls = replicators[0].poll(world.now);
    world.now.mono += Duration::from_secs(30);
    for call in calls {
        replicators[0].on_response(call.id, Err("timed out".into()), world.now);
    }
    assert_eq!(replicators[0].halvings, [1, 1]);
}

#[test]
fn a_source_that_withholds_records_is_never_skipped() {
    let mut world = World::new(Log::of(&["a", "b", "c"]), 9);
    world.is_compacted = true;
    world.withholds = |_| Some(0);
    let error = world.run_one(Mode::Copy).error.unwrap();
    assert!(error.contains("returns no records for offset 0"), "{error}");
    let throttled = |_: &FetchRequest| Some(500);
    let only_the_newest_is_local =
        |request: &FetchRequest| (request.topics[0].partitions[0].fetch_offset < 2).then_some(0);
    for withholds in [throttled, only_the_newest_is_local] {
        world.withholds = withholds;
        world.run_final();
        assert!(world.targets.iter().all(|target| target.end == 0));
    }
    // Another partition's remote read can take the whole response.
    world.withholds = |request| (request.topics[0].partitions.len() > 1).then_some(0);
    world.run_final();
    assert!(
        world
            .targets
            .iter()
            .all(|target| target.text() == "0a 1b 2c ")
    );
}

#[test]
fn verification_counts_the_records_that_the_target_has_deleted() {
    let mut world = copied(&["ab", "cd", "e"], false);
    world.targets[0].start = 3;
    let totals = world.run_one(Mode::Verify).verified.unwrap();
    assert_eq!(
        (totals.equal, totals.deleted, totals.deleted_timestamp_max),
        (2, 3, 1_000)
    );
}

#[test]
fn growth_after_a_promotion_is_found_even_if_the_target_has_grown_further() {
    let mut world = copied(&["ab"], false);
    world.is_promoted = true;
    world.targets[0].write("own", None);
    assert_eq!(world.run_one(Mode::VerifyEnd).state, State::Copying);
    world.source.write("c", None);
    assert_eq!(
        world.run_one(Mode::VerifyEnd).state,
        State::Stopped(StopReason::Diverged(2))
    );
}

/// All sizes are a thousandth of the real ones. At 100 MB/s, a round trip of 50 ms has to move 5 MB.
#[test]
fn a_round_trip_moves_enough_for_a_distant_cluster_with_any_number_of_partitions() {
    const ROUND_TRIPS: usize = 5;
    let defaults = Limits::default();
    for (partitions, connections) in [(1, 4), (2, 4), (3, 4), (40, 4), (40, 32)] {
        let limits = Limits {
            memory_bytes_max: defaults.memory_bytes_max / 1_000,
            response_bytes_max: defaults.response_bytes_max / 1_000,
            connections,
            ..defaults
        };
        let mut world = World::new(Log::of(&["a"; 4_000]), partitions);
        let mut replicators = [world.replicator(Mode::Copy, limits)];
        world.run(&mut replicators, 12);
        let bytes_before = replicators[0].copied_bytes();
        let calls_before = world.calls;
        world.run(&mut replicators, ROUND_TRIPS);
        let bytes = (replicators[0].copied_bytes() - bytes_before) as usize / ROUND_TRIPS;
        assert!(bytes >= 15_000, "{partitions} partitions: {bytes}");
        let calls = (world.calls - calls_before) / ROUND_TRIPS;
        assert!(
            calls >= partitions.min(connections),
            "{partitions} partitions: {calls}"
        );
    }
}
