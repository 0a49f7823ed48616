//! The authorization that several APIs for groups share.

use milena_base::ErrorCode;
use milena_coordinator::TopicAuthorizer;
use milena_protocol::{ErrorResponse, Str};

use super::repeats::remove_repeats;
use super::{
    Caller, Operation, Resource, ResponseFilters, remove_unauthorized, remove_unauthorized_with,
};

/// Kafka's message for a group that is hidden because of its topics.
pub(super) const UNAUTHORIZED_TOPICS_MESSAGE: &str =
    "The group has described topic(s) that the client is not authorized to describe.";

/// A group in the response of a describe API.
pub(super) trait GroupDescription: Send + Sync + 'static {
    /// The group's id and its field for the authorized operations; `None` if the group has an error.
    fn id_and_operations(&mut self) -> Option<(&Str, &mut i32)>;

    /// Every topic that the description names. The descriptions of classic groups are opaque to the broker.
    fn topics(&self) -> impl Iterator<Item = &Str> {
        std::iter::empty()
    }

    /// Replaces the description by TOPIC_AUTHORIZATION_FAILED.
    fn hide_as_unauthorized(&mut self) {}
}

/// Removes repeated groups, and those that the caller may not describe. The returned filters add the errors, and
/// hide each group that uses a topic that the caller may not describe.
pub(super) fn authorize_describe<Q: ErrorResponse, G: GroupDescription>(
    caller: &Caller,
    with_operations: bool,
    request: &mut Q,
    ids: fn(&mut Q) -> &mut Vec<Str>,
    groups: fn(&mut Q::Response) -> &mut Vec<G>,
) -> ResponseFilters {
    remove_repeats(ids(request), Str::clone);
    let mut filters = ResponseFilters::default();
    let client = caller.clone();
    filters.add(move |response: &mut Q::Response| {
        for group in groups(response) {
            if !group.topics().all(|topic| client.may_describe(topic)) {
                group.hide_as_unauthorized();
            } else if with_operations && let Some((id, operations)) = group.id_and_operations() {
                *operations = client.authorized_operations(Resource::Group(id));
            }
        }
    });
    let authorize = |id: &Str| caller.authorize(Operation::Describe, Resource::Group(id));
    remove_unauthorized(caller, request, ids, groups, authorize, &mut filters);
    filters
}

/// Authorizes a heartbeat. It needs `READ` on the group, and `DESCRIBE` on each topic that it subscribes to by name.
pub(super) fn authorize_heartbeat(
    caller: &Caller,
    group: &str,
    topics: &Option<Vec<Str>>,
) -> Result<(), ErrorCode> {
    caller.authorize(Operation::Read, Resource::Group(group))?;
    let mut topics = topics.iter().flatten();
    topics.try_for_each(|topic| caller.authorize_describe(topic))
}

/// Authorizes a request that alters or deletes a group's offsets. It needs an operation on the group, and `READ` on
/// each topic. Denied topics are removed from the request, and the returned filters add their errors.
pub(super) fn authorize_offset_change<Q: ErrorResponse, T, A: Send + Sync + 'static>(
    caller: &Caller,
    (operation, group): (Operation, &str),
    request: &mut Q,
    topics: fn(&mut Q) -> &mut Vec<T>,
    name: fn(&T) -> &Str,
    results: fn(&mut Q::Response) -> &mut Vec<A>,
    error_response: fn(Q, ErrorCode) -> Q::Response,
) -> Result<ResponseFilters, ErrorCode> {
    caller.authorize(operation, Resource::Group(group))?;
    let mut filters = ResponseFilters::default();
    let authorize = |topic: &T| caller.authorize(Operation::Read, Resource::Topic(name(topic)));
    remove_unauthorized_with(
        caller,
        request,
        topics,
        results,
        error_response,
        authorize,
        &mut filters,
    );
    Ok(filters)
}
