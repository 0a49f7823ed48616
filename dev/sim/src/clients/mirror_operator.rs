//! Marks the copies, promotes them if the plan has a promotion, and checks them. All the while it also writes to them,
//! as a producer does that was moved to the target too early.

use std::collections::VecDeque;

use milena_base::Timestamp;
use milena_broker::peers::RawResponse;
use milena_config::{MIRROR_PROMOTED, MIRROR_SOURCE, MIRROR_STARTED};
use milena_protocol::IncrementalAlterConfigsRequest;
use milena_records::{BatchBuilder, Compression, NewRecord};
use milena_replicator::Side;

use super::group_offset::GroupOffset;
use super::mirror::source_of;
use super::planned_promotion::PlannedPromotion;
use super::producer::{PRODUCE_VERSION, request};
use super::{Actor, Cx, METADATA_TAG, RETRY_BACKOFF, View, admin_requests};
use crate::node::WALL_AT_ZERO;
use crate::partition_checks::{Check, FIRST_OWN_VALUE, PartitionChecks};
use crate::plan::{COPY_PREFIX, MILLI, Mirroring, Promotion, Time};

/// The tags of a planned promotion are smaller.
const CONFIG_TAG: u64 = METADATA_TAG - 1;
const WRITE_TAG: u64 = METADATA_TAG - 2;
const OFFSET_TAG: u64 = METADATA_TAG - 3;
/// A copy gets no more writes once it has accepted this many.
const OWN_RECORDS_MAX: i64 = 5;

pub struct MirrorOperator {
    brokers: Vec<usize>,
    mirroring: Mirroring,
    view: View,
    /// The keys that remain to be set, each with the source topic of its copy.
    steps: VecDeque<(&'static str, String)>,
    is_configuring: bool,
    writes_in_flight: usize,
    started_at: Option<Time>,
    planned: Option<PlannedPromotion>,
    /// Whether the time of the promotion has come, and the topics have been marked and started.
    is_promotion_due: bool,
    may_be_promoted: bool,
    written: u64,
    group: GroupOffset,
    /// Where the application would resume in the target, once that was read. It is −1 without a cut.
    resumes_at: Option<i64>,
    wake: Time,
}

impl MirrorOperator {
    pub fn new(brokers: Vec<usize>, topics: &[String], mirroring: Mirroring) -> MirrorOperator {
        let promotion = mirroring.promotion.map(|_| MIRROR_PROMOTED);
        let is_planned = matches!(mirroring.promotion, Some(Promotion::Planned(_)));
        let keys = [MIRROR_SOURCE, MIRROR_STARTED].into_iter().chain(promotion);
        let steps = keys.flat_map(|key| topics.iter().map(move |topic| (key, topic.clone())));
        MirrorOperator {
            planned: is_planned.then(|| PlannedPromotion::new(brokers.clone(), topics, mirroring)),
            is_promotion_due: false,
            group: GroupOffset::new(brokers.clone(), Side::Target, OFFSET_TAG),
            resumes_at: None,
            brokers,
            mirroring,
            view: View::default(),
            steps: steps.collect(),
            is_configuring: false,
            writes_in_flight: 0,
            started_at: None,
            may_be_promoted: false,
            written: 0,
            wake: 0,
        }
    }

    fn configure(&mut self, cx: &mut Cx<'_>) {
        let elapsed = cx.now - *self.started_at.get_or_insert(cx.now);
        let Some((key, topic)) = self.steps.front().filter(|_| !self.is_configuring) else {
            return;
        };
        if let Some(Promotion::Forced(after) | Promotion::Planned(after)) = self.mirroring.promotion
        {
            self.is_promotion_due = *key == MIRROR_PROMOTED && elapsed >= after;
        }
        let is_refused = self
            .planned
            .as_ref()
            .is_some_and(|it| it.required_offsets.is_none());
        let value = match (*key, self.view.ids.get(topic)) {
            (MIRROR_SOURCE, Some(id)) => source_of(&self.mirroring, topic, *id).to_string(),
            (MIRROR_SOURCE, None) => return,
            (MIRROR_PROMOTED, _) if !self.is_promotion_due || is_refused => return,
            _ => "true".into(),
        };
        self.may_be_promoted |= *key == MIRROR_PROMOTED;
        self.is_configuring = true;
        let change =
            admin_requests::alter_topic_config(&format!("{COPY_PREFIX}{topic}"), key, &value);
        let node = cx.random_node(&self.brokers);
        cx.send(node, change, 1, CONFIG_TAG);
    }

