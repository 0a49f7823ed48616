//! The mailbox that verifies segments. Each log directory has a shard, so a device that hangs stops only its own scan.
//!
//! A shard makes one read at a time, for the most urgent of these:
//! 1. The check of a suspect segment.
//! 2. The fetch at which a follower is stuck.
//! 3. The repair of a damaged segment.
//! 4. The search for holes, which reads the end of each closed segment once after a start.
//! 5. The pass, which checks every closed segment.
//!
//! Readers only set a flag in their log, which the shard polls. Its reads are not registered with the directory's health,
//! so even one that hangs at a bad sector is no reason for a demotion.

use std::sync::Arc;
use std::time::Duration;

use milena_base::{Instant, Now, Offset};
use milena_config::keys;
use milena_coordinator::Owner;
use milena_log::{CheckOutcome, Damage, DamageKind, SegmentCheck};
use tracing::warn;

use super::pace::Pace;
use super::pass::Passes;
use super::reports::Reports;
use super::segment_repairs::{SegmentRepairs, dir_of_call};
use super::stuck_followers::StuckFollowers;
use super::suspects::Suspects;
use super::walk::{Place, Walk};
use super::{Findings, replica_in, was_suspected};
use crate::counters::activity::DiskUse;
use crate::dir_index::DirIndex;
use crate::events::mailbox::Mailbox;
use crate::events::maintenance::{HousekeepingTask, ScannerEvent};
use crate::events::reply::Outbox;
use crate::events::shards::{DeliverFn, Sharded, broadcast};
use crate::partitions::Partitions;
use crate::partitions::condition::Defect;
use crate::partitions::hosted::Hosted;

const READ_BYTES: u32 = 256 << 10;
/// The rate for suspect segments while the passes are turned off.
const FALLBACK_BYTES_PER_SECOND: u64 = 10_000_000;
/// Within these limits, `log.scan.interval.ms` is also the time between two polls.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// One shard of the scanner.
pub struct Scanner {
    findings: Arc<Findings>,
    partitions: Arc<Partitions>,
    /// The index in `log.dirs`.
    dir: DirIndex,
    poll_at: Instant,
    /// `log.scan.max.bytes.per.second` as of the last poll. `None` if the passes are turned off.
    rate: Option<u64>,
    pace: Pace,
    /// Whether there is nothing to read until the next poll.
    is_idle: bool,
    suspects: Suspects,
    suspect_check: Option<Check>,
    stuck_followers: StuckFollowers,
    repairs: SegmentRepairs,
    /// `None` until the directory's logs are open.
    background: Option<Background>,
    reports: Reports,
    stopped: bool,
}

/// The work that `log.scan.max.bytes.per.second=0` turns off.
struct Background {
    hole_search: Walk,
    passes: Passes,
    check: Option<Check>,
}

struct Check {
    place: Place,
    segment: SegmentCheck,
}

impl Check {
    fn begin(hosted: &Hosted, offset: Offset) -> Check {
        Check {
            place: Place {
                id: hosted.partition.id,
                offset,
            },
            segment: hosted.partition.reader().check_segment(offset),
        }
    }
}

impl Scanner {
    pub fn sharded(findings: &Arc<Findings>, now: Now) -> Sharded<Scanner> {
        let partitions = &findings.partitions;
        let is_broker = partitions.view.layers().current().is_broker();
        let shard = |owner: Owner| Scanner {
            findings: findings.clone(),
            partitions: partitions.clone(),
            dir: DirIndex(owner.index),
            poll_at: if is_broker { now.mono } else { Instant::NEVER },
            rate: None,
            pace: Pace::new(now.mono),
            is_idle: true,
            suspects: Suspects::default(),
            suspect_check: None,
            stuck_followers: StuckFollowers::default(),
            repairs: SegmentRepairs::new(findings, DirIndex(owner.index)),
            background: None,
            reports: Reports::default(),
            stopped: false,
        };
        Sharded::new(partitions.dirs.all().len(), shard, route)
    }

    /// Reads the configuration, and looks for work.
    fn poll(&mut self, now: Now, out: &mut Outbox) {
        let layers = self.partitions.view.layers();
        let interval =
            Duration::from_millis(layers.current().get(keys::LOG_SCAN_INTERVAL_MS) as u64);
        let rate = layers.current().get(keys::LOG_SCAN_MAX_BYTES_PER_SECOND);
        self.rate = (rate > 0).then_some(rate as u64);
        self.poll_at = now.mono + interval.clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX);

