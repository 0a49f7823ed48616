use milena_base::{ErrorCode, Offset, Timestamp};

use super::*;

const PARTITION: &str = "t-0";

fn batch(producer_epoch: i16, base_sequence: i32, base_offset: i64) -> ProducerBatch {
    ProducerBatch {
        producer_id: 7,
        producer_epoch,
        base_sequence,
        last_sequence: base_sequence,
        base_offset: Offset(base_offset),
        last_offset: Offset(base_offset),
        max_timestamp: Timestamp(1000),
        transactional: false,
        marker: None,
    }
}

fn transactional(base_sequence: i32, base_offset: i64) -> ProducerBatch {
    ProducerBatch {
        transactional: true,
        ..batch(0, base_sequence, base_offset)
    }
}

fn marker(producer_epoch: i16, base_offset: i64, abort: bool) -> ProducerBatch {
    ProducerBatch {
        transactional: true,
        marker: Some(EndMarker {
            abort,
            coordinator_epoch: 5,
            transaction_version: None,
        }),
        ..batch(producer_epoch, -1, base_offset)
    }
}

fn check(state: &ProducerState, batch: &ProducerBatch) -> Result<BatchCheck, ErrorCode> {
    state
        .check(batch, AppendOrigin::Client, &PARTITION)
        .map_err(|(code, _)| code)
}

