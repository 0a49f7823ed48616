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
        self.is_quick || dispatcher.is_routine(&self.request)
    }

    fn routing_partition(&self, partitions: i32) -> Option<i32> {
        self.request.routing_partition(partitions)
    }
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
