//! Logs the producers that a coordinator rejects as fenced. A producer that has only restarted is not logged, because
//! its predecessor sends no more requests.

use milena_base::{ErrorCode, LogCause};
use milena_protocol::Str;
use tracing::warn;

use super::{Broker, Caller, ResponseFilters};

pub(super) const CAUSES: &str =
    "another producer has its transactional.id, or its transaction exceeded transaction.timeout.ms";

/// Older versions of the requests have only the second code.
pub(super) fn is_fenced(code: i16) -> bool {
    code == ErrorCode::ProducerFenced.code() || code == ErrorCode::InvalidProducerEpoch.code()
}

/// Returns a filter that logs the client if `is_rejected` holds for the response.
pub(super) fn log_if<M: 'static>(
    broker: &Broker,
    caller: &Caller,
    transactional_id: &str,
    is_rejected: fn(&M) -> bool,
) -> ResponseFilters {
    let view = broker.view.clone();
    let id = Str::copy(transactional_id);
    let caller = Caller {
        client_id: caller.client_id.as_ref().map(Str::detached),
        ..caller.for_parking()
    };
    let mut filters = ResponseFilters::default();
    filters.add(move |response: &mut M| {
        if !is_rejected(response) {
            return;
        }
        let limit = &view.log_limits.fenced_producers;
        if let Some(count) = limit.count_cause(caller.host, LogCause::exact(&id), caller.now.mono) {
            warn!(transactional_id = id.as_str(), request = %caller.to.api, count, "fenced the producer of {}: {CAUSES}", caller.description());
        }
    });
    filters
}
