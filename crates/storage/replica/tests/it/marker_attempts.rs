//! Transaction markers that arrive after their retries.

use milena_base::{Epoch, ErrorCode, Now, Timestamp};
use milena_log::{AppendOrigin, LogOptions};
use milena_records::{ControlType, marker_batch};
use milena_replica::{AppendFailure, MarkerAttempt, Partition, TransactionCheck};

use crate::machine::partition;
use crate::rejected::elect;

const FIRST: MarkerAttempt = MarkerAttempt {
    leader_epoch: Epoch(0),
    coordinator_id: Some(1),
    coordinator_epoch: 3,
    number: 10,
};
const RETRY: MarkerAttempt = MarkerAttempt {
    number: 11,
    ..FIRST
};

fn write(partition: &Partition, producer_id: i64, attempt: MarkerAttempt) -> Result<(), ErrorCode> {
    let now = Now::from_millis(0, 0);
    let marker = marker_batch(
        ControlType::Abort,
        producer_id,
        0,
        attempt.coordinator_epoch,
        now.wall,
    );
    let origin = AppendOrigin::Marker {
        transaction_version: 0,
    };
    let check = TransactionCheck::Marker(attempt);
    match partition.append_transactional(marker.unwrap(), true, origin, check, now) {
        Ok(_) => Ok(()),
        Err(AppendFailure::Rejected(code, _)) => Err(code),
        Err(AppendFailure::Fault(fault)) => panic!("{fault:?}"),
    }
}

fn leader() -> Partition {
    let partition = partition(LogOptions::default());
    elect(&partition, Epoch(0), 0);
    partition
}

#[test]
fn an_attempt_supersedes_the_earlier_ones_of_its_producer() {
    let partition = leader();
    assert_eq!(write(&partition, 7, RETRY), Ok(()));
    partition.expire_producers(Timestamp(1));
    assert_eq!(write(&partition, 7, FIRST), Err(ErrorCode::RequestTimedOut));
    assert_eq!(write(&partition, 7, RETRY), Err(ErrorCode::RequestTimedOut));
    assert_eq!(write(&partition, 8, FIRST), Ok(()), "another producer");
}

#[test]
fn a_leader_that_returns_rejects_the_markers_of_its_earlier_epoch() {
    let partition = leader();
    let leader_epoch = Epoch(2);
    elect(&partition, leader_epoch, 0);
    assert_eq!(
        write(&partition, 7, FIRST),
        Err(ErrorCode::NotLeaderOrFollower)
    );
    assert_eq!(
        write(
            &partition,
            7,
            MarkerAttempt {
                leader_epoch,
                ..RETRY
            }
        ),
        Ok(())
    );
}

#[test]
fn a_new_coordinator_has_its_own_numbers_and_fences_the_old_one() {
    let partition = leader();
    assert_eq!(write(&partition, 7, RETRY), Ok(()));
    let successor = MarkerAttempt {
        coordinator_epoch: 4,
        ..FIRST
    };
    assert_eq!(write(&partition, 7, successor), Ok(()));
    assert_eq!(
        write(&partition, 7, FIRST),
        Err(ErrorCode::TransactionCoordinatorFenced)
    );
}

#[test]
fn late_markers_are_rejected_after_their_producer_has_expired() {
    let partition = leader();
    assert_eq!(write(&partition, 7, RETRY), Ok(()));
    partition.expire_producers(Timestamp(i64::MAX));
    let deposed = MarkerAttempt {
        coordinator_epoch: 2,
        number: 99,
        ..FIRST
    };
    for late in [FIRST, RETRY, deposed] {
        assert_eq!(write(&partition, 7, late), Err(ErrorCode::RequestTimedOut));
    }

    let unrelated = MarkerAttempt {
        coordinator_id: Some(2),
        ..deposed
    };
    assert_eq!(write(&partition, 8, unrelated), Ok(()));
    let next = MarkerAttempt {
        number: 12,
        ..FIRST
    };
    assert_eq!(write(&partition, 7, next), Ok(()));
}
