//! Kafka's request log: one line for each request, written when its response has been sent. It is enabled by setting
//! `kafka.request.logger` to DEBUG.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use milena_base::ErrorCode;
use milena_broker::monitoring::RequestTimings;
use milena_broker::requests::{Caller, ReplyTo, summarize_request};
use milena_broker::settings::REQUEST_LOGGER;
use milena_connection::{Frame, IncomingRequest};
use tracing::{Level, debug, enabled};

/// What the log needs of a request. It holds no slice of the request's buffer.
pub struct LoggedRequest {
    header: ReplyTo,
    client_id: String,
    principal: String,
    body: String,
    /// The error codes of the response, or `None` if there is no response.
    errors: Option<String>,
    response_bytes: usize,
}

impl LoggedRequest {
    /// Returns `None` if the request log is disabled.
    pub fn begin(caller: &Caller, incoming: &IncomingRequest) -> Option<Box<LoggedRequest>> {
        enabled!(target: REQUEST_LOGGER, Level::DEBUG).then(|| {
            Box::new(LoggedRequest {
                header: caller.to,
                client_id: caller.client_id.as_deref().unwrap_or_default().to_owned(),
                principal: caller.principal().to_owned(),
                body: summarize_request(incoming),
                errors: None,
                response_bytes: 0,
            })
        })
    }

    pub fn set_response(&mut self, frame: &Frame) {
        let mut counts = BTreeMap::<i16, u32>::new();
        for (code, count) in frame.response_errors.iter().flat_map(|(_, it)| &it.errors) {
            *counts.entry(*code).or_default() += count;
        }
        let names = counts.into_iter().map(|(code, count)| {
            let name = ErrorCode::from_code(code).map_or("UNKNOWN", ErrorCode::name);
            match count {
                1 => name.to_owned(),
                _ => format!("{name}*{count}"),
            }
        });
        let names = names.reduce(|all, name| format!("{all},{name}"));
        self.errors = Some(names.unwrap_or_else(|| ErrorCode::None.name().to_owned()));
        self.response_bytes = frame.wire_length();
    }

    /// `outcome` is the message of the line.
    pub fn write(&self, outcome: &str, peer: SocketAddr, listener: &str, times: &RequestTimings) {
        let millis = |time: Duration| time.as_micros() as f64 / 1000.0;
        let total =
            times.queued + times.local + times.remote + times.response_queued + times.send_time;
        debug!(
            target: REQUEST_LOGGER,
            api = %self.header.api.name(),
            version = self.header.version,
            correlation_id = self.header.correlation_id,
            client_id = self.client_id,
            principal = self.principal,
            %peer,
            listener,
            error = self.errors.as_deref(),
            total_ms = millis(total),
            request_queue_ms = millis(times.queued),
            local_ms = millis(times.local),
            remote_ms = millis(times.remote),
            response_queue_ms = millis(times.response_queued),
            send_ms = millis(times.send_time),
            throttle_ms = millis(times.throttled),
            request_bytes = times.body_bytes,
            response_bytes = self.response_bytes,
            request = %self.body,
            "{outcome}"
        );
    }
}
