//! Tests `Dispatcher` with a toy shard that stores a table of numbers.

mod load;
mod toy;

use std::any::Any;

use load::read_all;
use milena_base::{Epoch, ErrorCode, Instant, Now, Offset, Prng};
use milena_coordinator::{
    Batch, Dispatcher, Effect, Event, KeyValue, LoadedRecord, LogEnd, Marker, Payload, Producer,
    Response, build_batch,
};
use milena_records::{Codec, Compression};
use milena_testkit::layout;
use toy::{Toy, ToyOperation, ToyResponse};

const SHARD: i32 = 3;

/// An effect that can be compared.
#[derive(Debug, PartialEq)]
enum TestEffect {
    Response(u64, ToyResponse),
    Append(Epoch, Batch),
    Load(Epoch),
    TransactionEnded(u64, ErrorCode),
}

struct Harness {
    dispatcher: Dispatcher<Toy, u64>,
    last_request: u64,
    now_ms: u64,
}

impl Harness {
    fn new() -> Harness {
        Harness {
            dispatcher: Dispatcher::new((), 50, Prng::new(1)),
            last_request: 0,
            now_ms: 0,
        }
    }

    /// Elected and loaded, with an empty log.
    fn with_loaded_shard() -> Harness {
        let mut harness = Harness::new();
        harness.step(elected_event(1));
        harness.step(loaded_event(1, 0, 0));
        harness
    }

    fn now(&self) -> Now {
        Now::from_millis(self.now_ms, self.now_ms as i64)
    }

    fn step(&mut self, event: Event) -> Vec<TestEffect> {
        self.dispatcher.step(event, self.now());
        self.take_effects()
    }

    fn dispatch(&mut self, operation: ToyOperation) -> (u64, Vec<TestEffect>) {
        self.last_request += 1;
        self.dispatcher
            .dispatch(self.last_request, SHARD, operation, self.now());
        (self.last_request, self.take_effects())
    }

    fn take_effects(&mut self) -> Vec<TestEffect> {
        let effects = std::iter::from_fn(|| self.dispatcher.poll());
        let converted = effects.map(|effect| match effect {
            Effect::Respond { reply_to, response } => response_effect(reply_to, response),
            Effect::DeferredResponse { reply_to, response } => {
                response_effect(reply_to, response.build())
            }
            Effect::Append { epoch, batch, .. } => TestEffect::Append(epoch, batch),
            Effect::Load { epoch, .. } => TestEffect::Load(epoch),
            Effect::TransactionEnded { reply_to, error } => {
                TestEffect::TransactionEnded(reply_to, error)
            }
            Effect::Task(never) => match never {},
        });
        converted.collect()
    }

    fn report_appended(&mut self, base: i64) -> Vec<TestEffect> {
        self.step(Event::Appended {
            shard: SHARD,
            result: Ok(Offset(base)),
        })
    }

    fn report_high_watermark(&mut self, offset: i64) -> Vec<TestEffect> {
        self.step(Event::HighWatermark {
            shard: SHARD,
            offset: Offset(offset),
        })
    }
}

fn elected_event(epoch: i32) -> Event {
    Event::Elected {
        shard: SHARD,
        epoch: Epoch(epoch),
    }
}

fn loaded_event(epoch: i32, log_end: i64, high_watermark: i64) -> Event {
    let end = LogEnd {
        log_end: Offset(log_end),
        high_watermark: Offset(high_watermark),
    };
    Event::Loaded {
        shard: SHARD,
        epoch: Epoch(epoch),
        result: Ok(end),
    }
}

fn response_effect(to: u64, response: Box<dyn Response>) -> TestEffect {
    let response: Box<dyn Any> = response;
    TestEffect::Response(to, *response.downcast().expect("a toy's answer"))
}

fn reply(to: u64, response: ToyResponse) -> TestEffect {
    TestEffect::Response(to, response)
}

fn append_effect(epoch: i32, pairs: &[(&str, i64)]) -> TestEffect {
    let records = pairs.iter().map(|(key, value)| toy::record(key, *value));
    TestEffect::Append(Epoch(epoch), Batch::Records(records.collect()))
}

fn record_at(offset: i64, key: &str, value: i64) -> LoadedRecord {
    LoadedRecord {
        offset: Offset(offset),
        producer_id: -1,
        payload: Payload::Data(toy::record(key, value)),
    }
}

