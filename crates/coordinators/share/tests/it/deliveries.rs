//! Each record's story, whatever happens between fetch, acknowledgement, time-out and change of leader: delivered to one member at a
//! time, counted right, ended once, and none left out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{ErrorCode, Now, Prng};
use milena_config::ReleaseDelays;
use milena_protocol::Str;
use milena_share::{
    Acknowledgement, AcquireRequest, Acquired, Acquisition, Batches, Deliveries, DeliveryRules,
    LogBatch, RecordCount, StateWrite, acknowledge_type,
};
use milena_testkit::retained_memory;

const MEMBERS: [&str; 2] = ["a", "b"];
const LOCK: Duration = Duration::from_secs(30);

/// What a member or the network does.
#[derive(Clone, Copy, Debug)]
enum Step {
    Fetch {
        member: usize,
        records: i64,
    },
    /// Of the first or the last record that the member believes to have.
    Acknowledge {
        member: usize,
        first: bool,
        ack_type: i8,
    },
    Wait {
        seconds: u64,
    },
    /// The store answers, or does not; it may have the write all the same.
    Stored {
        succeeded: bool,
        persisted: bool,
    },
    /// Another broker leads from now on. The write that was under way may be kept.
    Elect {
        persisted: bool,
    },
    Leave {
        member: usize,
    },
    /// The dead letters are written.
    WriteDeadLetters,
    Trim,
}

/// What is known of one record from outside.
#[derive(Clone, Debug, Default)]
struct RecordHistory {
    /// The member that has it, and until when.
    holder: Option<(usize, u64)>,
    /// The delivery count that was told last, and whether the leader is still the same.
    last_count: i16,
    same_leader: bool,
    /// An accept was answered without an error.
    is_final: bool,
    /// Accepted or rejected, whatever was answered.
    is_ended: bool,
}

#[derive(Clone)]
struct World {
    log: Vec<LogBatch>,
    log_start: i64,
    rules: DeliveryRules,
    deliveries: Deliveries,
    /// What the store has.
    start: i64,
    batches: Batches,
    writing: Option<StateWrite>,
    /// Records whose accept is final once this write is answered.
    waiting: Vec<(u64, i64)>,
    histories: BTreeMap<i64, RecordHistory>,
    dead_letters: BTreeSet<i64>,
    seconds: u64,
}

impl World {
    fn new(log: Vec<LogBatch>, rules: DeliveryRules) -> World {
        let batches = Batches::default();
        let visible = log.iter().filter(|batch| !batch.is_hidden);
        let offsets = visible.flat_map(|batch| batch.first..=batch.last);
        World {
            histories: offsets
                .map(|offset| (offset, RecordHistory::default()))
                .collect(),
            log_start: log[0].first,
            start: log[0].first,
            deliveries: Deliveries::load(
                log[0].first,
                &batches,
                RecordCount::default(),
                &rules,
                Now::default(),
            ),
            log,
            rules,
            batches,
            writing: None,
            waiting: Vec::new(),
            dead_letters: BTreeSet::new(),
            seconds: 0,
        }
    }

