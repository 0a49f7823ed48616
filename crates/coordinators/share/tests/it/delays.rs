//! A leader and a share coordinator together, with enough delayed records to reach the limits of the state.

use std::time::Duration;

use milena_base::Now;
use milena_config::ReleaseDelays;
use milena_protocol::write_share_group_state_request::PartitionData as WriteState;
use milena_protocol::{
    InitializeShareGroupStateRequest, ReadShareGroupStateRequest, ShareCoordinatorKey, Str,
    WriteShareGroupStateRequest, initialize_share_group_state_request as initialize,
    read_share_group_state_request as read,
};
use milena_share::acknowledge_type::{ACCEPT, REJECT, RELEASE};
use milena_share::{
    Acknowledgement, AcquireRequest, Batches, Deliveries, DeliveryRules, LogBatch, RecordCount,
    ShareConfig, SharePartition, StateBatch, StateRequest, state_bytes_max,
};
use milena_testkit::{retained_memory, sweep_size};

use crate::world::{MESSAGE_BYTES_MAX, Output, StateResponse, T, World};

const DAY: Duration = Duration::from_hours(24);

fn rules() -> DeliveryRules {
    DeliveryRules {
        delays: ReleaseDelays {
            not_before_max: 30 * DAY,
            ..ReleaseDelays::OFF
        },
        state_bytes_max: state_bytes_max(MESSAGE_BYTES_MAX, "g") as i64,
        ..DeliveryRules::default()
    }
}

/// A share coordinator with one share partition. It checks the size of every record.
struct Store {
    world: World,
    key: SharePartition,
    snapshots: usize,
}

impl Store {
    fn new() -> Store {
        let mut world = World::new(ShareConfig {
            updates_per_snapshot: 5,
            ..ShareConfig::default()
        });
        world.elect();
        let key = SharePartition::new(&Str::from("g"), T, 0);
        let data = initialize::PartitionData::default();
        world.request(InitializeShareGroupStateRequest::for_partition(&key, data).into());
        Store {
            world,
            key,
            snapshots: 0,
        }
    }

    fn write(&mut self, start_offset: i64, batches: &[StateBatch], dead: RecordCount) {
        let data = WriteState {
            start_offset,
            state_batches: batches.iter().map(Into::into).collect(),
            dead_records: dead.records,
            first_dead: dead.first.unwrap_or(-1),
            ..WriteState::default()
        };
        let request = WriteShareGroupStateRequest::for_partition(&self.key, data);
        for output in self.world.request(request.into()) {
            match output {
                Output::Appended(record) => {
                    let bytes = record.key.len() + record.value.map_or(0, |value| value.len());
                    assert!(
                        bytes + 100 <= MESSAGE_BYTES_MAX,
                        "a record of {bytes} bytes"
                    );
                    let key = ShareCoordinatorKey::decode(&record.key).unwrap();
                    self.snapshots +=
                        usize::from(matches!(key, ShareCoordinatorKey::ShareSnapshot(_)));
                }
                Output::Reply(StateResponse::Write(response)) => {
                    assert_eq!(response.results[0].partitions[0].error_code, 0);
                }
                _ => {}
            }
        }
    }

    /// Whether the state fits into a snapshot.
    fn can_snapshot(&mut self) -> bool {
        let before = self.snapshots;
        (0..6).for_each(|_| self.write(-1, &[], RecordCount::default()));
        self.snapshots > before
    }

