//! Repairs damaged segments in place, with batches from the other in-sync replicas.
//!
//! The replica keeps its role and stays in the ISR, and a failed attempt changes nothing. So this needs no consent of the
//! cluster. The crate `log` proves that a new segment has the old bytes. This module decides which segment is next, and
//! from which replica.
//!
//! An *attempt* repairs one segment from one replica, its *source*. A *round* makes an attempt with each in-sync replica.
//! After a failed round the segment backs off, unless another replica joins the ISR.
//!
//! The scanner of each log directory runs one attempt at a time, at the pace of its other reads.

mod attempt;
mod obstacles;
mod report;
mod rounds;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use milena_base::{BrokerId, Now, TopicIdPartition};
use milena_config::keys;
use tracing::warn;

use super::walk::Place;
use super::{Findings, replica_in};
use crate::dir_index::DirIndex;
use crate::events::peers::PeerResponse;
use crate::events::reply::Outbox;
use crate::partitions::Partitions;
use crate::partitions::hosted::Hosted;
pub(super) use attempt::dir_of_call;
use attempt::{Attempt, Failure, Progress};
use obstacles::{Obstacle, check_disk};
pub(super) use report::SegmentReport;
use rounds::Rounds;

/// A damaged file that a repair has replaced.
#[derive(Clone, Debug)]
struct KeptFile {
    place: Place,
    path: PathBuf,
}

/// The repairs in one log directory.
pub(super) struct SegmentRepairs {
    findings: Arc<Findings>,
    partitions: Arc<Partitions>,
    dir: DirIndex,
    damaged: BTreeMap<Place, Rounds>,
    kept_files: Vec<KeptFile>,
    current: Option<Attempt>,
    /// Whether something may have changed since the last search for a segment that can be repaired.
    is_survey_due: bool,
    attempts: u32,
}

fn is_enabled(partitions: &Partitions) -> bool {
    let layers = partitions.view.layers();
    layers.current().get(keys::LOG_SEGMENT_REPAIR_ENABLE)
}

impl SegmentRepairs {
    pub fn new(findings: &Arc<Findings>, dir: DirIndex) -> SegmentRepairs {
        SegmentRepairs {
            findings: findings.clone(),
            partitions: findings.partitions.clone(),
            dir,
            damaged: BTreeMap::new(),
            kept_files: Vec::new(),
            current: None,
            is_survey_due: false,
            attempts: 0,
        }
    }

    /// `suspected` has all replicas of the directory that may have findings or kept files.
    pub fn poll(&mut self, suspected: &[(TopicIdPartition, Arc<Hosted>)]) {
        let mut previous = std::mem::take(&mut self.damaged);
        self.kept_files.clear();
        for (_, hosted) in suspected {
            self.add_kept_files(hosted);
            self.on_damage_confirmed(hosted);
        }
        for (place, rounds) in &mut self.damaged {
            *rounds = previous.remove(place).unwrap_or_default();
        }

        self.current
            .take_if(|attempt| !self.damaged.contains_key(&attempt.place));
        self.publish();
    }

    pub fn on_damage_confirmed(&mut self, hosted: &Hosted) {
        if !is_enabled(&self.partitions) {
            return;
        }
        let id = hosted.partition.id;
        for offset in hosted.partition.reader().damaged_segments() {
            self.damaged.entry(Place { id, offset }).or_default();
            self.is_survey_due = true;
        }
    }

    fn add_kept_files(&mut self, hosted: &Hosted) {
        let id = hosted.partition.id;
        let files = hosted.partition.with_log(|log| log.kept_damaged_files());
        for (offset, path) in files.unwrap_or_default() {
            if !matches!(self.partitions.dirs.disk.stat(&path), Ok(None)) {
                let place = Place { id, offset };
                self.kept_files.push(KeptFile { place, path });
            }
        }
    }