    fn now(&self) -> Now {
        Now::from_millis(self.seconds * 1000, 0)
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Fetch { member, records } => _ = self.fetch(member, records),
            Step::Acknowledge {
                member,
                first,
                ack_type,
            } => self.acknowledge(member, first, ack_type),
            Step::Wait { seconds } => {
                self.seconds += seconds;
                self.deliveries.expire(&self.rules, self.now());
            }
            Step::Stored {
                succeeded,
                persisted,
            } => self.stored(succeeded, persisted),
            Step::Elect { persisted } => self.elect(persisted),
            Step::Leave { member } => {
                let now = self.now();
                self.deliveries
                    .release_all_of(MEMBERS[member], &self.rules, now);
                let owned = self.histories.values_mut();
                let owned = owned
                    .filter(|history| history.holder.is_some_and(|(owner, _)| owner == member));
                owned.for_each(|history| history.holder = None);
            }
            Step::WriteDeadLetters => {
                for letter in self.deliveries.take_dead_letters() {
                    let dead = letter.first..=letter.last;
                    self.dead_letters.extend(dead);
                    self.deliveries.dead_letter_written(&letter);
                }
            }
            Step::Trim => {
                self.log_start += 1;
                self.deliveries
                    .advance_log_start(self.log_start, self.now());
            }
        }
        if self.writing.is_none() {
            self.writing = self.deliveries.next_write(self.now());
        }
    }

    fn fetch(&mut self, member: usize, records: i64) -> i64 {
        let now = self.now();
        let Some(from) = self.deliveries.next_fetch_offset(&self.rules, now) else {
            return 0;
        };
        let read = self
            .log
            .iter()
            .filter(|batch| batch.last >= from.max(self.log_start));
        let read: Vec<LogBatch> = read.copied().collect();
        let name = Str::from(MEMBERS[member]);
        let request = AcquireRequest {
            member: &name,
            records_max: records,
            batch_size: 100,
            is_strict: records % 2 == 1,
        };
        let acquisition = self
            .deliveries
            .acquire(&request, from, &read, &self.rules, now);
        assert!(!request.is_strict || acquisition.records <= records);
        for range in &acquisition.acquired {
            for offset in range.first..=range.last {
                self.delivered(member, offset, range.deliveries);
            }
        }
        acquisition.records
    }

    fn delivered(&mut self, member: usize, offset: i64, count: i16) {
        let seconds = self.seconds;
        let history = self.histories.get_mut(&offset).expect("a visible record");
        assert!(!history.is_final, "{offset} was accepted");
        assert!(
            history.holder.is_none_or(|(_, until)| until <= seconds),
            "{offset} is with two members"
        );
        if history.same_leader {
            assert_eq!(count, history.last_count + 1, "{offset}");
        } else {
            assert!(
                (1..=history.last_count + 1).contains(&count),
                "{offset}: {count}"
            );
        }
        assert!(count <= self.rules.deliveries_max);
        *history = RecordHistory {
            holder: Some((member, seconds + LOCK.as_secs())),
            last_count: count,
            same_leader: true,
            ..history.clone()
        };
    }

    fn acknowledge(&mut self, member: usize, first: bool, ack_type: i8) {
        let mut owned = self.histories.iter().filter(|(offset, history)| {
            **offset >= self.log_start && history.holder.is_some_and(|(owner, _)| owner == member)
        });
        let chosen = if first {
            owned.next()
        } else {
            owned.next_back()
        };
        let Some((&offset, history)) = chosen else {
            return;
        };
        let holds = history
            .holder
            .is_some_and(|(_, until)| until > self.seconds);
        // The record is never delivered again, regardless of later acknowledgements.
        let is_past = offset < self.deliveries.start();
        let ack = Acknowledgement {
            first: offset,
            last: offset,
            types: &[ack_type],
        };
        let name = Str::from(MEMBERS[member]);
        let now = self.now();
        let result = self.deliveries.acknowledge(&name, &[ack], &self.rules, now);
        assert_eq!(result.is_ok(), holds || is_past, "{offset}: {result:?}");
        let history = self.histories.get_mut(&offset).expect("there");
        let Some(write) = result.ok().filter(|_| holds) else {
            history.holder = None;
            return;
        };
        if ack_type == acknowledge_type::RENEW {
            history.holder = Some((member, self.seconds + LOCK.as_secs()));
            return;
        }
        history.holder = None;
        history.is_ended |= ack_type != acknowledge_type::RELEASE;
        if ack_type == acknowledge_type::ACCEPT {
            let write = write.expect("an accept is written down");
            self.waiting.push((write, offset));
        }
    }

    fn stored(&mut self, succeeded: bool, persisted: bool) {
        let Some(write) = self.writing.take() else {
            return;
        };
        if succeeded || persisted {
            self.persist(&write);
        }
        let now = self.now();
        self.deliveries
            .on_write_complete(write.number, succeeded, &self.rules, now);
        let completed = self
            .waiting
            .extract_if(.., |(number, _)| *number == write.number);
        for (_, offset) in completed.collect::<Vec<_>>() {
            let history = self.histories.get_mut(&offset).expect("there");
            history.is_final |= succeeded;
            // Its accept failed: it may come again, unless the store has it all the same.
            history.is_ended &= succeeded || persisted;
        }
    }

    fn persist(&mut self, write: &StateWrite) {
        self.start = self.start.max(write.start_offset);
        self.batches
            .merge(write.batches.iter().copied(), self.start);
    }

    fn elect(&mut self, persisted: bool) {
        if let Some(write) = self.writing.take().filter(|_| persisted) {
            self.persist(&write);
        }
        self.waiting.clear();
        let now = self.now();
        self.deliveries = Deliveries::load(
            self.start,
            &self.batches,
            RecordCount::default(),
            &self.rules,
            now,
        );
        self.deliveries.advance_log_start(self.log_start, now);
        for history in self.histories.values_mut() {
            (history.same_leader, history.holder) = (false, None);
        }
    }

    /// Everything goes well from here on: each record has to come to its end.
    fn drain(&mut self) {
        for _ in 0..1000 {
            self.apply(Step::Stored {
                succeeded: true,
                persisted: true,
            });
            self.apply(Step::WriteDeadLetters);
            let fetched = self.fetch(0, 2);
            for _ in 0..fetched {
                let (member, first, ack_type) = (0, true, acknowledge_type::ACCEPT);
                self.apply(Step::Acknowledge {
                    member,
                    first,
                    ack_type,
                });
            }
            if fetched == 0 && self.writing.is_none() {
                self.apply(Step::Wait { seconds: 31 });
                if self.writing.is_none() && self.fetch(0, 2) == 0 {
                    return self.check_end();
                }
                self.apply(Step::Leave { member: 0 });
            }
        }
        panic!("it does not come to rest");
    }

    fn check_end(&self) {
        let log_end = self.log.last().expect("a batch").last + 1;
        assert_eq!(self.deliveries.start(), log_end);
        for (offset, history) in self.histories.range(self.log_start..) {
            let is_exhausted = history.last_count == self.rules.deliveries_max;
            let is_finished = history.is_final || history.is_ended || is_exhausted;
            assert!(is_finished, "{offset} was left out: {history:?}");
            let is_dead = self.dead_letters.contains(offset);
            assert!(!(history.is_final && is_dead), "{offset} was accepted");
            if self.rules.has_dead_letters && !is_dead {
                assert!(
                    !is_exhausted || history.is_ended,
                    "{offset} is no dead letter"
                );
            }
        }
    }
}