#[test]
fn an_append_that_commits_immediately_is_visible_immediately() {
    let mut harness = Harness::with_loaded_shard();
    for value in 1..4 {
        let (put_id, effects) = harness.dispatch(ToyOperation::Put("a", value));
        assert_eq!(effects, [append_effect(1, &[("a", value)])]);
        assert_eq!(harness.report_high_watermark(value), []);
        assert_eq!(
            harness.report_appended(value - 1),
            [reply(put_id, ToyResponse::Done)]
        );
        let (get_id, effects) = harness.dispatch(ToyOperation::Get("a"));
        assert_eq!(effects, [reply(get_id, ToyResponse::Value(Some(value)))]);
    }
    // From now on replicas lag behind, and then they catch up.
    let (put_id, _) = harness.dispatch(ToyOperation::Put("a", 9));
    harness.report_appended(3);
    let (get_id, effects) = harness.dispatch(ToyOperation::Get("a"));
    assert_eq!(effects, [reply(get_id, ToyResponse::Value(Some(3)))]);
    assert_eq!(
        harness.report_high_watermark(4),
        [reply(put_id, ToyResponse::Done)]
    );
    let (get_id, effects) = harness.dispatch(ToyOperation::Get("a"));
    assert_eq!(effects, [reply(get_id, ToyResponse::Value(Some(9)))]);
}

#[test]
fn queued_requests_share_a_batch_that_began_after_their_arrival() {
    let mut harness = Harness::with_loaded_shard();
    let probe = || append_effect(1, &[("probe", 0)]);
    let ids = [(); 3].map(|()| harness.dispatch(ToyOperation::Confirm).0);
    let [first, second, third] = ids.map(|id| reply(id, ToyResponse::Done));
    assert_eq!(harness.report_appended(0), [probe()]);
    assert_eq!(harness.report_appended(1), []);
    assert_eq!(harness.report_high_watermark(1), [first]);
    assert_eq!(harness.report_high_watermark(2), [second, third]);
    assert_eq!(harness.dispatch(ToyOperation::Confirm).1, [probe()]);
}

#[test]
fn a_response_waits_for_the_high_watermark_and_reads_see_committed_state() {
    let mut harness = Harness::with_loaded_shard();
    let (put_id, effects) = harness.dispatch(ToyOperation::Put("a", 1));
    assert_eq!(effects, [append_effect(1, &[("a", 1)])]);
    assert_eq!(harness.report_appended(0), []);
    let (get_id, effects) = harness.dispatch(ToyOperation::Get("a"));
    assert_eq!(effects, [reply(get_id, ToyResponse::Value(None))]);
    // A write without records waits for those before it.
    let (newest_id, effects) = harness.dispatch(ToyOperation::GetUncommitted("a"));
    assert_eq!(effects, []);
    assert_eq!(harness.report_high_watermark(0), []);
    let effects = harness.report_high_watermark(1);
    assert_eq!(
        effects,
        [
            reply(put_id, ToyResponse::Done),
            reply(newest_id, ToyResponse::Value(Some(1)))
        ]
    );
    let (get_id, effects) = harness.dispatch(ToyOperation::Get("a"));
    assert_eq!(effects, [reply(get_id, ToyResponse::Value(Some(1)))]);
}

#[test]
fn requests_are_queued_during_an_append() {
    let mut harness = Harness::with_loaded_shard();
    let (first, _) = harness.dispatch(ToyOperation::Put("a", 1));
    let (second, effects) = harness.dispatch(ToyOperation::Add("a", 5));
    assert_eq!(effects, []);
    let (get_id, effects) = harness.dispatch(ToyOperation::Get("a"));
    assert_eq!(effects, []);
    // The second request sees the first one's write.
    assert_eq!(harness.report_appended(0), [append_effect(1, &[("a", 6)])]);
    assert_eq!(
        harness.report_high_watermark(1),
        [reply(first, ToyResponse::Done)]
    );
    assert_eq!(
        harness.report_appended(1),
        [reply(get_id, ToyResponse::Value(Some(1)))]
    );
    assert_eq!(
        harness.report_high_watermark(2),
        [reply(second, ToyResponse::Done)]
    );
}

