//! StreamsGroupDescribe (KIP-1071). v1: the description of the topology.

use milena_base::ErrorCode;
use milena_protocol::streams_group_describe_response::{DescribedGroup, Subtopology};
use milena_protocol::{Str, StreamsGroupDescribeRequest};

use super::group_acls::{GroupDescription, authorize_describe};
use super::{Action, Broker, Caller, Outbox, Reply, to_coordinator};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: StreamsGroupDescribeRequest,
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
        let subtopologies = self
            .topology
            .iter()
            .flat_map(|topology| &topology.subtopologies);
        subtopologies.flatten().flat_map(topics)
    }

    fn hide_as_unauthorized(&mut self) {
        let reason =
            "The described group uses topics that the client is not authorized to describe.";
        *self = DescribedGroup {
            group_id: self.group_id.clone(),
            error_code: ErrorCode::TopicAuthorizationFailed.code(),
            error_message: Some(reason.into()),
            ..DescribedGroup::default()
        };
    }
}

fn topics(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    let infos = subtopology.repartition_source_topics.iter();
    let infos = infos.chain(&subtopology.state_changelog_topics);
    let names = subtopology
        .source_topics
        .iter()
        .chain(&subtopology.repartition_sink_topics);
    names.chain(infos.map(|topic| &topic.name))
}