    /// Moves the coordinator and the leader.
    fn load(&mut self, now: Now) -> Deliveries {
        self.world.elect();
        let request =
            ReadShareGroupStateRequest::for_partition(&self.key, read::PartitionData::default());
        let Some(Output::Reply(StateResponse::Read(response))) =
            self.world.request(request.into()).pop()
        else {
            panic!("no response");
        };
        let state = ReadShareGroupStateRequest::single_result(response)
            .unwrap()
            .unwrap();
        let batches = Batches::new(
            state.state_batches.iter().map(Into::into),
            state.start_offset,
        );
        let dead = RecordCount::from_wire(state.dead_records, state.first_dead);
        Deliveries::load(state.start_offset, &batches, dead, &rules(), now)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Job {
    Accepted,
    AcceptedOnRetry,
    Rejected,
    /// Accepted when it is due, a day after the clock began.
    Delayed,
    Marker,
}

struct Queue {
    jobs: Vec<Job>,
    store: Store,
    leader: Deliveries,
    now: Now,
    finished: Vec<i64>,
}

impl Queue {
    fn new(jobs: Vec<Job>) -> Queue {
        let (mut store, now) = (Store::new(), Now::default());
        let leader = store.load(now);
        Queue {
            jobs,
            store,
            leader,
            now,
            finished: Vec::new(),
        }
    }

    /// Works until nothing more is delivered.
    fn work(&mut self) {
        let (rules, member, end) = (rules(), Str::from("a"), self.jobs.len() as i64);
        for _ in 0..10 * end {
            let Some(from) = self
                .leader
                .next_fetch_offset(&rules, self.now)
                .filter(|from| *from < end)
            else {
                return;
            };
            let log = self.scan(from..end.min(from + 20));
            let request = AcquireRequest {
                member: &member,
                records_max: 20,
                batch_size: 20,
                is_strict: false,
            };
            for range in self
                .leader
                .acquire(&request, from, &log, &rules, self.now)
                .acquired
            {
                (range.first..=range.last)
                    .for_each(|offset| self.process(offset, range.deliveries));
            }
            while let Some(write) = self.leader.next_write(self.now) {
                self.store
                    .write(write.start_offset, &write.batches, write.dead);
                self.leader
                    .on_write_complete(write.number, true, &rules, self.now);
            }
        }
        panic!("the queue does not come to rest");
    }

    fn scan(&mut self, offsets: std::ops::Range<i64>) -> Vec<LogBatch> {
        let wait = DAY.saturating_sub(Duration::from_millis(self.now.mono.as_millis()));
        let batches = offsets.map(|offset| {
            let job = self.jobs[offset as usize];
            if job == Job::Delayed {
                self.leader.delay(offset, wait, &rules(), self.now);
            }
            LogBatch {
                first: offset,
                last: offset,
                bytes: 100,
                is_hidden: job == Job::Marker,
            }
        });
        batches.collect()
    }

    fn process(&mut self, offset: i64, deliveries: i16) {
        let job = self.jobs[offset as usize];
        assert!(
            job != Job::Delayed || self.now != Now::default(),
            "{offset} is early"
        );
        let result = match job {
            Job::AcceptedOnRetry if deliveries == 1 => RELEASE,
            Job::Rejected => REJECT,
            _ => ACCEPT,
        };
        self.finished.extend((result != RELEASE).then_some(offset));
        let ack = Acknowledgement {
            first: offset,
            last: offset,
            types: &[result],
        };
        self.leader
            .acknowledge(&Str::from("a"), &[ack], &rules(), self.now)
            .unwrap();
    }

    /// A new leader takes over after the delay. Each job must have been finished exactly once in the end.
    fn drain(mut self) {
        self.now = Now::from_millis(DAY.as_millis() as u64, DAY.as_millis() as i64);
        self.leader = self.store.load(self.now);
        self.work();
        self.finished.sort_unstable();
        let jobs = (0..)
            .zip(&self.jobs)
            .filter(|(_, job)| **job != Job::Marker);
        assert_eq!(
            self.finished,
            jobs.map(|(offset, _)| offset).collect::<Vec<i64>>()
        );
        assert_eq!(self.leader.start(), self.jobs.len() as i64);
    }
}

#[test]
fn one_delayed_job_does_not_limit_the_jobs_behind_it() {
    for other in [Job::AcceptedOnRetry, Job::Rejected, Job::Marker] {
        let jobs = [vec![Job::Delayed], [other, Job::Accepted].repeat(1000)];
        let mut queue = Queue::new(jobs.concat());
        queue.work();
        assert_eq!(
            queue.finished.len(),
            if other == Job::Marker { 1000 } else { 2000 }
        );
        assert!(queue.store.can_snapshot());
        let backlog = queue.store.load(queue.now).backlog(2001, queue.now);
        assert_eq!(
            backlog.dead.records,
            if other == Job::Rejected { 1000 } else { 0 }
        );
        queue.drain();
    }
}

#[test]
fn delayed_jobs_that_alternate_with_accepted_ones_pause_delivery_while_the_snapshot_still_fits() {
    let mut queue = Queue::new([Job::Delayed, Job::Accepted].repeat(1000));
    queue.work();
    assert!(queue.leader.is_paused(&rules()));
    let fitting = MESSAGE_BYTES_MAX / 20;
    assert!((fitting * 3 / 4..fitting).contains(&queue.finished.len()));
    assert!(queue.store.can_snapshot());
    queue.drain();
}

#[test]
fn a_state_that_is_already_too_large_stays_writable_and_drains() {
    let mut queue = Queue::new([Job::Delayed, Job::Accepted].repeat(1000));
    queue.finished = (1..2000).step_by(2).collect();
    for offsets in queue.finished.chunks(50) {
        let accepted = |at: &i64| StateBatch {
            first: *at,
            last: *at,
            state: 2,
            count: 1,
            due_ms: 0,
        };
        let batches: Vec<_> = offsets.iter().map(accepted).collect();
        queue.store.write(0, &batches, RecordCount::default());
    }
    assert!(!queue.store.can_snapshot());
    queue.drain();
}

#[test]
fn a_million_delayed_jobs_fit_into_64_mib_and_block_no_other_job() {
    let jobs: i64 = sweep_size(50_000, 1_000_000);
    let (rules, now) = (rules(), Now::default());
    let mut leader = Deliveries::load(0, &Batches::default(), RecordCount::default(), &rules, now);
    // Each has its own due time, and the last one is due first.
    let wait = |offset: i64| Duration::from_secs((jobs - offset) as u64);
    let bytes =
        retained_memory(|| (0..jobs).for_each(|at| leader.delay(at, wait(at), &rules, now)));
    let per_million = bytes * (1_000_000 / jobs);
    assert!(per_million < 32 << 20, "{bytes} bytes for {jobs} jobs");
    assert_eq!(leader.next_fetch_offset(&rules, now), Some(jobs));
    assert_eq!(
        leader.next_fetch_offset(&rules, Now::from_millis(2000, 0)),
        Some(jobs - 2)
    );
}