#[test]
fn a_rejected_append_changes_nothing() {
    let mut harness = Harness::with_loaded_shard();
    let (put_id, _) = harness.dispatch(ToyOperation::Put("a", 1));
    let (get_id, _) = harness.dispatch(ToyOperation::GetUncommitted("a"));
    let result = Err(ErrorCode::NotLeaderOrFollower);
    let effects = harness.step(Event::Appended {
        shard: SHARD,
        result,
    });
    // The error is converted for clients.
    let failed = ToyResponse::Failed(ErrorCode::NotCoordinator);
    assert_eq!(
        effects,
        [
            reply(put_id, failed),
            reply(get_id, ToyResponse::Value(None))
        ]
    );
    // An unexpected append result is ignored.
    assert_eq!(harness.report_appended(7), []);
    let (put_id, effects) = harness.dispatch(ToyOperation::PutUnencodable);
    assert_eq!(
        effects,
        [reply(
            put_id,
            ToyResponse::Failed(ErrorCode::UnknownServerError)
        )]
    );
}

#[test]
fn non_atomic_records_are_split_into_batches() {
    let mut harness = Harness::with_loaded_shard();
    let pairs = [
        ("aaaaaaaaaaaaaaaaaaaa", 1),
        ("bbbbbbbbbbbbbbbbbbbb", 2),
        ("c", 3),
    ];
    let (atomic, effects) = harness.dispatch(ToyOperation::PutAll(pairs.to_vec(), false));
    assert_eq!(effects, [append_effect(1, &pairs)]);
    harness.report_appended(0);
    assert_eq!(
        harness.report_high_watermark(3),
        [reply(atomic, ToyResponse::Done)]
    );
    let (non_atomic, effects) = harness.dispatch(ToyOperation::PutAll(pairs.to_vec(), true));
    assert_eq!(effects, [append_effect(1, &pairs[..1])]);
    assert_eq!(harness.report_appended(3), [append_effect(1, &pairs[1..])]);
    assert_eq!(harness.report_high_watermark(4), []);
    assert_eq!(harness.report_appended(4), []);
    assert_eq!(
        harness.report_high_watermark(6),
        [reply(non_atomic, ToyResponse::Done)]
    );
}

#[test]
fn only_a_non_atomic_batch_is_divided_if_the_log_rejects_its_size() {
    let mut harness = Harness::with_loaded_shard();
    let pairs = [("a", 1), ("b", 2)];
    let too_large = || Event::Appended {
        shard: SHARD,
        result: Err(ErrorCode::RecordListTooLarge),
    };
    let (request, effects) = harness.dispatch(ToyOperation::PutAll(pairs.to_vec(), true));
    assert_eq!(effects, [append_effect(1, &pairs)]);
    assert_eq!(harness.step(too_large()), [append_effect(1, &pairs[..1])]);
    assert_eq!(harness.report_appended(0), [append_effect(1, &pairs[1..])]);
    assert_eq!(harness.report_appended(1), []);
    assert_eq!(
        harness.report_high_watermark(2),
        [reply(request, ToyResponse::Done)]
    );

    for (pairs, is_divisible) in [(&pairs[..], false), (&pairs[..1], true)] {
        harness.dispatch(ToyOperation::PutAll(pairs.to_vec(), is_divisible));
        let effects = harness.step(too_large());
        let has_failed =
            matches!(&effects[..], [TestEffect::Response(_, it)] if *it != ToyResponse::Done);
        assert!(has_failed, "{effects:?}");
    }
}

#[test]
fn the_post_write_action_runs_before_the_next_request() {
    let mut harness = Harness::with_loaded_shard();
    let (put_id, _) = harness.dispatch(ToyOperation::PutThenAdd("a", 1));
    harness.report_appended(0);
    let (add_id, _) = harness.dispatch(ToyOperation::Put("b", 1));
    harness.report_appended(1);
    let effects = harness.report_high_watermark(2);
    assert_eq!(
        effects,
        [
            reply(put_id, ToyResponse::Done),
            reply(add_id, ToyResponse::Done),
            append_effect(1, &[("a", 2)])
        ]
    );
    assert_eq!(harness.report_appended(2), []);
    // The shard is also notified of failures, but only of those that it can act on.
    harness.dispatch(ToyOperation::PutThenAdd("a", 1));
    let result = Err(ErrorCode::KafkaStorageError);
    let effects = harness.step(Event::Appended {
        shard: SHARD,
        result,
    });
    assert_eq!(effects.len(), 1);
    assert_eq!(
        harness
            .dispatcher
            .runtime()
            .loaded_shard(SHARD)
            .unwrap()
            .0
            .failures,
        [ErrorCode::KafkaStorageError]
    );
}

