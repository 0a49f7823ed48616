//! Evaluates a request against a snapshot with the client's permissions.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use milena_http_client::run_on_thread;
use tokio::time::timeout;

use super::Service;
use super::access::{Access, CLUSTER, Permissions};
use super::snapshot::Snapshot;
use crate::rest::{MemoryLimit, Outcome, Request, Resource, Response, handle_within};
use crate::rules::{Error, Result, State};

/// The limit on a whole request. It is below the 30 seconds after which most clients give up.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
/// A request that needs more bytes of memory is evaluated again as a large one.
const SMALL_REQUEST_MEMORY: usize = 4 << 20;

pub async fn with_timeout<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(REQUEST_TIMEOUT, work).await.unwrap_or_else(|_| {
        let seconds = REQUEST_TIMEOUT.as_secs();
        Err(Error::StoreTimeout(format!(
            "the request took more than {seconds} seconds"
        )))
    })
}

/// Whether the request only copies the schema of an id or a GUID, which never changes.
fn is_id_lookup(request: &Request) -> bool {
    let rest = request.path.strip_prefix("/schemas/");
    let id = rest.and_then(|it| it.strip_prefix("ids/").or(it.strip_prefix("guids/")));
    request.method == "GET"
        && id.is_some_and(|it| !it.trim_end_matches("/schema").contains('/'))
        && !request.query.contains("fetchMaxId=true")
}

/// One evaluation of a request.
struct Attempt {
    outcome: Outcome,
    /// The resources whose ACLs it needed but did not have.
    missing: BTreeSet<String>,
    needs_more_memory: bool,
}

/// `assumed` stands in for the missing ACLs.
fn attempt(
    state: &State,
    request: &Request,
    permissions: &Permissions,
    assumed: bool,
    memory_bytes: usize,
) -> Attempt {
    let missing = RefCell::new(BTreeSet::new());
    let authorize = |operation, resource: Resource<'_>| {
        permissions
            .allows(operation, resource)
            .unwrap_or_else(|name| {
                missing.borrow_mut().insert(name.to_owned());
                assumed
            })
    };
    let memory = MemoryLimit::new(memory_bytes);
    let outcome = handle_within(state, request, &authorize, &memory);
    Attempt {
        outcome,
        missing: missing.into_inner(),
        needs_more_memory: memory.is_exceeded(),
    }
}

/// Copies the arguments of [`attempt`], so that another thread can make it.
fn prepare_attempt(
    snapshot: &Arc<Snapshot>,
    request: &Request,
    permissions: &Permissions,
    assumed: bool,
    memory_bytes: usize,
) -> impl FnOnce() -> Attempt + Send + use<> {
    let snapshot = snapshot.clone();
    let permissions = permissions.clone();
    let [method, path, query] = [request.method, request.path, request.query].map(String::from);
    let body = request.body.to_vec();
    move || {
        let request = Request {
            method: &method,
            path: &path,
            query: &query,
            body: &body,
        };
        attempt(
            &snapshot.state,
            &request,
            &permissions,
            assumed,
            memory_bytes,
        )
    }
}

impl Service {
    /// Handles a request that changes nothing. The response includes every change that any node has acknowledged,
    /// except that an id can resolve for a moment after it was permanently deleted.
    pub(super) async fn read(&self, request: &Request<'_>, access: &Access) -> Result<Response> {
        if is_id_lookup(request) {
            let outcome = self
                .evaluate(&self.store.current(), request, access)
                .await?;
            if outcome.response.status == 200 {
                return Ok(outcome.response);
            }
        }
        let snapshot = self.store.catch_up().await?;
        Ok(self.evaluate(&snapshot, request, access).await?.response)
    }

    /// The rules ask for permissions synchronously, so they run again until they have used only loaded ones.
    pub(super) async fn evaluate(
        &self,
        snapshot: &Arc<Snapshot>,
        request: &Request<'_>,
        access: &Access,
    ) -> Result<Outcome> {
        let mut permissions = access.permissions();
        let mut parameters = request.query.split('&');
        let parses = parameters.any(|it| it.starts_with("format=") && it != "format=");
        // The first round assumes denial, so that an unauthorized client causes no work. Later rounds assume
        // permission, so that they find all references at once.
        let mut assumed = false;
        loop {
            let Attempt {
                outcome, missing, ..
            } = if is_id_lookup(request) && !parses {
                attempt(
                    &snapshot.state,
                    request,
                    &permissions,
                    assumed,
                    SMALL_REQUEST_MEMORY,
                )
            } else {
                let attempt = self.attempt_on_thread(snapshot, request, &permissions, assumed);
                attempt
                    .await
                    .map_err(|error| Error::Store(error.to_string()))?
            };
            if missing.is_empty() {
                return Ok(outcome);
            }

            // An ACL on the cluster covers an import. The brokers would otherwise be asked about every topic that uses
            // the import, and would log a denial for each one that belongs to another user.
            if missing.len() > 1 && missing.contains(CLUSTER) {
                let cluster = BTreeSet::from([CLUSTER.to_owned()]);
                access.load(cluster, &mut permissions).await?;
                continue;
            }
            access.load(missing, &mut permissions).await?;
            assumed = true;
        }
    }

    async fn attempt_on_thread(
        &self,
        snapshot: &Arc<Snapshot>,
        request: &Request<'_>,
        permissions: &Permissions,
        assumed: bool,
    ) -> io::Result<Attempt> {
        let prepare =
            |memory_bytes| prepare_attempt(snapshot, request, permissions, assumed, memory_bytes);

        // Only requests with a schema in their body can be slow, and reads must not queue behind them.
        let slots = if request.body.is_empty() {
            &self.reads
        } else {
            &self.evaluations
        };
        let permit = slots.clone().acquire_owned().await;
        let work = prepare(SMALL_REQUEST_MEMORY);
        let small = run_on_thread(move || {
            let _permit = permit;
            work()
        });
        let attempt = small.await?;
        if !attempt.needs_more_memory || !attempt.missing.is_empty() {
            return Ok(attempt);
        }

        self.large_requests
            .run(|| prepare(self.request_memory_max))
            .await
    }
}