    pub fn on_response(&mut self, response: PeerResponse) {
        if let Some(attempt) = &mut self.current {
            attempt.on_response(response);
        }
    }

    /// Drops the current attempt, and thereby removes its files.
    pub fn cancel(&mut self) {
        self.current = None;
    }

    /// Returns the number of bytes that it has handled, or `None` if it has to wait.
    pub fn step(&mut self, now: Now, out: &mut Outbox) -> Option<u64> {
        if self.current.is_none()
            && std::mem::take(&mut self.is_survey_due)
            && is_enabled(&self.partitions)
        {
            self.survey(now, out);
        }

        let mut attempt = self.current.take()?;
        let result = match attempt.step(now, out) {
            Ok(Progress::Ready) => self.finish(attempt, now, out),
            Ok(Progress::Worked { bytes }) => {
                self.current = Some(attempt);
                return Some(bytes);
            }
            Ok(Progress::AwaitsResponse) => {
                self.current = Some(attempt);
                return None;
            }
            Err(obstacle) => Err(attempt.into_failure(obstacle)),
        };
        if let Err(failure) = result
            && let Some(rounds) = self.damaged.get_mut(&failure.place)
        {
            rounds.on_failure(failure, now.mono);
        }
        self.is_survey_due = true;
        self.publish();
        Some(0)
    }

    fn finish(&mut self, attempt: Attempt, now: Now, out: &mut Outbox) -> Result<(), Failure> {
        let place = attempt.place;
        let hosted = attempt.hosted.clone();
        attempt.finish(now, out)?;

        self.findings.stats(self.dir).repaired_segments.increment();
        self.damaged.remove(&place);
        self.kept_files.retain(|file| file.place.id != place.id);
        self.add_kept_files(&hosted);
        hosted.condition.update_findings(&hosted.partition.reader());
        Ok(())
    }

    /// Begins the first attempt that may begin, and notes why the other segments wait.
    fn survey(&mut self, now: Now, out: &mut Outbox) {
        for place in Vec::from_iter(self.damaged.keys().copied()) {
            let Some(hosted) = replica_in(&self.partitions, self.dir, place.id) else {
                continue;
            };
            let sources = self.sources_of(place.id);
            let disk = check_disk(&self.kept_files, place);
            let Some(rounds) = self.damaged.get_mut(&place) else {
                continue;
            };

            let source = rounds.next_source(sources, disk, now.mono);
            if let Some(obstacle) = rounds.take_unlogged_obstacle() {
                let name = &hosted.partition.name;
                warn!(
                    "Segment {} of {name} is not repaired in place: {obstacle}.",
                    place.offset
                );
            }
            if let Some(source) = source.filter(|_| self.current.is_none()) {
                self.attempts = self.attempts.wrapping_add(1);
                let partitions = self.partitions.clone();
                match Attempt::begin(partitions, hosted, place, source, self.attempts, out) {
                    Ok(attempt) => self.current = Some(attempt),
                    Err(failure) => rounds.on_failure(failure, now.mono),
                }
            }
        }
        self.publish();
    }

    fn sources_of(&self, id: TopicIdPartition) -> Result<Vec<BrokerId>, Obstacle> {
        let image = self.partitions.view.image();
        let assigned = image.topics.partition(id.topic_id, id.partition);
        let assigned = assigned.ok_or(Obstacle::LogChanged)?;
        let mut others = assigned.replicas.clone();
        others.retain(|it| *it != self.partitions.view.node() && assigned.isr.contains(it));
        match others {
            _ if assigned.replicas.len() == 1 => Err(Obstacle::OnlyReplica),
            sources if sources.is_empty() => Err(Obstacle::NoSource),
            sources => Ok(sources),
        }
    }

    fn publish(&self) {
        let current = self.current.as_ref().map(|attempt| attempt.place.id);
        let report = SegmentReport::new(&self.damaged, current, &self.kept_files);
        *self.findings.stats(self.dir).segment_report() = report;
    }
}