#[test]
fn post_write_actions_run_in_order_and_before_queued_requests() {
    let mut harness = Harness::with_loaded_shard();
    for (offset, key) in [(0, "a"), (1, "b")] {
        harness.dispatch(ToyOperation::PutThenAdd(key, 1));
        harness.report_appended(offset);
    }
    harness.dispatch(ToyOperation::Put("appending", 1));
    harness.dispatch(ToyOperation::Put("queued", 1));
    harness.report_high_watermark(2);
    for (offset, next) in [(2, ("a", 2)), (3, ("b", 2)), (4, ("queued", 1))] {
        assert_eq!(harness.report_appended(offset), [append_effect(1, &[next])]);
    }
}

#[test]
fn responses_time_out_and_timers_fire() {
    let mut harness = Harness::with_loaded_shard();
    let (put_id, _) = harness.dispatch(ToyOperation::Put("a", 1));
    harness.report_appended(0);
    let (_, effects) = harness.dispatch(ToyOperation::SetTimer(7000));
    assert_eq!(effects, []);
    assert_eq!(
        harness.dispatcher.next_deadline(),
        Some(Instant::from_millis(5000))
    );
    harness.now_ms = 4999;
    assert_eq!(harness.step(Event::Tick), []);
    harness.now_ms = 5000;
    let timed_out = ToyResponse::Failed(ErrorCode::CoordinatorNotAvailable);
    assert_eq!(harness.step(Event::Tick), [reply(put_id, timed_out)]);
    assert_eq!(
        harness.dispatcher.next_deadline(),
        Some(Instant::from_millis(7000))
    );
    // A timer waits for the append in progress.
    harness.now_ms = 7000;
    harness.dispatch(ToyOperation::Put("b", 1));
    assert_eq!(harness.step(Event::Tick), []);
    assert_eq!(
        harness.report_appended(1),
        [append_effect(1, &[("alarm", 1)])]
    );
    assert_eq!(harness.report_appended(2), []);
    // The timed-out record is still committed.
    harness.report_high_watermark(3);
    let (get_id, effects) = harness.dispatch(ToyOperation::Get("a"));
    assert_eq!(effects, [reply(get_id, ToyResponse::Value(Some(1)))]);
}

#[test]
fn all_pending_requests_fail_when_the_shard_is_unloaded() {
    let mut harness = Harness::with_loaded_shard();
    let (parked, _) = harness.dispatch(ToyOperation::Put("a", 1));
    harness.report_appended(0);
    let (deferred, _) = harness.dispatch(ToyOperation::Defer);
    let (appending, _) = harness.dispatch(ToyOperation::Put("b", 1));
    let (queued, _) = harness.dispatch(ToyOperation::Get("a"));
    // An event from an older epoch is ignored.
    let effects = harness.step(Event::Resigned {
        shard: SHARD,
        epoch: Some(Epoch(1)),
    });
    assert_eq!(effects, []);
    let effects = harness.step(Event::Resigned {
        shard: SHARD,
        epoch: Some(Epoch(2)),
    });
    let not_coordinator = || ToyResponse::Failed(ErrorCode::NotCoordinator);
    assert_eq!(
        effects,
        [
            reply(parked, not_coordinator()),
            reply(appending, not_coordinator()),
            reply(queued, not_coordinator()),
            reply(deferred, not_coordinator())
        ]
    );
    assert_eq!(harness.report_appended(1), []);
    assert_eq!(harness.report_high_watermark(2), []);
    let (after_unload, effects) = harness.dispatch(ToyOperation::Get("a"));
    assert_eq!(effects, [reply(after_unload, not_coordinator())]);
    assert_eq!(harness.dispatcher.next_deadline(), None);
}

