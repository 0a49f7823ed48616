//! ConsumerGroupDescribe (KIP-848). v1: the protocol type of each member.

use milena_base::ErrorCode;
use milena_protocol::consumer_group_describe_response::DescribedGroup;
use milena_protocol::{ConsumerGroupDescribeRequest, Failable, Str};

use super::group_acls::{GroupDescription, UNAUTHORIZED_TOPICS_MESSAGE, authorize_describe};
use super::{Action, Broker, Caller, Outbox, Reply, to_coordinator};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: ConsumerGroupDescribeRequest,
    out: &mut Outbox,
) -> Reply {
    let with_operations = request.include_authorized_operations;
    let filters = authorize_describe(
        caller,
        with_operations,
        &mut request,
        |request| &mut request.group_ids,
        |response| &mut response.groups,
    );
    to_coordinator(Action::Groups, caller, request, filters, out)
}

impl GroupDescription for DescribedGroup {
    fn id_and_operations(&mut self) -> Option<(&Str, &mut i32)> {
        (self.error_code == 0).then_some((&self.group_id, &mut self.authorized_operations))
    }

    fn topics(&self) -> impl Iterator<Item = &Str> {
        self.members.iter().flat_map(|member| {
            let assignments = [&member.assignment, &member.target_assignment].into_iter();
            let assigned = assignments.flat_map(|assignment| &assignment.topic_partitions);
            assigned
                .map(|topic| &topic.topic_name)
                .chain(&member.subscribed_topic_names)
        })
    }

    fn hide_as_unauthorized(&mut self) {
        *self = std::mem::take(self).failed(ErrorCode::TopicAuthorizationFailed);
        self.error_message = Some(UNAUTHORIZED_TOPICS_MESSAGE.into());
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::consumer_group_describe_response::{Member, TopicPartitions};

    use super::*;

    /// With a regular expression, a topic is first named in the target assignment alone.
    #[test]
    fn the_target_assignment_is_authorized() {
        let mut member = Member::default();
        member
            .target_assignment
            .topic_partitions
            .push(TopicPartitions {
                topic_name: "t".into(),
                ..Default::default()
            });
        let group = DescribedGroup {
            members: vec![member],
            ..Default::default()
        };
        assert!(group.topics().map(Str::as_str).eq(["t"]));
    }
}
