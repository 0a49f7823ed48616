//! Counts the dead letters by origin, and finds those that cannot be sent.

use std::collections::{BTreeMap, BTreeSet};

use milena_cli::progress::Progress;
use milena_client::consumer::ConsumerRecord;
use milena_client::originals::Originals;
use milena_client::replay::{Defect, Replacement, Risk};
use milena_client::{Client, Error, dead_letter};
use milena_protocol::Str;

use super::Offsets;
use super::effects::Effects;
use super::flags::{Action, Command};
use super::identity::Repetitions;
use super::position::SavedPosition;
use super::reader::{Reader, Source};
use super::risks::Risks;
use super::summary::Summary;
use super::target::Target;
use super::unusable::Unusable;

/// Forged headers can name any number of topics.
const ORIGINS_MAX: usize = 100;
/// Each takes about 40 bytes.
const REMEMBERED_ORIGINALS_MAX: u64 = 1_000_000;
const WINDOW_RECORDS_MAX: usize = 1000;
const WINDOW_BYTES_MAX: usize = 4 << 20;

/// Dead letters whose originals are fetched together.
#[derive(Default)]
struct Window {
    records: Vec<ConsumerRecord>,
    bytes: usize,
}

impl Window {
    fn push(&mut self, record: ConsumerRecord) {
        let fields = record.key.iter().chain(&record.value);
        self.bytes += fields.map(|it| it.len()).sum::<usize>();
        for header in &record.headers {
            self.bytes += size_of_val(header)
                + header.key.len()
                + header.value.as_ref().map_or(0, |it| it.len());
        }
        self.records.push(record.detached());
    }

    fn is_full(&self) -> bool {
        self.records.len() >= WINDOW_RECORDS_MAX || self.bytes >= WINDOW_BYTES_MAX
    }
}

pub struct OriginSurvey {
    pub target: Result<Target, Error>,
    pub position: Result<SavedPosition, Error>,
    originals: Originals,
    replacement: Replacement,
    pub repetitions: Repetitions,
    /// Those that an earlier run has sent or skipped.
    pub done: u64,
    pub pending: u64,
    pub unusable: u64,
    pub effects: Effects,
    pub risks: Risks,
    pub summary: Summary,
}

impl OriginSurvey {
    fn is_done(&self, record: &ConsumerRecord) -> bool {
        self.position
            .as_ref()
            .is_ok_and(|it| record.offset < it.offsets[&record.partition])
    }

    /// Adds the effects of sending or skipping a dead letter.
    async fn check(
        &mut self,
        client: &mut Client,
        command: &Command,
        record: &ConsumerRecord,
        has_memory: bool,
    ) -> Result<(), Defect> {
        let defect = Defect::in_contents(record, command.sends_tombstones);
        let Ok(target) = &self.target else {
            return defect.map_or(Ok(()), Err);
        };
        if let Some(defect) = defect {
            if defect == Defect::NoValue {
                self.effects.add_without_value(record);
            }
            return Err(defect);
        }

        let original = self
            .replacement
            .outcome(client, &mut self.originals, record)
            .await;
        let copy = target.copy(command, record).ok_or(Defect::InvalidHeader)?;
        if let Some(defect) = Defect::in_copy(&copy, original, &target.rules) {
            return Err(defect);
        }
        if self.repetitions.is_repeated(record, has_memory) {
            return Err(Defect::Repeated);
        }
        self.effects.add_copy(target, &copy);

        let may_be_sent = self
            .position
            .as_ref()
            .is_ok_and(|it| it.may_have_expired(record));
        let mut risks = Risk::of_copy(&copy, original, &self.replacement, &target.rules);
        risks.extend(may_be_sent.then_some(Risk::ExpiredPosition));
        risks.into_iter().for_each(|risk| self.risks.add(risk));
        Ok(())
    }
}

#[derive(Default)]
pub struct Survey {
    pub origins: BTreeMap<Str, OriginSurvey>,
    /// The dead letters of the origins beyond the limit.
    pub of_further_origins: u64,
    pub unusable: Unusable,
    with_headers: u64,
    without_headers: u64,
    /// The dead letters of all origins that are to be sent.
    pending: u64,
}

