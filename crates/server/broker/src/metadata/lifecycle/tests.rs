//! Tests of the lifecycle without other mailboxes.

use std::assert_matches;

use milena_base::BrokerId;

use super::*;
use crate::metadata::progress::QuorumProgress;

fn lifecycle() -> Lifecycle {
    let registration = Registration {
        broker_id: BrokerId(1),
        cluster_id: "c".into(),
        incarnation: Uuid::ONE,
        listeners: Vec::new(),
        features: Vec::new(),
        rack: None,
        log_dirs: Vec::new(),
        previous_broker_epoch: -1,
        heartbeat_interval: Duration::from_secs(2),
        registration_timeout: Duration::from_mins(1),
        startup_time_max: Duration::from_mins(10),
        dir_failure_timeout: Duration::from_secs(30),
    };
    let controller =
        ControllerRegistrationState::new(BrokerId(1), Uuid::ONE, Vec::new(), Vec::new());
    Lifecycle::new(
        Some(registration),
        Some(controller),
        Arc::default(),
        Box::new(QuorumProgress::default),
        Now::default(),
    )
}

fn registration_error(code: ErrorCode) -> LifecycleEvent {
    LifecycleEvent::Registered(Box::new(BrokerRegistrationResponse {
        error_code: code.code(),
        ..BrokerRegistrationResponse::default()
    }))
}

#[test]
fn a_broker_halts_if_it_is_not_registered_in_time() {
    let mut lifecycle = lifecycle();
    let mut out = Outbox::default();
    let now = Now::default();
    lifecycle.step(LifecycleEvent::ControllerReady, now, &mut out);
    out = Outbox::default();
    assert!(lifecycle.deadline() <= now.mono + Duration::from_mins(1));
    lifecycle.tick(Now::from_millis(59_000, 0), &mut out);
    assert!(
        !out.actions
            .iter()
            .any(|action| matches!(action, Action::Halt(_)))
    );
    lifecycle.tick(Now::from_millis(60_000, 0), &mut out);
    assert!(
        out.actions
            .iter()
            .any(|action| matches!(action, Action::Halt(_)))
    );
}

/// The second at which a broker halts within ten minutes, if `progress` gives the quorum's state at each second.
fn halt_second(code: ErrorCode, progress: fn(i64) -> QuorumProgress) -> Option<i64> {
    let mut lifecycle = lifecycle();
    let second = Arc::new(AtomicI64::new(0));
    let clock = second.clone();
    lifecycle.read_progress = Box::new(move || progress(clock.load(Ordering::Relaxed)));
    (0..600).find(|at| {
        second.store(*at, Ordering::Relaxed);
        let mut out = Outbox::default();
        let now = Now::from_millis(*at as u64 * 1000, 0);
        lifecycle.step(registration_error(code), now, &mut out);
        lifecycle.tick(now, &mut out);
        out.actions
            .iter()
            .any(|action| matches!(action, Action::Halt(_)))
    })
}

#[test]
fn a_broker_that_makes_progress_does_not_give_up() {
    let electing = |second: i64| QuorumProgress {
        epoch: second.min(100) / 20,
        ..QuorumProgress::default()
    };
    let replaying = |second: i64| QuorumProgress {
        epoch: 1,
        metadata_positions: [0, 0, second],
    };
    let timeout = ErrorCode::RequestTimedOut;
    let duplicate = ErrorCode::DuplicateBrokerRegistration;
    assert_eq!(halt_second(timeout, electing), Some(160));
    assert_eq!(halt_second(duplicate, electing), Some(160));
    assert_eq!(halt_second(timeout, replaying), None);
    assert_eq!(halt_second(duplicate, replaying), Some(60));
}

