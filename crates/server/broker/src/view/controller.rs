//! Routing to the active controller.

use std::sync::Arc;

use milena_controller::ControllerRequest;

use super::View;
use crate::events::controller_call::{ControllerCall, ControllerCallback};
use crate::events::mailbox::Action;
use crate::events::metadata::{QuorumEvent, ToControllerEvent};
use crate::events::reply::Outbox;

impl View {
    /// Sends a request to the local or remote active controller on this node's own behalf.
    pub(crate) fn call_controller(
        &self,
        request: impl Into<ControllerRequest>,
        callback: Option<Arc<dyn ControllerCallback>>,
        out: &mut Outbox,
    ) {
        let call = Box::new(ControllerCall::internal(request, callback));
        out.actions.push(self.route(call));
    }

    /// Routes to the quorum mailbox if the active controller appears to be local, and otherwise to the controller
    /// channel. A request that may not be forwarded always stays local.
    pub(crate) fn route(&self, call: Box<ControllerCall>) -> Action {
        let is_local = self.active_controller() == self.node();
        if is_local || !call.is_forwardable {
            Action::Quorum(QuorumEvent::Call(call))
        } else {
            Action::ToController(ToControllerEvent::Call(call))
        }
    }
}
