//! Delivers a client request of any API to its coordinator.

use std::sync::Arc;

use milena_base::Now;
use milena_coordinator::{Request, RequestContext, TopicAuthorizer};
use milena_protocol::ApiKey;

use crate::events::caller::{ClientRequest, ResponseFilters};
use crate::events::coordinators::{CoordinatorKind, CoordinatorRequest, DispatcherOf, RespondTo};

impl<K: CoordinatorKind, R: Request<K::Shard>> CoordinatorRequest<K> for ClientRequest<R> {
    fn dispatch(self: Box<Self>, dispatcher: &mut DispatcherOf<K>, now: Now) {
        let destination = self.caller.to;
        dispatch_request::<K, R>(
            *self,
            |filters| RespondTo::Client(destination, filters),
            dispatcher,
            now,
        );
    }

    fn api(&self) -> ApiKey {
        self.caller.to.api
    }

    fn is_quick(&self, dispatcher: &DispatcherOf<K>) -> bool {
        is_always_quick(self.caller.to.api) || dispatcher.is_routine(&self.request)
    }

    fn routing_partition(&self, partitions: i32) -> Option<i32> {
        self.request.routing_partition(partitions)
    }
}

/// Whether every request of an API takes about as long as an append. If so, the network thread may run the mailbox's
/// step itself, instead of waking another thread. For the other APIs, that depends on the state of the shard
/// ([`Request::is_routine`]).
fn is_always_quick(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::OffsetCommit
            | ApiKey::OffsetFetch
            | ApiKey::Heartbeat
            | ApiKey::InitProducerId
            | ApiKey::AddPartitionsToTxn
            | ApiKey::AddOffsetsToTxn
            | ApiKey::EndTxn
            | ApiKey::TxnOffsetCommit
            | ApiKey::DescribeTransactions
            | ApiKey::InitializeShareGroupState
            | ApiKey::ReadShareGroupState
            | ApiKey::WriteShareGroupState
            | ApiKey::DeleteShareGroupState
            | ApiKey::ReadShareGroupStateSummary
    )
}

/// `destination` holds the destination of the response and the changes to apply to it.
pub(crate) fn dispatch_request<K: CoordinatorKind, R: Request<K::Shard>>(
    request: ClientRequest<R>,
    destination: impl FnOnce(ResponseFilters) -> RespondTo<K::Requester>,
    dispatcher: &mut DispatcherOf<K>,
    now: Now,
) {
    let mut caller = request.caller;
    let context = RequestContext {
        api_version: caller.version(),
        client_id: caller.client_id.take().unwrap_or_default(),
        client_host: caller.host,
        authorizer: match caller.authorizer {
            Some(_) => Some(Arc::new(caller) as Arc<dyn TopicAuthorizer>),
            None => None,
        },
    };
    request
        .request
        .dispatch(dispatcher, destination(request.filters), context, now);
}