        let dirs = &self.partitions.dirs;
        if !dirs.is_in_use() || dirs.get(self.dir).health.is_stalled() {
            return;
        }
        self.poll_logs(now, out);
        self.stuck_followers.poll(&self.partitions, self.dir);
        self.poll_passes(interval, now);
        self.is_idle = false;
    }

    fn poll_logs(&mut self, now: Now, out: &mut Outbox) {
        // After a move to this directory, only the condition remembers the findings of the previous log.
        let needs_update = |hosted: &Hosted| was_suspected(hosted) || hosted.condition.has_damage();
        let suspected = self
            .partitions
            .open_partitions_where(|hosted| hosted.dir() == self.dir && needs_update(hosted));
        self.suspects.poll(&suspected, now.mono);

        self.reports.retain(|logged| {
            suspected
                .binary_search_by_key(&logged, |(id, _)| *id)
                .is_ok()
        });
        for (_, hosted) in &suspected {
            self.reports.update(&self.partitions, hosted, out);
        }
        self.repairs.poll(&suspected);
    }

    fn poll_passes(&mut self, interval: Duration, now: Now) {
        if !self.partitions.unopened.in_dir(self.dir).is_empty() {
            return;
        }
        let background = self.background.get_or_insert_with(|| Background {
            hole_search: Walk::new(&self.partitions, self.dir),
            passes: Passes::load(self.findings.clone(), self.dir, now.mono),
            check: None,
        });
        if self.rate.is_some() {
            background.passes.poll(interval, now);
        } else {
            // An open file would keep the space of a deleted segment.
            background.check = None;
            background.passes.suspend();
        }
    }

    fn next_read_at(&self) -> Instant {
        if self.is_idle {
            return Instant::NEVER;
        }
        self.pace
            .next_read_at(self.rate.unwrap_or(FALLBACK_BYTES_PER_SECOND))
    }

    fn read(&mut self, now: Now, out: &mut Outbox) {
        if self.partitions.dirs.get(self.dir).health.is_slow() {
            return self.pace.on_slow_directory(now.mono);
        }

        // Each of these returns the size of its read, or `None` if it has no work.
        let bytes = self
            .check_suspect(now, out)
            .or_else(|| self.probe_stuck_fetch())
            .or_else(|| self.repairs.step(now, out))
            .or_else(|| self.search_for_hole())
            .or_else(|| self.continue_pass(now, out));
        let Some(bytes) = bytes else {
            self.is_idle = true;
            return;
        };
        self.findings.stats(self.dir).bytes.add(bytes);
        self.pace.on_read(bytes, now.mono);
        out.post(ScannerEvent::ReadEnded { dir: self.dir });
    }

    fn replica(&self, place: Place) -> Option<Arc<Hosted>> {
        replica_in(&self.partitions, self.dir, place.id)
    }

    fn check_suspect(&mut self, now: Now, out: &mut Outbox) -> Option<u64> {
        while self.suspect_check.is_none() {
            let place = self.suspects.pop()?;
            self.suspect_check = self
                .replica(place)
                .map(|hosted| Check::begin(&hosted, place.offset));
        }

        let mut check = self.suspect_check.take()?;
        let place = check.place;
        let bytes = check.segment.step(READ_BYTES);
        if !self.has_ended(&check) {
            self.suspect_check = Some(check);
        } else if self.finish(check, now, out) {
            self.suspects.on_checked(place, now.mono);
        }
        Some(bytes)
    }

    fn probe_stuck_fetch(&mut self) -> Option<u64> {
        let place = self.stuck_followers.pop()?;
        let Some(hosted) = self.replica(place) else {
            return Some(0);
        };
        let layers = self.partitions.view.layers();
        let bytes_max = layers.current().get(keys::REPLICA_FETCH_MAX_BYTES) as u32;
        Some(
            hosted
                .partition
                .reader()
                .probe_fetch(place.offset, bytes_max)
                .into(),
        )
    }

    fn search_for_hole(&mut self) -> Option<u64> {
        let background = self.background.as_mut().filter(|_| self.rate.is_some())?;
        let (hosted, offset) = background.hole_search.next_segment(&self.partitions)?;
        hosted.partition.reader().probe_segment_end(offset);
        Some(0)
    }

    fn continue_pass(&mut self, now: Now, out: &mut Outbox) -> Option<u64> {
        let background = self.background.as_mut()?;
        let mut check = background.check.take().or_else(|| {
            let (hosted, offset) = background.passes.next_segment()?;
            Some(Check::begin(&hosted, offset))
        })?;

        let bytes = check.segment.step(READ_BYTES);
        if self.has_ended(&check) {
            self.finish(check, now, out);
        } else {
            self.background.as_mut()?.check = Some(check);
        }
        Some(bytes)
    }

    fn has_ended(&self, check: &Check) -> bool {
        check.segment.is_complete() || self.replica(check.place).is_none()
    }

    /// Applies the result of a check. Returns false if the log has changed, so that another one may follow at once.
    fn finish(&mut self, check: Check, now: Now, out: &mut Outbox) -> bool {
        let Some(hosted) = self.replica(check.place) else {
            return false;
        };
        let had_finding = has_txn_index_finding(&hosted);
        match hosted
            .partition
            .with_log(|log| log.finish_check(check.segment, now))
        {
            None | Some(Ok(CheckOutcome::Outdated)) => return false,
            Some(Ok(CheckOutcome::Postponed(Some(flush)))) => {
                let partition = hosted.partition.id;
                out.post(HousekeepingTask::Flush { partition, flush });
                return false;
            }
            Some(Ok(CheckOutcome::Postponed(None))) => {}
            Some(Ok(CheckOutcome::ReadFailed(file))) => {
                warn!(
                    "A read of {} has failed, so it is checked again.",
                    file.display()
                );
                // The delay lets a brief failure of the device pass.
                self.suspects.on_checked(check.place, now.mono);
            }
            Some(Ok(CheckOutcome::Sound { rebuilt_indexes })) => {
                self.findings
                    .stats(self.dir)
                    .rebuilt_indexes
                    .add(rebuilt_indexes as u64);
                // The cleaner may have stopped at a failed read of the transaction index.
                if rebuilt_indexes > 0 || had_finding && !has_txn_index_finding(&hosted) {
                    hosted.condition.set(Defect::FailedCleaning, false);
                }
            }
            Some(Ok(CheckOutcome::Damaged)) => {
                self.reports.update(&self.partitions, &hosted, out);
                self.repairs.on_damage_confirmed(&hosted);
            }
            Some(Err(fault)) => {
                warn!("A segment could not be checked, and is checked again later: {fault}")
            }
        }
        true
    }

    /// Closes the files, and cancels the timers.
    fn end_reads(&mut self) {
        self.poll_at = Instant::NEVER;
        self.is_idle = true;
        self.suspect_check = None;
        self.repairs.cancel();
        if let Some(background) = &mut self.background {
            background.check = None;
        }
    }

    fn stop(&mut self, now: Now, out: &mut Outbox) {
        self.end_reads();
        self.stopped = true;

        let dir = self.partitions.dirs.get(self.dir);
        if !dir.is_offline() && !dir.health.is_stalled() {
            self.poll_logs(now, out);
        }
        if let Some(background) = &mut self.background {
            background.passes.save();
        }
    }
}

