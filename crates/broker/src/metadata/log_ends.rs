//! Where brokers' logs end, for the active controller that has to know which replica has the most: the leader epoch of the last
//! record, and the end offset.
//!
//! No request asks a replica that does not lead for both, so two are needed, which Apache Kafka's brokers answer as ours do.
//! ListOffsets with the replica id of debugging tools tells the end offset. A fetch that names an epoch is told where that epoch ends,
//! or that the log has none so late (KIP-595): a few of them, which read nothing, find the last one. Each carries all partitions
//! that a broker is asked for.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Now, TopicIdPartition};
use milena_controller::{AskedPartition, LogEnd, LogEndQuestion};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use milena_protocol::{FetchRequest, ListOffsetsRequest, Request, Str};

use crate::events::peers::{Asker, Lane, PeerAddress, PeerAnswer, PeerCall, Unanswered};
use crate::events::reply::Outbox;

/// Set in the tags of these calls alone.
const LOG_ENDS: u64 = 1 << 62;
/// How long one answer is waited for.
const PATIENCE: Duration = Duration::from_secs(3);
/// The highest version in which a fetch names topics, and the first that names the last fetched epoch.
const FETCH_VERSION: i16 = 12;
/// The replica id of Kafka's debugging tools: any replica answers it, up to the log's end. These questions use it, too.
pub(crate) const DEBUGGING_REPLICA: i32 = -2;
const LATEST: i64 = -1;

/// What one broker has answered so far.
#[derive(Debug)]
struct Survey {
    question: LogEndQuestion,
    found: BTreeMap<TopicIdPartition, LogEnd>,
    /// Where the end offset is known: the search for its epoch.
    searches: BTreeMap<TopicIdPartition, Search>,
}

/// Looks for the epoch of a log's last record: the earliest one that ends where the log does. A leader that wrote nothing leaves an
/// epoch behind it that does not say which replica has more.
#[derive(Clone, Copy, Debug)]
struct Search {
    end: i64,
    /// This epoch, and all before it, end earlier than the log; −1 while none is known to.
    earlier: i32,
    /// This one does not.
    below: i32,
    /// What was told of `below`, if the log knows it.
    found: Option<i32>,
    /// It is mostly one of the latest: the search goes down from there, in growing steps.
    step: i32,
    asked: i32,
}

impl Search {
    fn new(end: i64, leader_epoch: i32) -> Search {
        let search = Search {
            end,
            earlier: -1,
            below: leader_epoch.saturating_add(1).max(1),
            found: None,
            step: 1,
            asked: 0,
        };
        search.next()
    }

    fn next(mut self) -> Search {
        let middle = self.earlier + (self.below - self.earlier) / 2;
        self.asked = middle.max(self.below.saturating_sub(self.step));
        self.step = self.step.saturating_mul(2);
        self
    }

    /// `told`: the last epoch up to the asked one, and where it ends; `None` where the log has none so late. `Ok`: the search is over.
    fn take(mut self, told: Option<(i32, i64)>) -> Result<i32, Search> {
        match told {
            Some((_, end)) if end < self.end => self.earlier = self.asked,
            _ => {
                self.below = self.asked;
                self.found = told.map(|(epoch, _)| epoch);
            }
        }
        match self.earlier + 1 >= self.below {
            true => Ok(self.found.unwrap_or(self.earlier)),
            false => Err(self.next()),
        }
    }
}

/// The questions that are under way.
#[derive(Debug, Default)]
pub(crate) struct LogEnds {
    surveys: BTreeMap<u64, Survey>,
    next: u64,
}

/// An answered question.
pub(crate) type LogEndAnswer = (LogEndQuestion, BTreeMap<TopicIdPartition, LogEnd>);