#[test]
fn a_shard_is_loaded_once_and_by_its_own_epoch() {
    let mut harness = Harness::new();
    let load = |epoch| TestEffect::Load(Epoch(epoch));
    assert_eq!(harness.step(elected_event(4)), [load(4)]);
    assert_eq!(harness.step(elected_event(4)), []);
    let (early_id, effects) = harness.dispatch(ToyOperation::Get("a"));
    let loading = ToyResponse::Failed(ErrorCode::CoordinatorLoadInProgress);
    assert_eq!(effects, [reply(early_id, loading)]);
    // A newer election restarts loading, and records read for the older one are ignored.
    assert_eq!(harness.step(elected_event(5)), [load(5)]);
    let records = |epoch, records: Vec<LoadedRecord>| Event::Records {
        shard: SHARD,
        epoch: Epoch(epoch),
        records,
        high_watermark: Offset(2),
    };
    harness.step(records(4, vec![record_at(0, "stale", 1)]));
    harness.step(loaded_event(4, 1, 1));
    harness.step(records(5, vec![record_at(0, "a", 1), record_at(1, "b", 1)]));
    harness.step(records(5, vec![record_at(2, "a", 9), record_at(3, "c", 9)]));
    harness.step(loaded_event(5, 4, 2));
    for (key, value) in [("a", Some(1)), ("b", Some(1)), ("c", None), ("stale", None)] {
        let (get_id, effects) = harness.dispatch(ToyOperation::Get(key));
        assert_eq!(effects, [reply(get_id, ToyResponse::Value(value))], "{key}");
    }
    let (newest_id, effects) = harness.dispatch(ToyOperation::GetUncommitted("a"));
    assert_eq!(effects, []);
    assert_eq!(
        harness.report_high_watermark(4),
        [reply(newest_id, ToyResponse::Value(Some(9)))]
    );
    // Remaining leader in a new epoch changes only the epoch of appends.
    assert_eq!(harness.step(elected_event(6)), []);
    let (_, effects) = harness.dispatch(ToyOperation::Put("a", 1));
    assert_eq!(effects, [append_effect(6, &[("a", 1)])]);
}

#[test]
fn a_shard_that_fails_to_load_is_not_served() {
    let mut harness = Harness::new();
    harness.step(elected_event(1));
    let broken = KeyValue {
        key: vec![0xff].into(),
        value: None,
    };
    let record = LoadedRecord {
        payload: Payload::Data(broken),
        ..record_at(0, "a", 1)
    };
    harness.step(Event::Records {
        shard: SHARD,
        epoch: Epoch(1),
        records: vec![record],
        high_watermark: Offset(1),
    });
    harness.step(loaded_event(1, 1, 1));
    let (get_id, effects) = harness.dispatch(ToyOperation::Get("a"));
    assert_eq!(
        effects,
        [reply(
            get_id,
            ToyResponse::Failed(ErrorCode::NotCoordinator)
        )]
    );
    // The next election tries again.
    assert_eq!(harness.step(elected_event(2)).len(), 1);
    let result = Err("a disk error".to_string());
    harness.step(Event::Loaded {
        shard: SHARD,
        epoch: Epoch(2),
        result,
    });
    assert_eq!(
        harness.dispatcher.runtime().check_available(SHARD),
        Err(ErrorCode::NotCoordinator)
    );
}

#[test]
fn a_response_combines_several_shards_in_request_order() {
    let mut harness = Harness::with_loaded_shard();
    let now = harness.now();
    let combine = |parts: Vec<ToyResponse>| {
        let values = parts.iter().map(|part| match part {
            ToyResponse::Value(value) => value.unwrap_or(0),
            ToyResponse::Done => 1,
            ToyResponse::Failed(_) => -1,
        });
        ToyResponse::Value(Some(values.fold(0, |all, value| all * 10 + value)))
    };
    // The first waits for its records, the second completes immediately, and the third's shard is not led here.
    let operations = vec![
        (SHARD, ToyOperation::Put("a", 1)),
        (SHARD, ToyOperation::Get("a")),
        (SHARD + 1, ToyOperation::Get("a")),
    ];
    harness
        .dispatcher
        .dispatch_each(7, operations, combine, now);
    assert_eq!(harness.take_effects(), [append_effect(1, &[("a", 1)])]);
    assert_eq!(harness.report_appended(0), []);
    let combined = ToyResponse::Value(Some(100 - 1));
    assert_eq!(harness.report_high_watermark(1), [reply(7, combined)]);
    let operations = vec![
        (SHARD, ToyOperation::Get("a")),
        (SHARD, ToyOperation::Get("b")),
    ];
    harness
        .dispatcher
        .dispatch_each_offloaded(8, operations, combine, now);
    assert_eq!(
        harness.take_effects(),
        [reply(8, ToyResponse::Value(Some(10)))]
    );
    // With no operations, the response is sent immediately.
    harness
        .dispatcher
        .dispatch_each(8, Vec::<(i32, ToyOperation)>::new(), combine, now);
    assert_eq!(
        harness.take_effects(),
        [reply(8, ToyResponse::Value(Some(0)))]
    );
}

