//! AlterConfigs. v2: flexible. Replaces all configs of a resource; IncrementalAlterConfigs is what clients should use.

use milena_protocol::alter_configs_request::AlterConfigsResource;
use milena_protocol::alter_configs_response::AlterConfigsResourceResponse;
use milena_protocol::{AlterConfigsRequest, Str};

use super::altering::{AlterConfigsApi, LocalResult, alter, check_replaced, common_parts};
use super::{Api, Broker, Caller, ServedOn, Outbox, Reply, own_keys};
use crate::view::View;
use crate::view::settings::ListenerKind;

pub(super) const API: Api = Api {
    on: ServedOn::Both,
    quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: AlterConfigsRequest,
    out: &mut Outbox,
) -> Reply {
    let last = own_keys::leave_out(&broker.view, caller, &mut request);
    alter(broker, caller, request, last, out)
}

impl AlterConfigsApi for AlterConfigsRequest {
    common_parts!(AlterConfigsResource, AlterConfigsResourceResponse);

    fn decide(
        &self,
        resource: &AlterConfigsResource,
        view: &View,
        from: ListenerKind,
    ) -> Option<LocalResult> {
        match from {
            ListenerKind::Broker => check_replaced(view, resource).err().map(Err),
            ListenerKind::Controller => None,
        }
    }
}