impl Survey {
    pub async fn add_origin(
        &mut self,
        client: &mut Client,
        name: Str,
        target: Result<Target, Error>,
        position: Result<SavedPosition, Error>,
    ) {
        let origin = OriginSurvey {
            target,
            position,
            originals: Originals::new(client, name.clone()).await,
            replacement: Replacement::default(),
            repetitions: Repetitions::default(),
            done: 0,
            pending: 0,
            unusable: 0,
            effects: Effects::default(),
            risks: Risks::default(),
            summary: Summary::default(),
        };
        self.origins.insert(name, origin);
    }

    /// Reads from `starts` to the end. With `only`, the dead letters of other origins are ignored.
    pub async fn read(
        &mut self,
        client: &mut Client,
        command: &Command,
        source: &Source,
        starts: &Offsets,
        only: Option<&Str>,
    ) -> Result<(), Error> {
        let progress = Progress::counting("Reading", "offsets");
        let mut reader = Reader::new(command, source, starts)?;
        let total = reader.remaining_offsets;
        let mut window = Window::default();
        while !reader.is_at_end() {
            progress.set(total - reader.remaining_offsets, total);
            let Some(record) = reader.poll().await? else {
                continue;
            };
            if record.omitted_bytes.is_some() {
                self.unusable.add(Defect::TooLargeToRead, &record);
                continue;
            }
            if dead_letter::has_origin_header(&record) {
                self.with_headers += 1;
            } else {
                self.without_headers += 1;
            }
            let Some(origin) = command.origin_of(&record) else {
                self.unusable.add(Defect::NoOrigin, &record);
                continue;
            };
            if only.is_some_and(|only| *only != origin) {
                continue;
            }

            if !self.origins.contains_key(origin) && self.origins.len() < ORIGINS_MAX {
                let name = Str::copy(origin);
                let target = Target::look_up(client, command, &name).await;
                let position = SavedPosition::load(client, command, source, &name).await;
                self.add_origin(client, name, target, position).await;
            }
            window.push(record);
            if window.is_full() {
                self.count_all(client, command, std::mem::take(&mut window))
                    .await;
            }
        }
        self.count_all(client, command, window).await;
        Ok(())
    }

    async fn count_all(&mut self, client: &mut Client, command: &Command, window: Window) {
        let mut needed = BTreeMap::<&str, BTreeSet<_>>::new();
        for record in &window.records {
            if let Some(original) = dead_letter::origin(record)
                && let Some(origin) = self.origins.get(original.topic)
                && origin.target.is_ok()
                && !origin.is_done(record)
                && Defect::in_contents(record, command.sends_tombstones).is_none()
            {
                let positions = needed.entry(original.topic).or_default();
                positions.insert((original.partition, original.offset));
            }
        }
        for (name, positions) in needed {
            if let Some(origin) = self.origins.get_mut(name) {
                origin.originals.prefetch(client, positions).await;
            }
        }

        for record in &window.records {
            if let Some(origin) = command.origin_of(record) {
                self.count(client, command, record, origin).await;
            }
        }
    }

    async fn count(
        &mut self,
        client: &mut Client,
        command: &Command,
        record: &ConsumerRecord,
        origin: &str,
    ) {
        let Some(origin) = self.origins.get_mut(origin) else {
            self.of_further_origins += 1;
            return;
        };
        let has_memory = self.pending < REMEMBERED_ORIGINALS_MAX;
        if origin.is_done(record) {
            origin.done += 1;
        } else if let Err(defect) = origin.check(client, command, record, has_memory).await {
            origin.unusable += 1;
            self.unusable.add(defect, record);
        } else {
            origin.pending += 1;
            self.pending += 1;
            if matches!(command.action, Action::Preview(_)) {
                origin.summary.add(record);
            }
        }
    }

    /// A warning if the topic may be an application's ordinary output.
    pub fn describe_mixture(&self, topic: &str) -> String {
        if self.with_headers == 0 || self.without_headers == 0 {
            return String::new();
        }
        format!(
            "Warning: {topic} may not be a dead-letter topic, because only {} of {} records have error headers. Kafka \
             Streams forwards those of a replayed record to its ordinary output.\n",
            self.with_headers,
            self.with_headers + self.without_headers
        )
    }
}
