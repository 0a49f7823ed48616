//! ShareGroupDescribe (KIP-932).

use milena_base::ErrorCode;
use milena_protocol::share_group_describe_response::DescribedGroup;
use milena_protocol::{Failable, ShareGroupDescribeRequest, Str};

use super::group_acls::{GroupDescription, UNAUTHORIZED_TOPICS_MESSAGE, authorize_describe};
use super::{Action, Broker, Caller, Outbox, Reply, to_coordinator};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: ShareGroupDescribeRequest,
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
            let assigned = member.assignment.topic_partitions.iter();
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
