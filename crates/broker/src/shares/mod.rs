//! Share groups at the leaders of partitions (KIP-932): who fetches, what is given out, and what becomes of it. What a record's story may be
//! decides [`milena_share::Deliveries`]; the store is asked by `events/share_state.rs`.

pub(crate) mod backlog;
mod batches;
pub(crate) mod group_rules;
mod leader;
mod letters;
pub(crate) mod said;
pub(crate) mod sessions;
pub(crate) mod waiting_fetch;

use std::sync::{Arc, Mutex};

use milena_base::{ErrorCode, Now, TopicIdPartition, reached};
use milena_protocol::Str;
use milena_share::{Acknowledgement, SharePartition};

use crate::events::coordinators::Append;
use crate::events::mailbox::Post;
use crate::events::reply::{ConnectionId, Outbox};
use crate::waiting::Waiting;
use group_rules::{AllRules, GroupRules};
use leader::{Home, ShareLeader};
use said::{Said, Then, Verdicts};
use sessions::{Member, Sessions};
use waiting_fetch::{Answer, ShareFetchParameters, ShareFetchResult, WaitingFetch};

/// The share partitions that this broker leads, and the members that fetch from it. Shared by all threads of the edge.
pub struct Shares {
    waiting: Arc<Waiting>,
    home: Arc<Home>,
    pub(crate) sessions: Sessions,
}

/// What a member says of the records of one partition.
pub(crate) struct Saying<'a> {
    pub id: TopicIdPartition,
    pub all: Vec<Acknowledgement<'a>>,
}

impl Shares {
    pub(crate) fn new(waiting: Arc<Waiting>) -> Shares {
        let layers = waiting.partitions.view.layers();
        let sessions_max = layers.current().int("group.share.max.share.sessions");
        Shares {
            home: Arc::new(Home {
                leaders: Mutex::default(),
                rules: AllRules::new(waiting.partitions.view.clone()),
            }),
            waiting,
            sessions: Sessions::new(sessions_max.max(0) as usize),
        }
    }

    pub(crate) fn rules(&self, group: &Str) -> Arc<GroupRules> {
        self.home.rules.of(group)
    }

    /// The share partition, if this broker leads its partition. It is loaded where nobody has asked for it in this epoch.
    fn leader(
        &self,
        group: &Str,
        id: TopicIdPartition,
        now: Now,
        out: &mut Outbox,
    ) -> Result<Arc<ShareLeader>, ErrorCode> {
        let hosted = self.waiting.partitions.find(id)?;
        let epoch = hosted.partition.leader_view()?.leader_epoch;
        let of = SharePartition::new(group, id.topic_id, id.partition);
        let mut leaders = self.home.leaders();
        let known = leaders.get(&of);
        if let Some(known) = known.filter(|l| l.epoch == epoch && !l.is_ending()) {
            return Ok(known.clone());
        }
        let at = (self.waiting.clone(), self.home.clone());
        let begun = ShareLeader::begin(of.clone(), epoch, hosted, at, now, out);
        let before = leaders.insert(of, begun.clone());
        drop(leaders);
        if let Some(before) = before {
            before.end(ErrorCode::NotLeaderOrFollower, now, out);
        }
        Ok(begun)
    }

    /// Gets records for a member, at once or when there are some.
    pub(crate) fn fetch(
        &self,
        group: &Str,
        ids: &[TopicIdPartition],
        wanted: ShareFetchParameters,
        answer: Answer,
        now: Now,
        out: &mut Outbox,
    ) {
        let (mut leaders, mut refused) = (Vec::new(), Vec::new());
        for id in ids {
            match self.leader(group, *id, now, out) {
                Ok(leader) => leaders.push(leader),
                Err(code) => refused.push((*id, code)),
            }
        }
        let fetch = WaitingFetch::new(wanted, leaders, refused, answer, self.waiting.clone());
        fetch.go(now, out);
    }

