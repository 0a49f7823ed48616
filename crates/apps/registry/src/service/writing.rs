//! Changes: forwarding to the writer, replacing the writer, and appending.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_base::ErrorCode;
use milena_client::now_millis;
use milena_http_client::{Method, Request as PeerRequest, Url};
use tokio::sync::MutexGuard;
use tokio::time::sleep;

use super::Service;
use super::access::Access;
use super::audit_events::Origin;
use super::snapshot::{Snapshot, Writer, digest};
use super::store::{RETRY_PAUSE, failure};
use crate::rest::{BODY_BYTES_MAX, MEDIA_TYPE, Request, Response};
use crate::rules::{Error, Record, Result};

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);
/// A forwarded path starts with this prefix and the writer's id, so that no other server at that URL executes it.
pub const WRITER_PREFIX: &str = "/writer/";
/// The writer puts its id into this header of the response to a forwarded request.
pub const WRITER_HEADER: &str = "milena-writer";
/// A forwarded request has the client's address in this header, for the audit log.
pub const CLIENT_HEADER: &str = "milena-client";
/// Redpanda's registry has no group, so it counts as active for this long after its last record.
const REDPANDA_ACTIVE_MS: i64 = 5 * 60 * 1000;

/// A request that can change the state.
pub struct Change<'a> {
    pub request: Request<'a>,
    pub access: &'a Access,
    pub authorization: Option<&'a str>,
    pub is_forwarded: bool,
    pub origin: &'a Origin,
}

/// A writer can fail after it has executed a forwarded request. Repeating a delete is safe only if it still removes the
/// same versions, because `latest` then names the version before the one that the client meant.
pub fn require_same_delete(
    request: &Request,
    forwarded: Option<&[Record]>,
    current: &[Record],
) -> Result<()> {
    if request.method == "DELETE"
        && !current.is_empty()
        && forwarded.is_some_and(|it| it != current)
    {
        let reason = "it did not respond, and it may have executed the delete";
        return Err(Error::Forwarding(reason.into()));
    }
    Ok(())
}

impl Service {
    /// Handles a change. The caller limits the time.
    pub(super) async fn write(&self, change: &Change<'_>) -> Result<Response> {
        let request = &change.request;
        let mut unreachable = None;
        let mut forwarded = None;
        loop {
            // Most registrations find an existing version, and need neither the writer nor its turn.
            let mut snapshot = self.store.catch_up().await?;
            let mut outcome = self.decide(&snapshot, change).await?;
            if outcome.records.is_empty() {
                return Ok(outcome.response);
            }
            require_same_delete(request, forwarded.as_deref(), &outcome.records)?;
            let is_other =
                |it: &&Writer| it.url != self.identity.url && Some(*it) != unreachable.as_ref();
            let writer = snapshot.writer.clone();
            if change.is_forwarded && writer.as_ref() != Some(&self.identity) {
                return Err(Error::NoLeader);
            }
            if let Some(writer) = writer.as_ref().filter(is_other) {
                self.counters.forwarded.increment();
                match self.forward(writer, change).await {
                    Ok(response) => return Ok(response),
                    Err(reason) => {
                        tracing::info!(
                            "cannot forward to the schema writer {}: {reason}",
                            writer.url
                        )
                    }
                }
                change.origin.is_repeated.set(true);
                unreachable = Some(writer.clone());
                forwarded = Some(outcome.records);
                continue;
            }
            self.require_writable(&snapshot).await?;
            if snapshot.topic.is_none() {
                sleep(RETRY_PAUSE / 5).await;
                continue;
            }
            let write_guard = self.write_lock.lock().await;
            let latest = self.store.current();
            if latest.next_offset != snapshot.next_offset {
                if latest.writer != writer || latest.next_offset < snapshot.next_offset {
                    continue;
                }
                snapshot = latest;
                outcome = self.decide(&snapshot, change).await?;
                require_same_delete(request, forwarded.as_deref(), &outcome.records)?;
            }
            if outcome.records.is_empty() {
                return Ok(outcome.response);
            }
            let event = self.begin_audit(request, change.origin, &outcome.response);
            let appended = self.append(&snapshot, outcome.records, write_guard).await;
            event.finish(appended == Ok(true));
            if appended? {
                return Ok(outcome.response);
            }
        }
    }

