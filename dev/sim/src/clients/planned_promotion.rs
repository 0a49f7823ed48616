//! `milena mirror --promote`, up to the moment when it may make the copies writable. The decisions are those of the
//! production code. After a refusal or a crash, the operator runs the command again.

use std::collections::{BTreeMap, VecDeque};

use milena_base::TopicIdPartition;
use milena_base::list_offsets::LATEST;
use milena_broker::peers::RawResponse;
use milena_protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use milena_protocol::{ListOffsetsRequest, Str, TopicPartition};
use milena_replicator::{PartitionOffsets, State, find_activity};

use super::mirror::Mirror;
use super::{Actor, Cx, View};
use crate::partition_checks::Check;
use crate::plan::{Mirroring, SECOND, Time};

/// The source must not grow for this long.
const QUIET_PERIOD: Time = 2 * SECOND;
const UPTIME_MAX: Time = 30 * SECOND;
/// The tags of ListOffsets requests begin here. Those of the copying are smaller.
const FIRST_TAG: u64 = 1 << 62;
const LIST_OFFSETS_VERSION: i16 = 7;

/// One ListOffsets request.
struct Lookup {
    id: TopicIdPartition,
    key: TopicPartition,
    is_stable: bool,
}

/// One run of the command.
#[derive(Default)]
struct Attempt {
    /// What the source had really committed when the command started, by partition name.
    committed: BTreeMap<String, i64>,
    lookups: VecDeque<Lookup>,
    in_flight: Option<u64>,
    end_offsets: PartitionOffsets,
    stable_offsets: PartitionOffsets,
    /// The end offsets of the first check, once it has passed.
    first_end_offsets: Option<PartitionOffsets>,
    /// When the second check begins. It is `None` before the first check has passed, and once the second has begun.
    quiet_until: Option<Time>,
}

pub struct PlannedPromotion {
    topics: Vec<String>,
    process: Mirror,
    attempt: Option<Attempt>,
    next_tag: u64,
    /// Set once the copies may be promoted: the offsets that they must reach, by the names of the source's partitions.
    pub required_offsets: Option<BTreeMap<String, i64>>,
}

impl PlannedPromotion {
    pub fn new(brokers: Vec<usize>, topics: &[String], mirroring: Mirroring) -> PlannedPromotion {
        let mirroring = Mirroring {
            uptime_max: UPTIME_MAX,
            ..mirroring
        };
        PlannedPromotion {
            topics: topics.to_vec(),
            process: Mirror::new(brokers, mirroring),
            attempt: None,
            next_tag: FIRST_TAG,
            required_offsets: None,
        }
    }

    pub fn tick(&mut self, view: &View, cx: &mut Cx<'_>) -> Check {
        let crashes = self.process.completed();
        self.process.tick(cx)?;
        if self.process.completed() != crashes {
            self.attempt = None;
        } else if self.required_offsets.is_none() {
            let mut attempt = self.attempt.take().unwrap_or_else(|| self.start(view, cx));
            match self.advance(&mut attempt, view, cx) {
                Ok(()) => self.attempt = Some(attempt),
                Err(reason) => {
                    cx.note(format!("refuses to promote: {reason}"));
                    self.process.restart(cx);
                }
            }
        }
        Ok(())
    }

    fn start(&self, view: &View, cx: &Cx<'_>) -> Attempt {
        let sources = cx.partition_checks.copies().map(|(_, source)| source);
        Attempt {
            committed: sources.map(|it| (it.name.clone(), it.exposed)).collect(),
            lookups: self.lookups(view),
            ..Attempt::default()
        }
    }

    /// The high watermarks of all partitions, and then their last stable offsets.
    fn lookups(&self, view: &View) -> VecDeque<Lookup> {
        let of_kind = |is_stable| {
            let partitions = view.partitions_of(&self.topics).into_iter();
            partitions.map(move |(topic, id)| Lookup {
                id,
                key: (Str::from(topic), id.partition),
                is_stable,
            })
        };
        of_kind(false).chain(of_kind(true)).collect()
    }

