use std::sync::LazyLock;

use super::*;
use milena_base::Uuid;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use milena_protocol::fetch_response::PartitionData;

fn request(id: i32, epoch: i32, partitions: &[i32]) -> FetchRequest {
    let partitions = partitions.iter().map(|&partition| FetchPartition {
        partition,
        ..FetchPartition::default()
    });
    let topic = FetchTopic {
        topic_id: Uuid::ONE,
        partitions: partitions.collect(),
        ..FetchTopic::default()
    };
    FetchRequest {
        session_id: id,
        session_epoch: epoch,
        topics: vec![topic],
        ..FetchRequest::default()
    }
}

fn id(partition: i32) -> TopicIdPartition {
    TopicIdPartition::new(Uuid::ONE, partition)
}

fn owner() -> SessionOwner<'static> {
    static PRINCIPAL: LazyLock<Arc<Principal>> = LazyLock::new(|| Arc::new(Principal::ANONYMOUS));
    SessionOwner {
        principal: &PRINCIPAL,
        is_follower: false,
    }
}

fn follower() -> SessionOwner<'static> {
    SessionOwner {
        is_follower: true,
        ..owner()
    }
}

fn first_page(context: &FetchContext) -> Vec<RequestedPartition> {
    context
        .next_page(&mut PageCursor::default(), false)
        .unwrap()
}

fn sessions() -> FetchSessions {
    FetchSessions::new(1, u64::MAX, Duration::from_secs(5), Prng::new(1))
}

fn watch_all(
    sessions: &FetchSessions,
    context: &FetchContext,
    is_follower: bool,
    partitions: &[RequestedPartition],
) {
    let watcher = if is_follower {
        Watcher::Follower
    } else {
        Watcher::Consumer
    };
    for requested in partitions {
        sessions.watch(context, watcher, requested, id(requested.key.partition));
    }
}

/// Returns the sessions that the change wakes.
fn change_partition(sessions: &FetchSessions, partition: i32, change: PartitionChange) -> Vec<i32> {
    let mut woken = Vec::new();
    sessions.mark_changed(id(partition), change, |session| woken.push(session));
    woken
}

fn forgetting(mut request: FetchRequest, partitions: &[i32]) -> FetchRequest {
    request.forgotten_topics_data = vec![ForgottenTopic {
        topic_id: Uuid::ONE,
        partitions: partitions.to_vec(),
        ..ForgottenTopic::default()
    }];
    request
}

/// Simulates reading the fetch's partitions, finding this high watermark and no records.
fn simulate_read(
    sessions: &FetchSessions,
    context: &FetchContext,
    high_watermark: i64,
) -> Vec<PartitionResult> {
    let requested = first_page(context);
    watch_all(sessions, context, false, &requested);
    let results = requested.into_iter().map(|requested| PartitionResult {
        requested,
        data: PartitionData {
            high_watermark,
            log_start_offset: 0,
            ..PartitionData::default()
        },
        next_read: NextRead::OnChange,
    });
    let results: Vec<_> = results.collect();
    context.record_reads(&results);
    results
}

/// The partitions in the response.
fn sent_partitions(context: &FetchContext, mut results: Vec<PartitionResult>) -> Vec<i32> {
    context.record_sent(&mut results);
    results
        .iter()
        .map(|result| result.requested.key.partition)
        .collect()
}

#[test]
fn a_session_returns_only_what_changed() {
    let sessions = sessions();
    let first = sessions.open(&request(0, 0, &[0, 1]), 13, owner(), Instant(0));
    let first = first.unwrap();
    let session = first.session_id();
    assert_ne!(session, 0);
    assert_eq!(
        sent_partitions(&first, simulate_read(&sessions, &first, 5)),
        [0, 1]
    );

    let next = forgetting(request(session, 1, &[]), &[1]);
    change_partition(&sessions, 0, PartitionChange::Any);
    change_partition(&sessions, 1, PartitionChange::Any);
    let second = sessions.open(&next, 13, owner(), Instant(1)).unwrap();
    assert_eq!(
        simulate_read(&sessions, &second, 5).len(),
        1,
        "1 was forgotten"
    );
    change_partition(&sessions, 0, PartitionChange::Any);
    assert!(sent_partitions(&second, simulate_read(&sessions, &second, 5)).is_empty());
    change_partition(&sessions, 0, PartitionChange::Any);
    assert_eq!(
        sent_partitions(&second, simulate_read(&sessions, &second, 6)),
        [0]
    );

    let repeated = sessions.open(&request(session, 1, &[]), 13, owner(), Instant(1));
    assert_eq!(repeated.err(), Some(ErrorCode::InvalidFetchSessionEpoch));
    let by_name = sessions.open(&request(session, 2, &[]), 12, owner(), Instant(1));
    assert_eq!(by_name.err(), Some(ErrorCode::FetchSessionTopicIdError));
    let unknown = sessions.open(&request(session + 1, 2, &[]), 13, owner(), Instant(1));
    assert_eq!(unknown.err(), Some(ErrorCode::FetchSessionIdNotFound));
}