#[test]
fn a_batch_is_refused_unless_its_sequence_number_is_the_next() {
    let mut state = ProducerState::default();
    assert_eq!(
        check(&state, &batch(0, 5, 0)),
        Ok(BatchCheck::Append),
        "unknown producer"
    );
    state.apply(&batch(0, 5, 0));
    assert_eq!(check(&state, &batch(0, 6, 1)), Ok(BatchCheck::Append));
    for sequence in [4, 7, 0] {
        let refused = Err(ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!(check(&state, &batch(0, sequence, 1)), refused, "{sequence}");
    }
    let last = BatchMetadata {
        last_sequence: 5,
        last_offset: Offset(0),
        offset_delta: 0,
        timestamp: Timestamp(1000),
    };
    assert_eq!(
        check(&state, &batch(0, 5, 1)),
        Ok(BatchCheck::Duplicate(last))
    );
}

#[test]
fn a_batch_may_continue_at_sequence_number_zero() {
    let mut state = ProducerState::default();
    state.apply(&batch(0, i32::MAX, 0));
    assert_eq!(check(&state, &batch(0, 0, 1)), Ok(BatchCheck::Append));
}

#[test]
fn a_new_producer_epoch_starts_at_zero_and_fences_the_old_one() {
    let mut state = ProducerState::default();
    state.apply(&batch(3, 0, 0));
    assert_eq!(check(&state, &batch(4, 0, 1)), Ok(BatchCheck::Append));
    let refused = Err(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(check(&state, &batch(4, 1, 1)), refused);
    assert_eq!(
        check(&state, &batch(2, 1, 1)),
        Err(ErrorCode::InvalidProducerEpoch)
    );
}

#[test]
fn batches_from_the_leader_are_not_checked() {
    let mut state = ProducerState::default();
    state.apply(&batch(3, 0, 0));
    let result = state.check(&batch(2, 9, 1), AppendOrigin::Replication, &PARTITION);
    assert_eq!(result, Ok(BatchCheck::Append));
}

#[test]
fn an_open_transaction_holds_back_the_last_stable_offset_until_its_marker_is_replicated() {
    let mut state = ProducerState::default();
    state.apply(&transactional(0, 10));
    assert_eq!(state.first_unstable_offset(), Some(Offset(10)));
    assert_eq!(
        check(&state, &batch(0, 1, 11)),
        Err(ErrorCode::InvalidTxnState)
    );
    let ended = state
        .apply(&marker(0, 12, true))
        .expect("the transaction was open");
    assert_eq!(
        (ended.first_offset, ended.last_offset),
        (Offset(10), Offset(12))
    );
    assert!(ended.aborted);
    assert_eq!(state.last_stable_offset(&ended), Offset(13));
    state.complete(&ended);
    assert_eq!(state.first_unstable_offset(), Some(Offset(10)));
    assert!(!state.remove_replicated(Offset(12)));
    assert!(state.remove_replicated(Offset(13)));
    assert_eq!(state.first_unstable_offset(), None);
    assert_eq!(state.apply(&marker(0, 14, true)), None, "nothing was open");
}

#[test]
fn markers_of_old_epochs_and_coordinators_are_refused() {
    let mut state = ProducerState::default();
    state.apply(&transactional(0, 10));
    state.apply(&marker(4, 11, false));
    let code = |batch: &ProducerBatch| {
        let result = state.check(batch, AppendOrigin::Coordinator, &PARTITION);
        result.map_err(|(code, _)| code)
    };
    assert_eq!(
        code(&marker(3, 12, false)),
        Err(ErrorCode::InvalidProducerEpoch)
    );
    let mut zombie = marker(4, 12, false);
    zombie.marker = zombie.marker.map(|marker| EndMarker {
        coordinator_epoch: 4,
        ..marker
    });
    assert_eq!(code(&zombie), Err(ErrorCode::TransactionCoordinatorFenced));
    let mut retry = marker(4, 12, false);
    retry.marker = retry.marker.map(|marker| EndMarker {
        transaction_version: Some(2),
        ..marker
    });
    assert_eq!(
        code(&retry),
        Ok(BatchCheck::Append),
        "a repeated marker changes nothing"
    );
}

#[test]
fn a_loaded_producer_expires_at_the_second_check_unless_its_transaction_is_open() {
    let mut state = ProducerState::default();
    state.apply(&transactional(0, 10));
    let mut other = batch(0, 0, 11);
    other.producer_id = 8;
    state.apply(&other);
    let bytes = format_snapshot(state.entries());
    let entries = parse_snapshot(&bytes).expect("own bytes");
    let mut loaded = ProducerState::from_snapshot(entries, Offset(12));
    loaded.expire(Timestamp(2000), 1000);
    assert_eq!(loaded.entries().len(), 2);
    assert_eq!(loaded.first_unstable_offset(), Some(Offset(10)));
    loaded.expire(Timestamp(1999), 1000);
    assert_eq!(loaded.entries().len(), 2);
    loaded.expire(Timestamp(2000), 1000);
    let remaining: Vec<i64> = loaded.entries().map(|entry| entry.producer_id).collect();
    assert_eq!(remaining, [7], "an open transaction never expires");
}

#[test]
fn a_rollback_restores_the_state_after_any_number_of_batches() {
    let batch = |offset: i64, producer_id, abort: Option<bool>| ProducerBatch {
        producer_id,
        producer_epoch: 0,
        base_sequence: 0,
        last_sequence: 0,
        base_offset: Offset(offset),
        last_offset: Offset(offset),
        max_timestamp: Timestamp(offset),
        transactional: true,
        marker: abort.map(|abort| EndMarker {
            abort,
            coordinator_epoch: 1,
            transaction_version: None,
        }),
    };
    let apply = |state: &mut ProducerState, batches: &[ProducerBatch]| {
        for batch in batches {
            if let Some(txn) = state.apply(batch) {
                state.complete(&txn);
            }
        }
    };
    let mut before = ProducerState::default();
    let earlier = [(1, None), (2, None), (3, None), (3, Some(false))];
    let earlier = Vec::from_iter((0..).zip(earlier).map(|(at, (id, end))| batch(at, id, end)));
    apply(&mut before, &earlier);
    let later = [
        (1, Some(true)),
        (1, None),
        (4, None),
        (4, Some(true)),
        (3, None),
    ];
    let later = Vec::from_iter((4..).zip(later).map(|(at, (id, end))| batch(at, id, end)));
    for count in 1..=later.len() {
        let mut state = before.clone();
        let savepoint = state.savepoint(&later);
        apply(&mut state, &later[..count]);
        assert_ne!(state, before);
        state.roll_back(savepoint);
        assert_eq!(state, before, "after {count} batches");
    }
}
