//! ConsumerGroupDescribe (KIP-848). v1: by which protocol each member came.

use milena_base::ErrorCode;
use milena_protocol::consumer_group_describe_response::DescribedGroup;
use milena_protocol::{Answer, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};

use super::{Amends, Api, Broker, Caller, On, Operation, Outbox, Post, Reply, Resource};
use super::{refuse_some, to_coordinator};

pub(super) const API: Api = Api {
    on: On::Brokers,
    quick: false,
};

/// Kafka's message for a group that is not shown.
pub(super) const UNSEEN_TOPICS: &str =
    "The group has described topic(s) that the client is not authorized to describe.";

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: ConsumerGroupDescribeRequest,
    out: &mut Outbox,
) -> Reply {
    let mut amends = Amends::default();
    let with_operations = request.include_authorized_operations;
    let describing = caller.clone();
    amends.add(move |answer: &mut ConsumerGroupDescribeResponse| {
        for group in answer
            .groups
            .iter_mut()
            .filter(|group| group.error_code == 0)
        {
            if !sees_topics(&describing, group) {
                *group = std::mem::take(group).failed(ErrorCode::TopicAuthorizationFailed);
                group.error_message = Some(UNSEEN_TOPICS.into());
            } else if with_operations {
                group.authorized_operations =
                    describing.operations(Resource::Group(&group.group_id));
            }
        }
    });
    refuse_some(
        caller,
        &mut request,
        |q| &mut q.group_ids,
        |a| &mut a.groups,
        |group| caller.need(Operation::Describe, Resource::Group(group)),
        &mut amends,
    );
    to_coordinator(Post::Groups, caller, request, amends, out)
}

/// A group is shown to clients that may describe all topics that its members read.
fn sees_topics(caller: &Caller, group: &DescribedGroup) -> bool {
    let sees = |topic: &str| caller.may(Operation::Describe, Resource::Topic(topic));
    group.members.iter().all(|member| {
        let mut assigned = member.assignment.topic_partitions.iter();
        let mut subscribed = member.subscribed_topic_names.iter();
        subscribed.all(|name| sees(name)) && assigned.all(|topic| sees(&topic.topic_name))
    })
}