#[test]
fn a_fetch_reads_changed_partitions_and_periodically_all() {
    let sessions = sessions();
    let first = sessions.open(&request(0, 0, &[0, 1, 2]), 13, owner(), Instant(0));
    let first = first.unwrap();
    let session = first.session_id();
    sent_partitions(&first, simulate_read(&sessions, &first, 5));
    let next_fetch = |epoch, listed: &[i32], at| {
        let request = request(session, epoch, listed);
        sessions.open(&request, 13, owner(), at).unwrap()
    };
    let read_partitions = |context: &FetchContext| {
        let results = simulate_read(&sessions, context, 5);
        let partitions = results.iter().map(|result| result.requested.key.partition);
        partitions.collect::<Vec<_>>()
    };
    // The response was complete, so the partitions are at rest.
    assert!(read_partitions(&next_fetch(1, &[], Instant(1))).is_empty());
    let idle = next_fetch(2, &[], Instant(2));
    assert!(read_partitions(&idle).is_empty());
    assert_eq!(
        change_partition(&sessions, 1, PartitionChange::Any),
        [session]
    );
    assert!(
        change_partition(&sessions, 1, PartitionChange::Any).is_empty(),
        "it is ready already"
    );
    assert_eq!(read_partitions(&idle), [1]);
    // A partition that changes during a read is read again.
    change_partition(&sessions, 1, PartitionChange::Any);
    let before = first_page(&idle);
    watch_all(&sessions, &idle, false, &before);
    change_partition(&sessions, 1, PartitionChange::Any);
    let data = PartitionData {
        high_watermark: 5,
        log_start_offset: 0,
        ..PartitionData::default()
    };
    let results = before.into_iter().map(|requested| PartitionResult {
        requested,
        data: data.clone(),
        next_read: NextRead::OnChange,
    });
    idle.record_reads(&results.collect::<Vec<_>>());
    assert_eq!(read_partitions(&idle), [1]);
    // Partitions that the fetcher lists again are read, and so are all of them periodically.
    assert_eq!(read_partitions(&next_fetch(3, &[2], Instant(3))), [2]);
    let later = Instant::from_millis(5001);
    assert_eq!(read_partitions(&next_fetch(4, &[], later)), [0, 1, 2]);
    assert!(read_partitions(&next_fetch(5, &[], later)).is_empty());
}

#[test]
fn a_new_high_watermark_wakes_no_follower_but_is_in_its_next_response() {
    let sessions = sessions();
    let first = sessions
        .open(&request(0, 0, &[0, 1]), 13, owner(), Instant(0))
        .unwrap();
    let session = first.session_id();
    sent_partitions(&first, simulate_read(&sessions, &first, 5));
    watch_all(&sessions, &first, true, first.requested());
    let parked = sessions
        .open(&request(session, 1, &[]), 13, owner(), Instant(1))
        .unwrap();
    assert!(change_partition(&sessions, 1, PartitionChange::HighWatermark).is_empty());
    assert_eq!(first_page(&parked).len(), 1);
    assert_eq!(
        change_partition(&sessions, 1, PartitionChange::LogEnd),
        [session],
        "the session still watches the partition"
    );
    assert_eq!(
        sent_partitions(&parked, simulate_read(&sessions, &parked, 6)),
        [1]
    );
}

#[test]
fn a_followers_session_sends_the_offsets_again_in_a_new_leader_epoch() {
    let sessions = sessions();
    let fetch = |session, session_epoch, leader_epoch| {
        let mut request = request(session, session_epoch, &[0]);
        request.topics[0].partitions[0].current_leader_epoch = leader_epoch;
        let context = sessions.open(&request, 13, follower(), Instant(0)).unwrap();
        let sent = sent_partitions(&context, simulate_read(&sessions, &context, 5));
        (context.session_id(), sent)
    };
    let (session, _) = fetch(0, 0, 3);
    assert!(fetch(session, 1, 3).1.is_empty());
    assert_eq!(fetch(session, 2, 4).1, [0]);
}

#[test]
fn a_followers_session_sends_the_high_watermark_again_after_a_divergence() {
    let sessions = sessions();
    let open = |session, epoch| {
        let context = sessions.open(&request(session, epoch, &[0]), 13, follower(), Instant(0));
        context.unwrap()
    };
    let first = open(0, 0);
    let mut results = simulate_read(&sessions, &first, 5);
    results[0].data.diverging_epoch.end_offset = 5;
    sent_partitions(&first, results);

    let second = open(first.session_id(), 1);
    let results = simulate_read(&sessions, &second, 5);
    assert_eq!(sent_partitions(&second, results), [0]);
}

