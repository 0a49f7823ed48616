//! Evaluates a request against a snapshot with the client's permissions.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use milena_http_client::run_on_thread;
use tokio::time::timeout;

use super::Service;
use super::access::{Access, Permissions};
use super::snapshot::Snapshot;
use crate::rest::{Outcome, Request, Response, handle};
use crate::rules::{Error, Result, State};

/// The limit on a whole request. It is below the 30 seconds after which most clients give up.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);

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

/// Returns the outcome, and the resources whose ACLs it needed but did not have. `assumed` stands in for those.
fn attempt(
    state: &State,
    request: &Request,
    permissions: &Permissions,
    assumed: bool,
) -> (Outcome, BTreeSet<String>) {
    let missing = RefCell::new(BTreeSet::new());
    let outcome = handle(state, request, &|operation, resource| {
        permissions
            .allows(operation, resource)
            .unwrap_or_else(|name| {
                missing.borrow_mut().insert(name.to_owned());
                assumed
            })
    });
    (outcome, missing.into_inner())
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
            let (outcome, missing) = if is_id_lookup(request) && !parses {
                attempt(&snapshot.state, request, &permissions, assumed)
            } else {
                self.attempt_on_thread(snapshot.clone(), request, permissions.clone(), assumed)
                    .await?
            };
            if missing.is_empty() {
                return Ok(outcome);
            }
            access.load(missing, &mut permissions).await?;
            assumed = true;
        }
    }

    async fn attempt_on_thread(
        &self,
        snapshot: Arc<Snapshot>,
        request: &Request<'_>,
        permissions: Permissions,
        assumed: bool,
    ) -> Result<(Outcome, BTreeSet<String>)> {
        // Only requests with a schema in their body can be slow, and reads must not queue behind them.
        let slots = if request.body.is_empty() {
            &self.reads
        } else {
            &self.evaluations
        };
        let permit = slots.clone().acquire_owned().await;
        let [method, path, query] = [request.method, request.path, request.query].map(String::from);
        let body = request.body.to_vec();
        let work = run_on_thread(move || {
            let _permit = permit;
            let request = Request {
                method: &method,
                path: &path,
                query: &query,
                body: &body,
            };
            attempt(&snapshot.state, &request, &permissions, assumed)
        });
        work.await.map_err(|error| Error::Store(error.to_string()))
    }
}
