//! DescribeGroups. v3: authorized operations (KIP-430). v4: static members. v6: GROUP_ID_NOT_FOUND, with a message.

use milena_protocol::describe_groups_response::DescribedGroup;
use milena_protocol::{DescribeGroupsRequest, Str};

use super::group_acls::{GroupDescription, authorize_describe};
use super::{Action, Broker, Caller, Outbox, Reply, to_coordinator};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: DescribeGroupsRequest,
    out: &mut Outbox,
) -> Reply {
    let with_operations = request.include_authorized_operations;
    let filters = authorize_describe(
        caller,
        with_operations,
        &mut request,
        |request| &mut request.groups,
        |response| &mut response.groups,
    );
    to_coordinator(Action::Groups, caller, request, filters, out)
}

impl GroupDescription for DescribedGroup {
    fn id_and_operations(&mut self) -> Option<(&Str, &mut i32)> {
        (self.error_code == 0).then_some((&self.group_id, &mut self.authorized_operations))
    }
}