    /// Takes the next step. An error is the reason for a refusal.
    fn advance(
        &mut self,
        attempt: &mut Attempt,
        view: &View,
        cx: &mut Cx<'_>,
    ) -> Result<(), String> {
        if let Some(lookup) = attempt.lookups.front() {
            if attempt.in_flight.is_none() {
                attempt.in_flight = Some(self.send(lookup, view, cx));
            }
            return Ok(());
        }
        if attempt.end_offsets.len() < attempt.committed.len() {
            return Err("a partition has no known leader".into());
        }
        let (end_offsets, earlier) = (&attempt.end_offsets, attempt.first_end_offsets.as_ref());
        if let Some(activity) = find_activity(end_offsets, &attempt.stable_offsets, earlier) {
            return Err(format!("{activity:?}"));
        }
        if earlier.is_none() {
            attempt.first_end_offsets = Some(end_offsets.clone());
            attempt.quiet_until = Some(cx.now + QUIET_PERIOD);
        }
        self.process.close_at(end_offsets);
        if !self.is_copied(end_offsets)? {
            return Ok(());
        }
        if attempt.quiet_until.take_if(|at| *at <= cx.now).is_some() {
            attempt.lookups = self.lookups(view);
        } else if attempt.quiet_until.is_none() {
            cx.note(format!("promotes at {end_offsets:?}"));
            self.required_offsets = Some(attempt.required_offsets());
        }
        Ok(())
    }

    fn is_copied(&self, end_offsets: &PartitionOffsets) -> Result<bool, String> {
        let mut copied = 0;
        for progress in self.process.progress() {
            if matches!(progress.state, State::Stopped(_)) || progress.has_grown_beyond(end_offsets)
            {
                return Err(format!("{progress:?}"));
            }
            copied += usize::from(progress.is_copied_to(end_offsets));
        }
        Ok(copied == end_offsets.len())
    }

    /// Returns the request's tag.
    fn send(&mut self, lookup: &Lookup, view: &View, cx: &mut Cx<'_>) -> u64 {
        self.next_tag += 1;
        send_lookup(
            (lookup.key.0.clone(), lookup.id),
            lookup.is_stable,
            self.next_tag,
            view,
            cx,
        );
        self.next_tag
    }

    pub fn on_response(
        &mut self,
        tag: u64,
        response: Option<RawResponse>,
        cx: &mut Cx<'_>,
    ) -> Check {
        if tag < FIRST_TAG {
            return self.process.on_response(tag, response, cx);
        }
        if let Some(attempt) = self.attempt.as_mut().filter(|it| it.in_flight == Some(tag)) {
            attempt.in_flight = None;
            if let Some(offset) = response.and_then(listed_offset) {
                attempt.record_offset(offset);
            }
        }
        Ok(())
    }

    pub fn wakes_at(&self) -> Time {
        self.process.wakes_at()
    }

    pub fn heal(&mut self) {
        self.process.heal();
    }
}

impl Attempt {
    fn record_offset(&mut self, offset: i64) {
        let lookup = self.lookups.pop_front().expect("it was in flight");
        let offsets = if lookup.is_stable {
            &mut self.stable_offsets
        } else {
            &mut self.end_offsets
        };
        offsets.insert(lookup.key, offset);
    }

    /// The listed end offsets do not suffice, because a leader could list too little.
    fn required_offsets(&self) -> BTreeMap<String, i64> {
        let required = self.end_offsets.iter().map(|((topic, index), end)| {
            let name = format!("{topic}-{index}");
            let offset = self.committed[&name].max(*end);
            (name, offset)
        });
        required.collect()
    }
}

/// Requests a partition's high watermark or last stable offset from the leader in the view.
pub(super) fn send_lookup(
    (name, id): (Str, TopicIdPartition),
    is_stable: bool,
    tag: u64,
    view: &View,
    cx: &mut Cx<'_>,
) {
    let (leader, current_leader_epoch) = view.leaders[&id];
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: is_stable.into(),
        topics: vec![ListOffsetsTopic {
            name,
            partitions: vec![ListOffsetsPartition {
                partition_index: id.partition,
                current_leader_epoch,
                timestamp: LATEST,
            }],
        }],
        ..ListOffsetsRequest::default()
    };
    cx.send(leader, request, LIST_OFFSETS_VERSION, tag);
}

pub(super) fn listed_offset(response: RawResponse) -> Option<i64> {
    let response = response.decode::<ListOffsetsRequest>().ok()?;
    let result = response.topics.first()?.partitions.first()?;
    (result.error_code == 0).then_some(result.offset)
}
