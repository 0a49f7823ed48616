//! The form that all five APIs have: a group, topics by their ids, and partitions of each, which are decided one by one.

use std::fmt;

use milena_base::{ErrorCode, Now, Uuid};
use milena_coordinator::{Front, Question, Ticket};
use milena_protocol::{Answer, Request, Str};

use super::record::ShareRecord;
use super::shard::ShareShard;
use super::{Turn, Write};
use crate::SharePartition;

/// Why a partition is refused, and a sentence about it where the code does not say it all.
pub(super) type Refused = (ErrorCode, Option<&'static str>);

/// An API of the store, for whoever asks about one share partition.
pub trait StateRequest: Request<Response: Send> + milena_coordinator::Request<ShareShard> {
    /// What is asked of a partition.
    type Asked: Clone + fmt::Debug + Send + 'static;
    /// What is answered of a partition.
    type Told: Answer + Send + 'static;

    /// A request for one share partition, whatever number `asked` has.
    fn of_one(of: &SharePartition, asked: Self::Asked) -> Self;

    /// The answer to [`StateRequest::of_one`]; `None` where it is about nothing.
    fn only(response: Self::Response) -> Option<Result<Self::Told, ErrorCode>>;

    /// The answer where nothing is stored: all went well, and nothing is known.
    fn unstored(partition: i32) -> Self::Told;
}

/// Something of each partition, by the ids of their topics.
pub(super) type ByTopic<T> = Vec<(Uuid, Vec<T>)>;

/// An API of the store, as the coordinator sees it.
pub(super) trait Decides: StateRequest {
    /// The group, and what is asked of it.
    fn parts(self) -> (Str, ByTopic<Self::Asked>);

    fn response(results: ByTopic<Self::Told>) -> Self::Response;

    fn partition(asked: &Self::Asked) -> i32;

    fn refusal(partition: i32, refused: Refused) -> Self::Told;

    /// The answer, and the record that is to be committed before it leaves.
    fn decide(
        asked: Self::Asked,
        of: &SharePartition,
        shard: &ShareShard,
        now_ms: i64,
    ) -> Result<(Self::Told, Option<ShareRecord>), Refused>;
}

/// One partition of a request.
struct Ask<R: Decides> {
    of: SharePartition,
    asked: R::Asked,
}

impl<R: Decides> Question<ShareShard> for Ask<R> {
    type Answer = R::Told;

    /// Also what only reads waits until all that it saw is committed.
    fn decide(
        self,
        shard: &mut ShareShard,
        ticket: Ticket<R::Told>,
        turn: &mut Turn<'_>,
    ) -> Option<Write> {
        let decided = R::decide(self.asked, &self.of, shard, turn.now.wall.0);
        let (told, record) = match decided {
            Ok(decided) => decided,
            Err(refused) => (R::refusal(self.of.partition, refused), None),
        };
        let records = record.into_iter().collect();
        Some(Write::new(records).answer(ticket, told))
    }

    fn refused(self, error: ErrorCode) -> R::Told {
        R::refusal(self.of.partition, (error, None))
    }
}

/// Asks the shard of each partition. A request that names no group, or a topic without partitions, has an empty answer.
pub(super) fn ask<R: Decides, To>(request: R, front: &mut Front<ShareShard, To>, to: To, now: Now) {
    let (group, topics) = request.parts();
    if group.is_empty() || topics.iter().any(|(_, partitions)| partitions.is_empty()) {
        return front.answer(to, R::response(Vec::new()));
    }
    let counts: Vec<_> = topics.iter().map(|(id, all)| (*id, all.len())).collect();
    let mut questions = Vec::new();
    for (topic_id, partitions) in topics {
        for asked in partitions {
            let of = SharePartition::new(&group, topic_id, R::partition(&asked));
            let shard = front.shard_of(&of.to_string());
            questions.push((shard, Ask::<R> { of, asked }));
        }
    }
    if questions.is_empty() {
        return front.answer(to, R::response(Vec::new()));
    }
    let compose = move |told: Vec<R::Told>| {
        let mut told = told.into_iter();
        let of_topic = |(id, count)| (id, told.by_ref().take(count).collect());
        R::response(counts.into_iter().map(of_topic).collect())
    };
    front.ask_each(to, questions, compose, now);
}

/// What does not fit a request's partition: the numbers themselves.
pub(super) fn check_numbers(partition: i32, epochs: &[i32]) -> Result<(), Refused> {
    let invalid = |why| Err((ErrorCode::InvalidRequest, Some(why)));
    if partition < 0 {
        invalid("The partition must not be negative.")
    } else if epochs.iter().any(|epoch| *epoch < 0) {
        invalid("An epoch must not be negative.")
    } else {
        Ok(())
    }
}

pub(super) fn check_exists(of: &SharePartition, shard: &ShareShard) -> Result<(), Refused> {
    if shard
        .shared
        .cluster
        .has_partition(of.topic_id, of.partition)
    {
        Ok(())
    } else {
        Err((ErrorCode::UnknownTopicOrPartition, None))
    }
}

/// Ties an API's generated types to [`StateRequest`], and that to the coordinator. `unknown`: the answer's fields that are −1 without a state.
macro_rules! state_api {
    ($request:ident $asks:ident::$asked_topic:ident => $response:ident $tells:ident::$told_topic:ident, $decide:path $(, unknown: $($unknown:ident)+)?) => {
        impl milena_coordinator::Request<crate::store::ShareShard> for $request {
            fn ask<To>(
                self,
                front: &mut milena_coordinator::Front<crate::store::ShareShard, To>,
                to: To,
                _: milena_coordinator::RequestContext,
                now: milena_base::Now,
            ) {
                crate::store::api::ask(self, front, to, now);
            }
        }

        impl crate::store::StateRequest for $request {
            type Asked = $asks::PartitionData;
            type Told = $tells::PartitionResult;

            fn of_one(of: &crate::SharePartition, asked: Self::Asked) -> $request {
                let mut asked = asked;
                asked.partition = of.partition;
                $request {
                    group_id: of.group.clone(),
                    topics: vec![$asks::$asked_topic {
                        topic_id: of.topic_id,
                        partitions: vec![asked],
                    }],
                }
            }

            fn unstored(partition: i32) -> Self::Told {
                $tells::PartitionResult {
                    partition,
                    $($($unknown: -1,)+)?
                    ..Default::default()
                }
            }

            fn only(response: $response) -> Option<Result<Self::Told, milena_base::ErrorCode>> {
                let topic = response.results.into_iter().next()?;
                let told = topic.partitions.into_iter().next()?;
                Some(match milena_base::ErrorCode::from_code(told.error_code) {
                    Some(milena_base::ErrorCode::None) => Ok(told),
                    error => Err(error.unwrap_or(milena_base::ErrorCode::UnknownServerError)),
                })
            }
        }

        impl crate::store::api::Decides for $request {
            fn parts(
                self,
            ) -> (
                milena_protocol::Str,
                crate::store::api::ByTopic<Self::Asked>,
            ) {
                let topics = self.topics.into_iter();
                let topics =
                    topics.map(|topic: $asks::$asked_topic| (topic.topic_id, topic.partitions));
                (self.group_id, topics.collect())
            }

            fn response(results: crate::store::api::ByTopic<Self::Told>) -> $response {
                let results =
                    results
                        .into_iter()
                        .map(|(topic_id, partitions)| $tells::$told_topic {
                            topic_id,
                            partitions,
                        });
                $response {
                    results: results.collect(),
                }
            }

            fn partition(asked: &Self::Asked) -> i32 {
                asked.partition
            }

            // Some results have more fields, others not.
            #[allow(clippy::needless_update)]
            fn refusal(partition: i32, (error, why): crate::store::api::Refused) -> Self::Told {
                $tells::PartitionResult {
                    partition,
                    error_code: error.code(),
                    error_message: why.map(milena_protocol::Str::from),
                    ..Default::default()
                }
            }

            fn decide(
                asked: Self::Asked,
                of: &crate::SharePartition,
                shard: &crate::store::ShareShard,
                now_ms: i64,
            ) -> Result<(Self::Told, Option<crate::store::ShareRecord>), crate::store::api::Refused>
            {
                $decide(asked, of, shard, now_ms)
            }
        }
    };
}
pub(super) use state_api;
