//! Starts the writer of a node's audit log.

use std::sync::Arc;

use milena_broker::View;

use super::ServerError;
use crate::observe::audit::{AuditSettings, AuditWriter};
use crate::os::clock::Clock;

pub(super) fn start(
    settings: Option<AuditSettings>,
    view: &Arc<View>,
    clock: Clock,
) -> Result<Option<AuditWriter>, ServerError> {
    let Some((settings, log)) = settings.zip(view.audit_log().cloned()) else {
        return Ok(None);
    };
    let view = view.clone();
    let writer = AuditWriter::start(settings, log, clock, move |now| view.expire_audit(now));
    writer.map(Some).map_err(ServerError::Threads)
}