    /// Takes a member's word on records that it has. `then` follows when the store knows it all.
    pub(crate) fn acknowledge(
        &self,
        member: &Member,
        sayings: Vec<Saying<'_>>,
        mut known: Verdicts,
        then: Then,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut found = Vec::new();
        for saying in sayings {
            match self.led(&member.group, saying.id) {
                Ok(leader) => found.push((leader, saying)),
                Err(code) => known.push((saying.id, code)),
            }
        }
        if found.is_empty() {
            return then(known, now, out);
        }
        let ids: Vec<_> = found.iter().map(|(_, saying)| saying.id).collect();
        let said = Said::of_each(&ids, known, then);
        for ((leader, saying), said) in found.iter().zip(said) {
            leader.acknowledge(said, &member.id, &saying.all, now, out);
        }
        for (leader, _) in &found {
            leader.settle(now, out);
            leader.serve(now, out);
        }
    }

    fn led(&self, group: &Str, id: TopicIdPartition) -> Result<Arc<ShareLeader>, ErrorCode> {
        let hosted = self.waiting.partitions.find(id)?;
        hosted.partition.leader_view()?;
        let of = SharePartition::new(group, id.topic_id, id.partition);
        let leader = self.home.leaders().get(&of).cloned();
        leader.ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    /// A member's session has ended: what it has goes to others. A group without members here is forgotten, as its offsets may be set
    /// anew now.
    pub(crate) fn leave(&self, member: &Member, now: Now, out: &mut Outbox) {
        let Some(has_others) = self.sessions.end(member) else {
            return;
        };
        for leader in self.of_group(&member.group) {
            leader.with(|deliveries, rules| {
                deliveries.release_all_of(&member.id, &rules.deliveries, now);
            });
            leader.settle(now, out);
            if has_others {
                leader.serve(now, out);
            } else {
                leader.end_when_saved(now, out);
            }
        }
    }

    /// What was found for a member that has hung up meanwhile goes to others, rather than to wait for the end of its lock.
    pub(crate) fn take_back_if_gone(
        &self,
        member: &Member,
        connection: ConnectionId,
        found: &ShareFetchResult,
        now: Now,
        out: &mut Outbox,
    ) {
        if found.got.is_empty() || self.sessions.is_there(member, connection) {
            return;
        }
        reached("a member hung up while records were found for it");
        for got in &found.got {
            let Ok(leader) = self.led(&member.group, got.id) else {
                continue;
            };
            leader.with(|deliveries, rules| {
                for range in got.acquired.iter().map(|got| (got.first, got.last)) {
                    deliveries.take_back(&member.id, range, &rules.deliveries, now);
                }
            });
            leader.settle(now, out);
            leader.serve(now, out);
        }
    }

    fn of_group(&self, group: &Str) -> Vec<Arc<ShareLeader>> {
        let first = SharePartition::new(group, milena_base::Uuid::ZERO, i32::MIN);
        let leaders = self.home.leaders();
        let its = leaders.range(first..);
        its.take_while(|(of, _)| of.group == *group)
            .map(|(_, leader)| leader.clone())
            .collect()
    }
}

/// The members of a connection that has ended leave.
struct HungUp(Arc<Shares>, ConnectionId);

impl std::fmt::Debug for HungUp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the end of {:?}", self.1)
    }
}

impl Append for HungUp {
    fn dir(&self) -> Option<usize> {
        Some(0)
    }

    fn carry_out(self: Box<Self>, now: Now, out: &mut Outbox) {
        for member in self.0.sessions.of_connection(self.1) {
            self.0.leave(&member, now, out);
        }
    }
}

impl Shares {
    /// A client's connection has ended. Where members of share groups used it, somebody has to carry out what follows.
    pub fn hung_up(self: &Arc<Self>, connection: ConnectionId) -> Option<Post> {
        let is_used = !self.sessions.of_connection(connection).is_empty();
        is_used.then(|| Post::Append(Box::new(HungUp(self.clone(), connection))))
    }
}
