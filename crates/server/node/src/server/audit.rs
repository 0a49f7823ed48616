//! Starts the writer of a node's audit log.

use std::sync::Arc;

use milena_broker::Security;

use super::ServerError;
use crate::observe::audit::{AuditSettings, AuditWriter};
use crate::os::clock::Clock;

pub(super) fn start(
    settings: Option<AuditSettings>,
    security: &Arc<Security>,
    clock: Clock,
) -> Result<Option<AuditWriter>, ServerError> {
    let Some((settings, log)) = settings.zip(security.audit_log().cloned()) else {
        return Ok(None);
    };
    let security = security.clone();
    let writer = AuditWriter::start(settings, log, clock, move |now| security.expire_audit(now));
    writer.map(Some).map_err(ServerError::Threads)
}