fn batch(first: i64, last: i64, is_hidden: bool) -> LogBatch {
    LogBatch {
        first,
        last,
        bytes: 100,
        is_hidden,
    }
}

/// Each of these may follow any other.
const STEPS: [Step; 9] = {
    use acknowledge_type::{ACCEPT, RELEASE};
    const fn acknowledge(member: usize, ack_type: i8) -> Step {
        Step::Acknowledge {
            member,
            first: true,
            ack_type,
        }
    }
    [
        Step::Fetch {
            member: 0,
            records: 1,
        },
        Step::Fetch {
            member: 1,
            records: 2,
        },
        acknowledge(0, ACCEPT),
        acknowledge(0, RELEASE),
        acknowledge(1, ACCEPT),
        Step::Wait { seconds: 31 },
        Step::Stored {
            succeeded: true,
            persisted: true,
        },
        Step::Stored {
            succeeded: false,
            persisted: false,
        },
        Step::Elect { persisted: true },
    ]
};

fn explore_from(world: &World, steps_left: usize) -> u64 {
    if steps_left == 0 {
        world.clone().drain();
        return 1;
    }
    let counts = STEPS.iter().map(|step| {
        let mut next = world.clone();
        next.apply(*step);
        explore_from(&next, steps_left - 1)
    });
    counts.sum()
}

#[test]
fn every_interleaving_keeps_the_invariants_of_each_record() {
    let log = vec![batch(0, 1, false), batch(2, 2, true), batch(4, 4, false)];
    let rules = DeliveryRules {
        deliveries_max: 3,
        lock_duration: LOCK,
        ..DeliveryRules::default()
    };
    let mut world = World::new(log, rules);
    world.apply(STEPS[0]);
    let paths = explore_from(&world, 4);
    assert_eq!(paths, 9_u64.pow(4));
}

#[test]
fn the_start_offset_is_stored_after_it_has_passed_a_gap() {
    let log = vec![batch(0, 0, false), batch(1, 1, true), batch(4, 4, false)];
    let mut world = World::new(log, DeliveryRules::default());
    let stored = Step::Stored {
        succeeded: true,
        persisted: true,
    };
    world.fetch(0, 10);
    // One write has both acknowledgements, so the gap is never stored as a batch.
    world.acknowledge(0, true, acknowledge_type::ACCEPT);
    world.acknowledge(0, true, acknowledge_type::ACCEPT);
    world.apply(Step::Wait { seconds: 0 });
    world.apply(stored);
    assert_eq!(world.start, 0);
    world.apply(Step::Wait { seconds: 1 });
    world.apply(stored);
    assert_eq!(world.start, 5);
    assert!(world.deliveries.is_saved());
}