    async fn require_writable(&self, snapshot: &Snapshot) -> Result<()> {
        let is_recent = |time: i64| now_millis().saturating_sub(time) < REDPANDA_ACTIVE_MS;
        let obstacle = if snapshot.redpanda_write_ms.is_some_and(is_recent) {
            Some("Redpanda's schema registry wrote to the topic in the last 5 minutes".into())
        } else {
            self.store.prepare().await?
        };
        obstacle.map_or(Ok(()), |reason| {
            tracing::warn!("the schema registry is read-only: {reason}");
            Err(Error::NotPermitted(format!(
                "This registry is read-only: {reason}"
            )))
        })
    }

    /// Appends records directly after `base`. Returns false if another batch took that place.
    async fn append(
        &self,
        base: &Snapshot,
        mut records: Vec<Record>,
        write_guard: MutexGuard<'_, ()>,
    ) -> Result<bool> {
        let is_takeover = base.writer.as_ref() != Some(&self.identity);
        // Compaction removes tombstones, but the last batch must remain, because it shows the next sequence number.
        if is_takeover || records.last().is_some_and(|it| it.value.is_none()) {
            records.push(self.identity.record());
        }
        let sequence = base.next_sequence;
        let records = Arc::<[Record]>::from(records);
        let mut write_guard = Some(write_guard);
        let current = loop {
            let conflicts = [
                ErrorCode::OutOfOrderSequenceNumber,
                ErrorCode::DuplicateSequenceNumber,
            ];
            match self.store.append(sequence, records.clone()).await {
                Err(error) if error.is_retriable() => {}
                Err(error) if error.code().is_some_and(|it| conflicts.contains(&it)) => {}
                other => other.map_err(failure)?,
            }
            let current = self.store.catch_up().await?;
            if current.next_sequence != sequence || current.topic != base.topic {
                break current;
            }
            // The batch itself may be the cause, for example if it exceeds socket.request.max.bytes. Other changes
            // need not wait for it, because the sequence number admits only one of the competing batches.
            drop(write_guard.take());
            sleep(RETRY_PAUSE).await;
        };
        let receipt = current.receipts.iter().find(|it| it.sequence == sequence);
        let Some(receipt) = receipt.filter(|it| it.digest == digest(&records)) else {
            return Ok(false);
        };
        if !receipt.is_applied {
            return Err(Error::Store(
                "another program wrote to the topic at the same time".into(),
            ));
        }
        if is_takeover {
            self.counters.takeovers.increment();
            tracing::info!("this node is now the schema registry's writer");
        }
        Ok(true)
    }

    /// Sends a change to the writer with the client's credentials. After an error, this node replaces the writer.
    async fn forward(
        &self,
        writer: &Writer,
        change: &Change<'_>,
    ) -> std::result::Result<Response, String> {
        let Request {
            method,
            path,
            query,
            body,
        } = change.request;
        let url = format!("{}{WRITER_PREFIX}{}{path}?{query}", writer.url, writer.id);
        let url = Url::parse(&url).map_err(|error| error.to_string())?;
        if self.identity.url.starts_with("https") && !url.is_https() {
            return Err("it does not use TLS".into());
        }
        let method = Method::from_bytes(method.as_bytes()).map_err(|error| error.to_string())?;
        let mut request = PeerRequest::new(method, url)
            .header("content-type", MEDIA_TYPE)
            .header(CLIENT_HEADER, &change.origin.address.to_string())
            .body(Bytes::copy_from_slice(body))
            .timeout(FORWARD_TIMEOUT)
            .response_bytes_max(2 * BODY_BYTES_MAX as u64);
        if let Some(header) = change.authorization.filter(|_| self.logins.has_users()) {
            request = request.secret_header("authorization", header);
        }
        let response = self
            .peers
            .send(request)
            .await
            .map_err(|error| error.to_string())?;
        let status = response.status().as_u16();
        // This node has authorized the client. The writer sees another address, so host ACLs can make it disagree.
        if response.header(WRITER_HEADER) != Some(&writer.id) || matches!(status, 401 | 403) {
            return Err(format!("it responded with status {status}"));
        }
        let body = response.bytes().await.map_err(|error| error.to_string())?;
        let body = String::from_utf8(body).map_err(|error| error.to_string())?;
        Ok(Response { status, body })
    }
}