/// The incarnation id and previous broker epoch of the last registration sent.
fn last_registration(out: &mut Outbox) -> (Uuid, i64) {
    match out.actions.pop() {
        Some(Action::ToController(ToControllerEvent::Call(call))) => match call.request {
            crate::events::controller_call::QuorumRequest::Controller(request, _) => match *request
            {
                ControllerRequest::BrokerRegistration(request) => {
                    (request.incarnation_id, request.previous_broker_epoch)
                }
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_broker_that_lost_records_after_a_clean_shutdown_registers_as_unclean() {
    let mut out = Outbox::default();
    let now = Now::default();
    let new_incarnation = Uuid::from_parts(1, 2);
    for is_reported_first in [true, false] {
        let mut lifecycle = lifecycle();
        lifecycle
            .registration
            .as_mut()
            .unwrap()
            .previous_broker_epoch = 5;
        lifecycle.step(LifecycleEvent::ControllerReady, now, &mut out);
        assert_eq!(last_registration(&mut out), (Uuid::ONE, 5));
        let registered = LifecycleEvent::Registered(Box::new(BrokerRegistrationResponse {
            broker_epoch: 9,
            ..BrokerRegistrationResponse::default()
        }));
        let records_lost = LifecycleEvent::RecordsLost(new_incarnation);
        let (first, next) = if is_reported_first {
            (records_lost, registered)
        } else {
            (registered, records_lost)
        };
        lifecycle.step(first, now, &mut out);
        lifecycle.step(next, now, &mut out);
        lifecycle.tick(now, &mut out);
        // The controller now has epoch 9 instead of the marker's epoch 5.
        assert_eq!(last_registration(&mut out), (new_incarnation, 5));
    }
}

#[test]
fn lost_records_need_another_incarnation_even_if_the_first_registration_timed_out() {
    let mut out = Outbox::default();
    let now = Now::default();
    let new_incarnation = Uuid::from_parts(1, 2);
    let mut lifecycle = lifecycle();
    lifecycle.step(LifecycleEvent::ControllerReady, now, &mut out);
    let timed_out = Box::new(BrokerRegistrationResponse {
        error_code: ErrorCode::RequestTimedOut.code(),
        ..BrokerRegistrationResponse::default()
    });
    lifecycle.step(LifecycleEvent::Registered(timed_out), now, &mut out);

    lifecycle.step(LifecycleEvent::RecordsLost(new_incarnation), now, &mut out);
    lifecycle.tick(now, &mut out);
    assert_eq!(last_registration(&mut out).0, new_incarnation);
}

#[test]
fn a_stopping_broker_waits_only_while_a_controller_responds() {
    let mut lifecycle = lifecycle();
    let mut out = Outbox::default();
    let now = Now::default();
    let is_approved = |out: &Outbox| {
        out.actions
            .iter()
            .any(|action| matches!(action, Action::ShutdownApproved))
    };
    lifecycle.step(LifecycleEvent::ControllerReady, now, &mut out);
    let registered = BrokerRegistrationResponse {
        broker_epoch: 9,
        ..BrokerRegistrationResponse::default()
    };
    lifecycle.step(
        LifecycleEvent::Registered(Box::new(registered)),
        now,
        &mut out,
    );
    lifecycle.step(LifecycleEvent::Stop, now, &mut out);
    let not_approved = LifecycleEvent::HeartbeatResponse(Box::default());
    lifecycle.step(not_approved, Now::from_millis(1_000, 0), &mut out);
    lifecycle.tick(Now::from_millis(3_999, 0), &mut out);
    assert!(!is_approved(&out));
    assert!(lifecycle.deadline() <= Now::from_millis(4_000, 0).mono);
    lifecycle.tick(Now::from_millis(4_000, 0), &mut out);
    assert!(is_approved(&out));
}

#[test]
fn an_unregistered_broker_stops_immediately() {
    let mut lifecycle = lifecycle();
    let mut out = Outbox::default();
    let now = Now::default();
    lifecycle.step(LifecycleEvent::ControllerReady, now, &mut out);
    lifecycle.step(
        registration_error(ErrorCode::DuplicateBrokerRegistration),
        now,
        &mut out,
    );
    assert_matches!(lifecycle.state, State::Registering(_));
    assert!(lifecycle.deadline() > now.mono && lifecycle.deadline() < Instant::NEVER);
    out = Outbox::default();
    lifecycle.step(LifecycleEvent::Stop, now, &mut out);
    assert_matches!(out.actions[..], [Action::ShutdownApproved]);
    // A late response changes nothing.
    lifecycle.step(registration_error(ErrorCode::None), now, &mut out);
    assert_matches!(lifecycle.state, State::Stopped);
    assert_eq!(out.actions.len(), 1);
}