fn any_step(prng: &mut Prng) -> Step {
    let member = prng.below(2) as usize;
    let succeeded = prng.chance(3, 4);
    let persisted = prng.chance(1, 2);
    match prng.below(13) {
        0..4 => Step::Fetch {
            member,
            records: prng.below(8) as i64 + 1,
        },
        4..8 => Step::Acknowledge {
            member,
            first: prng.chance(1, 2),
            ack_type: prng.below(5) as i8,
        },
        8 => Step::Wait {
            seconds: prng.below(40),
        },
        9 => Step::Stored {
            succeeded,
            persisted,
        },
        10 if succeeded => Step::Stored {
            succeeded,
            persisted,
        },
        10 => Step::Elect { persisted },
        11 => Step::WriteDeadLetters,
        _ if succeeded => Step::Leave { member },
        _ => Step::Trim,
    }
}

#[test]
fn long_histories_keep_the_invariants_of_each_record() {
    let mut prng = Prng::new(24);
    for _ in 0..400 {
        let mut log = Vec::new();
        let mut next = prng.below(3) as i64;
        while log.len() < 12 {
            let last = next + prng.below(5) as i64;
            log.push(batch(next, last, prng.chance(1, 5)));
            next = last + 1 + prng.below(6).saturating_sub(3) as i64;
        }
        let rules = DeliveryRules {
            deliveries_max: 2 + prng.below(5) as i16,
            locks_max: 3 + prng.below(20) as i64,
            lock_duration: LOCK,
            has_dead_letters: prng.chance(1, 2),
            state_bytes_max: [0, 150, 1_000_000][prng.below(3) as usize],
            ..DeliveryRules::default()
        };
        let mut world = World::new(log, rules);
        for _ in 0..120 {
            world.apply(any_step(&mut prng));
        }
        world.drain();
    }
}

/// Takes what there is, up to `records_max`, of a log with batches of 100 records.
fn acquire(
    deliveries: &mut Deliveries,
    rules: &DeliveryRules,
    records_max: i64,
    now: Now,
) -> Acquisition {
    let Some(from) = deliveries.next_fetch_offset(rules, now) else {
        return Acquisition::default();
    };
    let start = from / 100 * 100;
    let batches = (0..30).map(|n| batch(start + n * 100, start + n * 100 + 99, false));
    let member = Str::from("a");
    let request = AcquireRequest {
        member: &member,
        records_max,
        batch_size: 500,
        is_strict: false,
    };
    deliveries.acquire(&request, from, &batches.collect::<Vec<_>>(), rules, now)
}

fn acknowledge_all(
    deliveries: &mut Deliveries,
    acquisition: &Acquisition,
    ack_type: i8,
    rules: &DeliveryRules,
    now: Now,
) {
    let member = Str::from("a");
    let acks = acquisition.acquired.iter().map(|range| Acknowledgement {
        first: range.first,
        last: range.last,
        types: std::slice::from_ref(&ack_type),
    });
    let acks: Vec<_> = acks.collect();
    let result = deliveries.acknowledge(&member, &acks, rules, now);
    result.expect("it has them");
}