#[test]
fn a_session_in_use_is_not_evicted_and_an_evicted_one_is_not_found() {
    let sessions = sessions();
    let fetch = |id, epoch, ms| {
        let at = Instant::from_millis(ms);
        let context = sessions.open(&request(id, epoch, &[0]), 13, owner(), at);
        context.map(|context| context.session_id())
    };
    let id = fetch(0, 0, 0).unwrap();
    for epoch in 1..=300 {
        assert_eq!(fetch(id, epoch, 500 * epoch as u64), Ok(id));
    }
    assert_eq!(fetch(0, 0, 150_000), Ok(0));
    assert_ne!(fetch(0, 0, 270_000), Ok(0));
    let not_found = Err(ErrorCode::FetchSessionIdNotFound);
    assert_eq!(fetch(id, 301, 270_000), not_found);
}

#[test]
fn only_long_idle_sessions_are_evicted() {
    let sessions = sessions();
    let open = |at| {
        sessions
            .open(&request(0, 0, &[0]), 13, owner(), at)
            .unwrap()
    };
    assert_ne!(open(Instant(0)).session_id(), 0);
    assert_eq!(open(Instant(1)).session_id(), 0);
    assert_ne!(open(Instant::from_millis(120_001)).session_id(), 0);
    assert_eq!(sessions.stats().sessions, 1);
}

#[test]
fn only_the_changes_that_wake_a_session_are_counted() {
    let sessions = sessions();
    let context = sessions.open(&request(0, 0, &[0]), 13, owner(), Instant(0));
    let context = context.unwrap();
    for (change, count) in [
        (PartitionChange::LogEnd, 0),
        (PartitionChange::HighWatermark, 1),
        (PartitionChange::Any, 2),
    ] {
        simulate_read(&sessions, &context, 5);
        change_partition(&sessions, 0, change);
        assert_eq!(context.wake_count(), Some(count), "{change:?}");
    }
    let sessionless = sessions.open(&request(0, -1, &[0]), 13, owner(), Instant(0));
    assert_eq!(sessionless.unwrap().wake_count(), None);
}

#[test]
fn a_read_that_outlasts_a_removal_affects_no_other_entry() {
    let sessions = sessions();
    let open = |request: FetchRequest| sessions.open(&request, 13, owner(), Instant(0)).unwrap();
    let first = open(request(0, 0, &[0, 1, 2]));
    let session = first.session_id();
    let late_results = simulate_read(&sessions, &first, 5);
    // Partition 2 takes the index of partition 0, which then returns with that of partition 2.
    open(forgetting(request(session, 1, &[]), &[0]));
    let third = open(request(session, 2, &[0]));
    sent_partitions(&first, late_results);
    assert_eq!(
        sent_partitions(&third, simulate_read(&sessions, &third, 5)),
        [0]
    );
    assert!(first_page(&third).is_empty());
    for partition in [0, 2] {
        change_partition(&sessions, partition, PartitionChange::Any);
        let results = simulate_read(&sessions, &third, 6);
        assert_eq!(sent_partitions(&third, results), [partition]);
    }
    let fourth = open(request(session, 3, &[2]));
    assert_eq!(first_page(&fourth)[0].key.partition, 2);
}

#[test]
fn a_parked_fetch_does_not_keep_the_partitions_of_a_closed_session() {
    let sessions = sessions();
    let open = |request| sessions.open(&request, 13, owner(), Instant::ZERO).unwrap();
    let id = open(request(0, 0, &[0, 1])).session_id();
    let parked = open(request(id, 1, &[]));
    open(request(id, EPOCH_FINAL, &[]));
    assert!(parked.is_empty());
}

#[test]
fn a_thousand_consumers_of_a_thousand_partitions_fit_into_a_machine_with_8_gib() {
    let mut request = request(0, 0, &Vec::from_iter(0..1000));
    request.topics[0].topic = "t".repeat(249).into();
    let sessions = sessions();
    sessions.open(&request, 12, owner(), Instant::ZERO).unwrap();

    // The kernel takes a part of the machine's memory.
    let budget = crate::view::memory::MemoryBudget(7 << 30);
    assert!(1000 * sessions.stats().bytes <= budget.fetch_session_bytes());
}

#[test]
fn the_sessions_of_an_owner_add_up() {
    let sessions = FetchSessions::new(3, u64::MAX, Duration::from_secs(5), Prng::new(1));
    assert_eq!(sessions.largest_owner(), None);
    for _ in 0..2 {
        sessions
            .open(&request(0, 0, &[0, 1]), 13, owner(), Instant::ZERO)
            .unwrap();
    }
    let expected = ("User:ANONYMOUS".into(), sessions.stats().bytes);
    assert_eq!(sessions.largest_owner(), Some(expected));
}