fn has_txn_index_finding(hosted: &Hosted) -> bool {
    let is_txn_index = |damage: &Damage| damage.kind == DamageKind::TxnIndex;
    was_suspected(hosted)
        && hosted
            .partition
            .reader()
            .findings()
            .iter()
            .any(is_txn_index)
}

fn route(event: ScannerEvent, count: usize, deliver: DeliverFn<'_, ScannerEvent>) {
    match event {
        ScannerEvent::ReadEnded { dir } => deliver(dir.0, event),
        ScannerEvent::Response(ref response) => deliver(dir_of_call(response).0, event),
        ScannerEvent::Stop => broadcast(count, deliver, || ScannerEvent::Stop),
    }
}

impl Mailbox for Scanner {
    type Event = ScannerEvent;

    fn step(&mut self, event: ScannerEvent, now: Now, out: &mut Outbox) {
        match event {
            ScannerEvent::ReadEnded { .. } => self.pace.on_read_ended(now.mono),
            ScannerEvent::Response(response) => {
                self.repairs.on_response(response);
                self.is_idle = self.stopped;
            }
            ScannerEvent::Stop => self.stop(now, out),
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        if self.partitions.is_stopping() || self.partitions.dirs.get(self.dir).is_offline() {
            return self.end_reads();
        }
        if self.poll_at <= now.mono {
            self.poll(now, out);
        }
        if self.next_read_at() <= now.mono {
            self.read(now, out);
        }
    }

    fn deadline(&self) -> Instant {
        self.poll_at.min(self.next_read_at())
    }

    fn disk_use(&self) -> DiskUse {
        DiskUse::Directory(self.dir)
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}