    /// Only a copied record proves that the leaders enforce the mark, so an empty copy gets no write.
    fn write(&mut self, cx: &mut Cx<'_>) {
        let checks = cx.partition_checks;
        for (id, copy) in checks
            .partitions
            .iter()
            .filter(|(_, known)| known.is_copy())
        {
            let own_records = copy
                .first_own_offset()
                .map_or(0, |first| copy.exposed - first);
            if copy.exposed > 0
                && own_records < OWN_RECORDS_MAX
                && let Some((leader, _)) = self.view.leaders.get(id)
            {
                let mut builder = BatchBuilder::new(Compression::None);
                let appended = builder.append(NewRecord {
                    timestamp: Timestamp(WALL_AT_ZERO + (cx.now / MILLI) as i64),
                    key: None,
                    value: Some(&(FIRST_OWN_VALUE + self.written).to_be_bytes()),
                    headers: &[],
                });
                appended.expect("the record is small");
                self.written += 1;
                self.writes_in_flight += 1;
                let produce = request(*id, builder.build().to_bytes());
                cx.send_on((*leader, 1), produce, PRODUCE_VERSION, WRITE_TAG);
            }
        }
    }

    /// Whether the process of a planned promotion runs, if the plan has one.
    fn is_promoting(&self) -> bool {
        self.is_promotion_due && !self.steps.is_empty()
    }

    fn check(&self, checks: &PartitionChecks) -> Check {
        checks.check_copies(self.may_be_promoted)?;
        let required = self
            .planned
            .as_ref()
            .and_then(|it| it.required_offsets.as_ref());
        required.map_or(Ok(()), |required| checks.check_planned_promotion(required))
    }

    fn on_configured(&mut self, response: Option<RawResponse>, cx: &mut Cx<'_>) {
        self.is_configuring = false;
        let decoded = response.map(RawResponse::decode::<IncrementalAlterConfigsRequest>);
        if let Some(Ok(decoded)) = decoded
            && decoded.responses.iter().any(|it| it.error_code == 0)
            && let Some((key, topic)) = self.steps.pop_front()
        {
            cx.note(format!("has set {key} of {COPY_PREFIX}{topic}"));
            self.resumes_at = None;
        }
    }
}

impl Actor for MirrorOperator {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        if self.is_promoting()
            && let Some(planned) = self.planned.as_mut().filter(|it| it.wakes_at() <= cx.now)
        {
            planned.tick(&self.view, cx)?;
        }
        if cx.now < self.wake {
            return Ok(());
        }
        self.wake = cx.now + RETRY_BACKOFF;
        self.view.refresh(&self.brokers, cx);
        self.configure(cx);
        self.group.send(None, cx);
        if self.writes_in_flight == 0 {
            self.write(cx);
        }
        self.check(cx.partition_checks)
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        match tag {
            METADATA_TAG => self.view.update(response, cx.now),
            WRITE_TAG => self.writes_in_flight -= 1,
            CONFIG_TAG => self.on_configured(response, cx),
            _ if self.group.owns_tag(tag) => {
                if let Some(offset) = self.group.on_response(tag, response) {
                    self.resumes_at = Some(offset);
                    cx.partition_checks.check_no_input_is_skipped(offset)?;
                }
            }
            _ => {
                let planned = self.planned.as_mut().expect("it has sent the request");
                planned.on_response(tag, response, cx)?;
            }
        }
        Ok(())
    }

    fn wakes_at(&self) -> Time {
        let planned = self.planned.as_ref().filter(|_| self.is_promoting());
        planned.map_or(self.wake, |planned| planned.wakes_at().min(self.wake))
    }

    fn heal(&mut self) {
        if let Some(planned) = &mut self.planned {
            planned.heal();
        }
    }

    fn unfinished(&self, checks: &PartitionChecks) -> Option<String> {
        if let Some((key, topic)) = self.steps.front() {
            return Some(format!("{key} of {COPY_PREFIX}{topic} is not set"));
        }
        // The run must not end between the last records and the tick that checks them.
        if let Err(violation) = self.check(checks) {
            return Some(violation.details);
        }
        let Some(resumes_at) = self.resumes_at else {
            return Some("the application's offset in the target is not read".into());
        };
        if let Some(input) = checks
            .first_input_from(resumes_at)
            .filter(|_| !self.may_be_promoted)
        {
            return Some(format!("no cut has passed input {input}"));
        }
        checks.copies().find_map(|(copy, source)| {
            let (name, copied) = (&copy.name, copy.exposed);
            if self.may_be_promoted {
                let is_read_only = copied > 0 && copy.first_own_offset().is_none();
                is_read_only.then(|| format!("{name} is promoted, but not writable"))
            } else {
                let missing = source.first_record_from(copied)?;
                Some(format!(
                    "{name} is copied up to {copied}, and lacks record {missing}"
                ))
            }
        })
    }

    fn completed(&self) -> u64 {
        self.written
    }
}