#[test]
fn a_notification_produces_no_response() {
    let mut harness = Harness::with_loaded_shard();
    harness
        .dispatcher
        .notify_all(&ToyOperation::Put("a", 1), harness.now());
    assert_eq!(harness.take_effects(), [append_effect(1, &[("a", 1)])]);
    harness.report_appended(0);
    assert_eq!(harness.report_high_watermark(1), []);
    let (get_id, effects) = harness.dispatch(ToyOperation::Get("a"));
    assert_eq!(effects, [reply(get_id, ToyResponse::Value(Some(1)))]);
}

#[test]
fn a_transaction_marker_is_queued_and_reported_when_committed() {
    let marker = Marker {
        producer: Producer { id: 5, epoch: 0 },
        coordinator_epoch: 0,
        committed: true,
        transaction_version: 2,
        attempt: None,
    };
    let mut harness = Harness::with_loaded_shard();
    harness.dispatch(ToyOperation::Put("a", 1));
    harness
        .dispatcher
        .end_transaction(70, SHARD, marker, harness.now());
    assert_eq!(harness.take_effects(), []);
    let end = TestEffect::Append(Epoch(1), Batch::Marker(marker));
    assert_eq!(harness.report_appended(0), [end]);
    assert_eq!(harness.report_appended(1), []);
    let effects = harness.report_high_watermark(2);
    assert_eq!(
        effects.last(),
        Some(&TestEffect::TransactionEnded(70, ErrorCode::None))
    );
    harness
        .dispatcher
        .end_transaction(71, 9, marker, harness.now());
    assert_eq!(
        harness.take_effects(),
        [TestEffect::TransactionEnded(71, ErrorCode::NotCoordinator)]
    );
}

#[test]
fn records_round_trip_through_batches() {
    let records = [
        toy::record("a", 1),
        KeyValue {
            key: "gone".into(),
            value: None,
        },
    ];
    for compression in [Compression::None, Compression::Lz4] {
        let batch = build_batch(&records, Codec::of(compression), milena_base::Timestamp(5));
        let bytes = batch.unwrap().to_bytes();
        let read = read_all(bytes.clone()).unwrap();
        let payloads: Vec<Payload> = read.iter().map(|record| record.payload.clone()).collect();
        assert_eq!(payloads, records.clone().map(Payload::Data));
        assert_eq!(read[1].offset, Offset(1));
        assert!(read.iter().all(|record| record.producer_id == -1));
        assert!(read_all(bytes.slice(..70)).is_ok_and(|r| r.is_empty()));
        let mut corrupted = bytes.to_vec();
        corrupted[layout::MAGIC] = 1;
        assert!(read_all(corrupted.into()).is_err());
    }
}

#[test]
fn a_failed_load_is_repeated_in_the_same_epoch() {
    let mut harness = Harness::new();
    harness.step(elected_event(1));
    harness.step(Event::Loaded {
        shard: SHARD,
        epoch: Epoch(1),
        result: Err("the log is not open".into()),
    });
    assert_eq!(harness.step(elected_event(0)), []);
    assert_eq!(harness.step(elected_event(1)), [TestEffect::Load(Epoch(1))]);
    harness.step(loaded_event(1, 0, 0));
    assert_eq!(harness.step(elected_event(1)), []);
}

#[test]
fn a_description_includes_the_loaded_records_above_the_high_watermark() {
    let mut harness = Harness::new();
    harness.step(elected_event(1));
    harness.step(Event::Records {
        shard: SHARD,
        epoch: Epoch(1),
        records: vec![record_at(0, "a", 1), record_at(1, "b", 2)],
        high_watermark: Offset(1),
    });
    harness.step(loaded_event(1, 2, 1));
    let (id, effects) = harness.dispatch(ToyOperation::Describe("b"));
    assert_eq!(effects, [reply(id, ToyResponse::Value(Some(2)))]);

    harness.report_high_watermark(2);
    harness.dispatch(ToyOperation::Put("b", 3));
    harness.report_appended(2);
    let (id, effects) = harness.dispatch(ToyOperation::Describe("b"));
    assert_eq!(effects, [reply(id, ToyResponse::Value(Some(2)))]);
}