impl LogEnds {
    pub fn ask(&mut self, question: LogEndQuestion, now: Now, out: &mut Outbox) {
        let topics = by_topic(&question.partitions, |asked| ListOffsetsPartition {
            partition_index: asked.id.partition,
            current_leader_epoch: asked.leader_epoch,
            timestamp: LATEST,
        });
        let topic = |(name, partitions)| ListOffsetsTopic { name, partitions };
        let request = ListOffsetsRequest {
            replica_id: DEBUGGING_REPLICA,
            topics: topics.into_iter().map(topic).collect(),
            ..ListOffsetsRequest::default()
        };
        let survey = Survey {
            question,
            found: BTreeMap::new(),
            searches: BTreeMap::new(),
        };
        self.call(survey, request, i16::MAX, now, out);
    }

    fn call(
        &mut self,
        survey: Survey,
        request: impl Request,
        version_max: i16,
        now: Now,
        out: &mut Outbox,
    ) {
        let to = PeerAddress::Broker(BrokerId(survey.question.broker));
        let tag = LOG_ENDS | self.next;
        let deadline = now.mono + PATIENCE;
        let call = PeerCall::new(to, Lane::LogEnds, request, deadline, Asker::QUORUM, tag);
        out.call(PeerCall {
            version_max,
            ..call
        });
        self.surveys.insert(tag, survey);
        self.next += 1;
    }

    /// Gives the answer back where it is to no question of these.
    pub fn answered(
        &mut self,
        answer: PeerAnswer,
        now: Now,
        out: &mut Outbox,
    ) -> Result<Option<LogEndAnswer>, PeerAnswer> {
        let Some(mut survey) = self.surveys.remove(&answer.tag) else {
            return Err(answer);
        };
        let taken = match survey.searches.is_empty() {
            true => survey.take_ends(answer),
            false => survey.take_epochs(answer),
        };
        if taken.is_err() || survey.searches.is_empty() {
            return Ok(Some((survey.question, survey.found)));
        }
        let request = survey.fetch();
        self.call(survey, request, FETCH_VERSION, now, out);
        Ok(None)
    }
}

/// Partitions of one topic come together.
fn by_topic<P>(asked: &[AskedPartition], one: impl Fn(&AskedPartition) -> P) -> Vec<(Str, Vec<P>)> {
    let mut topics: Vec<(Str, Vec<P>)> = Vec::new();
    for asked in asked {
        match topics.last_mut().filter(|(name, _)| *name == asked.topic) {
            Some((_, partitions)) => partitions.push(one(asked)),
            None => topics.push((asked.topic.clone(), vec![one(asked)])),
        }
    }
    topics
}

impl Survey {
    /// By what requests without topic ids call it.
    fn asked(&self) -> BTreeMap<(Str, i32), (TopicIdPartition, i32)> {
        let asked = self.question.partitions.iter();
        asked
            .map(|a| ((a.topic.clone(), a.id.partition), (a.id, a.leader_epoch)))
            .collect()
    }

    /// A partition that is refused is left out: the controller asks again.
    fn take_ends(&mut self, answer: PeerAnswer) -> Result<(), Unanswered> {
        let response = answer.decode::<ListOffsetsRequest>()?;
        let asked = self.asked();
        for topic in response.topics {
            for partition in topic.partitions {
                let key = (topic.name.clone(), partition.partition_index);
                let known = asked.get(&key).filter(|_| partition.error_code == 0);
                let Some((id, leader_epoch)) = known else {
                    continue;
                };
                let (epoch, offset) = (-1, partition.offset);
                match offset {
                    ..=0 => drop(self.found.insert(*id, LogEnd { epoch, offset })),
                    _ => drop(
                        self.searches
                            .insert(*id, Search::new(offset, *leader_epoch)),
                    ),
                }
            }
        }
        Ok(())
    }

