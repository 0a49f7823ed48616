//! ShareGroupDescribe (KIP-932).

use milena_base::ErrorCode;
use milena_protocol::share_group_describe_response::DescribedGroup;
use milena_protocol::{Answer, ShareGroupDescribeRequest, ShareGroupDescribeResponse};

use super::consumer_group_describe::UNSEEN_TOPICS;
use super::{Amends, Api, Broker, Caller, On, Operation, Outbox, Post, Reply, Resource};
use super::{refuse_some, to_coordinator};

pub(super) const API: Api = Api {
    on: On::Brokers,
    quick: false,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: ShareGroupDescribeRequest,
    out: &mut Outbox,
) -> Reply {
    let mut amends = Amends::default();
    let with_operations = request.include_authorized_operations;
    let describing = caller.clone();
    amends.add(move |answer: &mut ShareGroupDescribeResponse| {
        let groups = answer.groups.iter_mut();
        for group in groups.filter(|group| group.error_code == 0) {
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
    let members = group.members.iter();
    let mut topics = members.flat_map(|member| &member.assignment.topic_partitions);
    topics.all(|topic| caller.may(Operation::Describe, Resource::Topic(&topic.topic_name)))
}