#[test]
fn delayed_records_do_not_hold_up_others() {
    let rules = DeliveryRules {
        delays: ReleaseDelays {
            first: Duration::from_hours(1),
            multiplier: 2.0,
            max: Duration::from_hours(2),
            not_before_max: Duration::ZERO,
        },
        ..DeliveryRules::default()
    };
    let mut store = Batches::default();
    let mut deliveries =
        Deliveries::load(0, &store, RecordCount::default(), &rules, Now::default());
    let mut write = |deliveries: &mut Deliveries, now| {
        while let Some(write) = deliveries.next_write(now) {
            store.merge(write.batches, write.start_offset);
            deliveries.on_write_complete(write.number, true, &rules, now);
        }
        store.clone()
    };
    let at = |seconds: u64| Now::from_millis(seconds * 1000, seconds as i64 * 1000);
    for n in 0..1000 {
        let acquisition = acquire(&mut deliveries, &rules, 100, at(n / 10));
        assert_eq!(acquisition.acquired[0].first, n as i64 * 100);
        acknowledge_all(
            &mut deliveries,
            &acquisition,
            acknowledge_type::RELEASE,
            &rules,
            at(n / 10),
        );
        write(&mut deliveries, at(n / 10));
    }
    let fresh = acquire(&mut deliveries, &rules, 100, at(200));
    assert_eq!((fresh.acquired[0].first, fresh.records), (100_000, 100));
    acknowledge_all(
        &mut deliveries,
        &fresh,
        acknowledge_type::ACCEPT,
        &rules,
        at(200),
    );
    let stored = write(&mut deliveries, at(200));
    assert!(
        stored.iter().len() <= 101,
        "one batch per due time: {stored:?}"
    );

    let redelivered = acquire(&mut deliveries, &rules, 100, at(3600));
    assert_eq!(
        redelivered.acquired[0],
        Acquired {
            first: 0,
            last: 99,
            deliveries: 2
        }
    );
    // A new leader waits only for the rest of the delay.
    let now = Now::from_millis(5000, 3_000_000);
    let mut loaded = Deliveries::load(0, &stored, RecordCount::default(), &rules, now);
    assert_eq!(loaded.next_fetch_offset(&rules, at(604)), Some(100_100));
    assert_eq!(loaded.next_fetch_offset(&rules, at(605)), Some(0));
}

#[test]
fn a_million_locked_records_are_small() {
    let rules = DeliveryRules::default();
    let locked = || {
        let mut deliveries = Deliveries::load(
            0,
            &Batches::default(),
            RecordCount::default(),
            &rules,
            Now::default(),
        );
        for _ in 0..4 {
            acquire(&mut deliveries, &rules, 500, Now::default());
        }
        let member = Str::from("a");
        for offset in (0..2000).step_by(2) {
            let ack = Acknowledgement {
                first: offset,
                last: offset,
                types: &[acknowledge_type::ACCEPT],
            };
            let result = deliveries.acknowledge(&member, &[ack], &rules, Now::default());
            result.expect("it has it");
        }
        let write = deliveries.next_write(Now::default()).expect("accepted");
        deliveries.on_write_complete(write.number, true, &rules, Now::default());
        let later = Now::from_millis(31_000, 0);
        deliveries.expire(&rules, later);
        let write = deliveries.next_write(later).expect("released");
        assert_eq!(write.batches.len(), 1000);
        deliveries.on_write_complete(write.number, true, &rules, later);
        deliveries
    };
    let mut partitions = Vec::new();
    let bytes = retained_memory(|| partitions = (0..50).map(|_| locked()).collect());
    assert!(partitions.iter().all(|deliveries| deliveries.end() == 2000));
    let for_500 = bytes * 10;
    assert!(for_500 < 20 << 20, "{for_500} bytes");
}

#[test]
fn a_lease_counts_from_the_start_of_a_successful_write() {
    let (rules, lease) = (DeliveryRules::default(), Duration::from_secs(4));
    let at = |seconds: u64| Now::from_millis(seconds * 1000, 0);
    let mut deliveries = Deliveries::load(
        0,
        &Batches::default(),
        RecordCount::default(),
        &rules,
        at(0),
    );
    assert!(!deliveries.confirm(lease, at(0)));
    let write = deliveries.next_write(at(0)).expect("the store is asked");
    assert!(!deliveries.confirm(lease, at(1)));
    deliveries.on_write_complete(write.number, true, &rules, at(1));
    assert!(deliveries.take_wakeup(), "the fetch looks again");
    assert!(deliveries.confirm(lease, at(3)));
    assert_eq!(deliveries.next_write(at(100)), None, "no member fetches");

    // The process is paused before it reads the answer.
    assert!(!deliveries.confirm(lease, at(100)));
    let write = deliveries.next_write(at(100)).expect("the store is asked");
    deliveries.on_write_complete(write.number, true, &rules, at(200));
    assert!(!deliveries.confirm(lease, at(200)));

    let write = deliveries.next_write(at(200)).expect("the store is asked");
    deliveries.on_write_complete(write.number, false, &rules, at(200));
    assert!(!deliveries.confirm(lease, at(200)));
    assert_eq!(deliveries.next_write(at(200)), None, "a pause comes first");
    assert!(deliveries.next_write(at(201)).is_some());
}

