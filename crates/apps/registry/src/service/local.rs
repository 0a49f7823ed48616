//! Requests from the same process, such as the console's. They are authorized like those over HTTP.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;

use milena_client::ClientConfig;

use super::Service;
use super::access::Access;
use super::audit_events::Origin;
use super::reading::with_timeout;
use super::snapshot::Snapshot;
use super::writing::Change;
use crate::rest::{Request, Response};
use crate::rules::Result;

/// A registry in this process.
#[derive(Clone)]
pub struct Local(pub(super) Arc<Service>);

impl Local {
    /// Acts as the user that `config` connects as. `authorization` is that user's HTTP header, with which changes are
    /// forwarded to the writer. `user` and `address` are for the audit log.
    pub fn user(
        &self,
        config: ClientConfig,
        authorization: Option<String>,
        user: Option<String>,
        address: IpAddr,
    ) -> LocalUser {
        LocalUser {
            service: self.0.clone(),
            access: Access::new(user, self.0.logins.has_acls().then_some(config)),
            authorization,
            address,
            snapshot: RefCell::default(),
        }
    }
}

/// Sends a short series of related requests, such as those of one page.
pub struct LocalUser {
    service: Arc<Service>,
    access: Access,
    authorization: Option<String>,
    address: IpAddr,
    /// Successful reads share one state, which saves a round trip to the leader of the topic for each.
    snapshot: RefCell<Option<Arc<Snapshot>>>,
}

impl LocalUser {
    /// `target` is a path and a query.
    pub async fn send(&self, method: &str, target: &str, body: &str) -> Response {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let request = Request {
            method,
            path,
            query,
            body: body.as_bytes(),
        };
        let origin = Origin {
            user: self.access.user.clone(),
            address: self.address,
            forwarded_for: None,
            client_id: Some("milena-console"),
            is_repeated: Cell::new(false),
        };
        let response = with_timeout(self.handle(request, &origin)).await;
        let response = response.unwrap_or_else(|error| Response::error(&error));
        self.service.audit_failure(&request, &origin, &response);
        response
    }

    async fn handle(&self, request: Request<'_>, origin: &Origin) -> Result<Response> {
        let service = &self.service;
        let access = &self.access;
        if request.may_write() {
            self.snapshot.take();
            let change = Change {
                request,
                access,
                authorization: self.authorization.as_deref(),
                is_forwarded: false,
                origin,
            };
            return service.write(&change).await;
        }
        let shared = self.snapshot.borrow().clone();
        if let Some(snapshot) = shared {
            let outcome = service.evaluate(&snapshot, &request, access).await?;
            if outcome.response.status == 200 {
                return Ok(outcome.response);
            }
        }
        let response = service.read(&request, access).await?;
        self.snapshot.replace(Some(service.store.current()));
        Ok(response)
    }
}