    fn take_epochs(&mut self, answer: PeerAnswer) -> Result<(), Unanswered> {
        let response = answer.decode::<FetchRequest>()?;
        let asked = self.asked();
        let mut searches = std::mem::take(&mut self.searches);
        for topic in response.responses {
            for partition in topic.partitions {
                let key = (topic.topic.clone(), partition.partition_index);
                let id = asked.get(&key).map(|(id, _)| *id);
                let Some((id, search)) = id.and_then(|id| searches.remove_entry(&id)) else {
                    continue;
                };
                let diverging = partition.diverging_epoch;
                let result = match ErrorCode::from_code(partition.error_code) {
                    Some(ErrorCode::OffsetOutOfRange) => search.take(None),
                    Some(ErrorCode::None) if diverging.epoch >= 0 => {
                        search.take(Some((diverging.epoch, diverging.end_offset)))
                    }
                    _ => continue,
                };
                let offset = search.end;
                match result {
                    Ok(epoch) => drop(self.found.insert(id, LogEnd { epoch, offset })),
                    Err(goes_on) => drop(self.searches.insert(id, goes_on)),
                }
            }
        }
        Ok(())
    }

    /// From behind every log's end, so that each answer is where an epoch ends.
    fn fetch(&self) -> FetchRequest {
        let asked = self.question.partitions.iter();
        let asked = asked.filter(|asked| self.searches.contains_key(&asked.id));
        let asked: Vec<AskedPartition> = asked.cloned().collect();
        let topics = by_topic(&asked, |asked| FetchPartition {
            partition: asked.id.partition,
            current_leader_epoch: asked.leader_epoch,
            fetch_offset: i64::MAX,
            last_fetched_epoch: self.searches[&asked.id].asked,
            ..FetchPartition::default()
        });
        let topic = |(topic, partitions)| FetchTopic {
            topic,
            partitions,
            ..FetchTopic::default()
        };
        FetchRequest {
            replica_id: -1,
            session_epoch: -1,
            topics: topics.into_iter().map(topic).collect(),
            ..FetchRequest::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_base::{Prng, Uuid};
    use milena_protocol::fetch_response::{EpochEndOffset, FetchableTopicResponse, PartitionData};
    use milena_protocol::list_offsets_response::{
        ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
    };
    use milena_protocol::{FetchResponse, ListOffsetsResponse, Message, ResponseHeader, Writer};

    use super::*;
    use crate::events::mailbox::Post;
    use crate::events::peers::Answered;

    /// A log as replicas know it: where each leader epoch begins, and the end.
    struct Log {
        epochs: Vec<(i32, i64)>,
        end: i64,
    }

    impl Log {
        fn random(prng: &mut Prng) -> Log {
            let mut log = Log {
                epochs: Vec::new(),
                end: 0,
            };
            let mut epoch = prng.below(3) as i32;
            for _ in 0..prng.below(6) {
                log.epochs.push((epoch, log.end));
                epoch += 1 + prng.below(20) as i32;
                log.end += 1 + prng.below(100) as i64;
            }
            // The last leader may have written nothing.
            if prng.chance(1, 3) {
                log.epochs.push((epoch, log.end));
            }
            log
        }

        /// As Kafka's `LeaderEpochFileCache.endOffsetFor` answers.
        fn end_of(&self, asked: i32) -> Option<(i32, i64)> {
            let later = self.epochs.iter().position(|(epoch, _)| *epoch > asked);
            let known = self.epochs.iter().rev().find(|(epoch, _)| *epoch <= asked);
            match (later, known) {
                (None, Some((epoch, _))) if *epoch == asked => Some((asked, self.end)),
                (None, _) => None,
                (Some(later), known) => {
                    let epoch = known.map_or(asked, |(epoch, _)| *epoch);
                    Some((epoch, self.epochs[later].1))
                }
            }
        }

        fn last(&self) -> LogEnd {
            let mut written = self.epochs.iter().filter(|(_, start)| *start < self.end);
            LogEnd {
                epoch: written.next_back().map_or(-1, |(epoch, _)| *epoch),
                offset: self.end,
            }
        }
    }

    fn answer(call: &PeerCall, body: &impl Message, version: i16, flexible: bool) -> PeerAnswer {
        let mut w = Writer::new();
        let header = ResponseHeader { correlation_id: 0 };
        header.encode(&mut w, i16::from(flexible)).unwrap();
        body.encode(&mut w, version).unwrap();
        call.end(Ok(Answered::new(version, w.into_bytes().unwrap())))
    }

    fn sent(out: &mut Outbox) -> PeerCall {
        match (out.posts.pop(), out.posts.is_empty()) {
            (Some(Post::Call(call)), true) => *call,
            other => panic!("one call is made at a time: {other:?}"),
        }
    }

    fn question(logs: &[Log]) -> LogEndQuestion {
        let asked = |partition| AskedPartition {
            id: TopicIdPartition::new(Uuid::ONE, partition),
            topic: Str::from_static("t"),
            leader_epoch: 130,
        };
        LogEndQuestion {
            broker: 2,
            broker_epoch: 5,
            partitions: (0..logs.len() as i32).map(asked).collect(),
        }
    }

    fn ends(logs: &[Log]) -> ListOffsetsResponse {
        let partition = |(at, log): (usize, &Log)| ListOffsetsPartitionResponse {
            partition_index: at as i32,
            offset: log.end,
            ..ListOffsetsPartitionResponse::default()
        };
        ListOffsetsResponse {
            topics: vec![ListOffsetsTopicResponse {
                name: Str::from_static("t"),
                partitions: logs.iter().enumerate().map(partition).collect(),
            }],
            ..ListOffsetsResponse::default()
        }
    }

    fn epochs(logs: &[Log], survey: &Survey) -> FetchResponse {
        let partition = |(id, search): (&TopicIdPartition, &Search)| {
            let mut data = PartitionData {
                partition_index: id.partition,
                ..PartitionData::default()
            };
            match logs[id.partition as usize].end_of(search.asked) {
                None => data.error_code = ErrorCode::OffsetOutOfRange.code(),
                Some((epoch, end_offset)) => {
                    data.diverging_epoch = EpochEndOffset { epoch, end_offset };
                }
            }
            data
        };
        FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic: Str::from_static("t"),
                partitions: survey.searches.iter().map(partition).collect(),
                ..FetchableTopicResponse::default()
            }],
            ..FetchResponse::default()
        }
    }

    #[test]
    fn the_last_epoch_and_the_end_of_every_log_are_found_by_a_few_requests() {
        let (now, mut out) = (Now::default(), Outbox::default());
        for seed in 0..200 {
            let mut prng = Prng::new(seed);
            let logs: Vec<Log> = (0..5).map(|_| Log::random(&mut prng)).collect();
            let mut log_ends = LogEnds::default();
            log_ends.ask(question(&logs), now, &mut out);
            let call = sent(&mut out);
            let mut told = log_ends.answered(answer(&call, &ends(&logs), 9, true), now, &mut out);
            let mut rounds = 0;
            while let Ok(None) = told {
                rounds += 1;
                assert!(rounds < 16, "130 epochs are halved a few times");
                let call = sent(&mut out);
                let response = epochs(&logs, &log_ends.surveys[&call.tag]);
                let response = answer(&call, &response, FETCH_VERSION, true);
                told = log_ends.answered(response, now, &mut out);
            }
            let (_, found) = told.unwrap().unwrap();
            let found: Vec<LogEnd> = found.into_values().collect();
            let last: Vec<LogEnd> = logs.iter().map(Log::last).collect();
            assert_eq!(found, last, "seed {seed}");
        }
    }

    #[test]
    fn a_broker_that_does_not_answer_has_told_nothing() {
        let (now, mut out) = (Now::default(), Outbox::default());
        let mut log_ends = LogEnds::default();
        let logs = [Log {
            epochs: vec![(0, 0)],
            end: 7,
        }];
        log_ends.ask(question(&logs), now, &mut out);
        let call = sent(&mut out);
        let (asked, found) = log_ends
            .answered(call.end(Err(Unanswered::TimedOut)), now, &mut out)
            .unwrap()
            .unwrap();
        assert_eq!((asked, found.len()), (question(&logs), 0));
        let other = call.end(Err(Unanswered::TimedOut));
        assert!(log_ends.answered(other, now, &mut out).is_err());
    }
}