#[test]
fn a_waiting_dead_letter_outlives_its_original() {
    let (rules, now) = (DeliveryRules::default(), Now::default());
    let rejected = milena_share::StateBatch {
        first: 2,
        last: 2,
        state: milena_share::DeliveryState::Archiving as i8,
        count: 1,
        due_ms: 0,
    };
    let batches = Batches::new([rejected], 0);
    let mut deliveries = Deliveries::load(0, &batches, RecordCount::default(), &rules, now);
    deliveries.advance_log_start(9, now);
    assert_eq!(deliveries.next_write(now).unwrap().start_offset, 2);
    assert_eq!(deliveries.next_fetch_offset(&rules, now), Some(9));
    let letters = deliveries.take_dead_letters();
    deliveries.dead_letter_written(&letters[0]);
    assert_eq!(deliveries.start(), 9);
}

#[test]
fn the_successor_of_a_demoted_leader_waits_for_the_end_of_its_lease() {
    let (rules, lease) = (DeliveryRules::default(), Duration::from_secs(4));
    let at = |seconds: u64| Now::from_millis(seconds * 1000, 0);
    let (batches, dead) = (Batches::default(), RecordCount::default());
    let mut deliveries = Deliveries::load(0, &batches, dead, &rules, at(0));
    deliveries.await_predecessor(lease, at(0));
    deliveries.write_start(at(0));
    let write = deliveries.next_write(at(0)).expect("the start is stored");
    deliveries.on_write_complete(write.number, true, &rules, at(1));
    assert!(!deliveries.confirm(lease, at(3)), "despite the write");
    assert_eq!(deliveries.next_write(at(3)), None);
    let write = deliveries.next_write(at(4)).expect("the lease has ended");
    deliveries.on_write_complete(write.number, true, &rules, at(4));
    assert!(deliveries.take_wakeup(), "the fetch looks again");
    assert!(deliveries.confirm(lease, at(4)));
}

#[test]
fn a_repeatedly_failing_batch_is_delivered_in_halves_and_then_record_by_record() {
    let (rules, now) = (DeliveryRules::default(), Now::default());
    let mut deliveries =
        Deliveries::load(0, &Batches::default(), RecordCount::default(), &rules, now);
    let half = [&[50][..], &[1; 50]].concat();
    for expected in [&[100; 3][..], &half, &half].concat() {
        let acquisition = acquire(&mut deliveries, &rules, 100, now);
        assert_eq!(acquisition.records, expected);
        acknowledge_all(
            &mut deliveries,
            &acquisition,
            acknowledge_type::RELEASE,
            &rules,
            now,
        );
    }
    assert_eq!(deliveries.start(), 100);
}

#[test]
fn the_range_of_an_acknowledgement_is_checked_before_its_member() {
    let (rules, now) = (DeliveryRules::default(), Now::default());
    let dead = RecordCount::default();
    let mut deliveries = Deliveries::load(0, &Batches::default(), dead, &rules, now);
    assert_eq!(acquire(&mut deliveries, &rules, 1, now).records, 100);
    for (first, error) in [
        (98, ErrorCode::InvalidRecordState),
        (99, ErrorCode::InvalidRequest),
    ] {
        let ack = Acknowledgement {
            first,
            last: first + 1,
            types: &[acknowledge_type::ACCEPT, acknowledge_type::RELEASE],
        };
        let result = deliveries.acknowledge(&Str::from("b"), &[ack], &rules, now);
        assert_eq!(result, Err(error));
    }
}

#[test]
fn the_rest_of_a_partly_acquired_batch_is_in_flight_but_not_held() {
    let (rules, now) = (DeliveryRules::default(), Now::default());
    let dead = RecordCount::default();
    let mut deliveries = Deliveries::load(0, &Batches::default(), dead, &rules, now);
    let member = Str::from("a");
    let request = AcquireRequest {
        member: &member,
        records_max: 2,
        batch_size: 2,
        is_strict: true,
    };
    let acquisition = deliveries.acquire(&request, 0, &[batch(0, 9, false)], &rules, now);
    assert_eq!(acquisition.records, 2);
    for (last, error) in [
        (2, Some(ErrorCode::InvalidRecordState)),
        (9, Some(ErrorCode::InvalidRecordState)),
        (10, Some(ErrorCode::InvalidRequest)),
        (1, None),
    ] {
        let ack = Acknowledgement {
            first: 0,
            last,
            types: &[acknowledge_type::ACCEPT],
        };
        let result = deliveries.acknowledge(&member, &[ack], &rules, now);
        assert_eq!(result.err(), error, "up to {last}");
    }
}
