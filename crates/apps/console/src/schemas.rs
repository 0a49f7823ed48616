//! Uses this node's schema registry with the permissions of the logged-in user.

use std::rc::Rc;

use bytes::Bytes;
use maud::Html;
use milena_registry::resolver::Resolver;
use milena_registry::service::{Local, LocalUser, Registry};
use milena_schemas::json::Json;
use milena_schemas::{Notation, wire};

use crate::page_error::PageError;
use crate::parts::{following_line, shell_quoted};
use crate::session::Session;

/// This node's registry.
#[derive(Clone)]
pub struct SchemaSource {
    /// The URL for clients.
    pub(crate) url: String,
    local: Local,
}

impl SchemaSource {
    pub fn new(registry: &Registry) -> SchemaSource {
        SchemaSource {
            url: registry.url.clone(),
            local: registry.local(),
        }
    }
}

/// The registry's REST API, for one page.
pub struct RegistryApi {
    user: Rc<LocalUser>,
    url: String,
    /// The name of the user, if there is a login.
    login: Option<String>,
}

impl RegistryApi {
    pub fn for_session(session: &Session) -> Result<RegistryApi, PageError> {
        let reason = "This node has no schema registry. Set schema.registry.listener, or start it with --schema-registry.";
        let source = session
            .schemas
            .as_ref()
            .ok_or_else(|| PageError::not_found(reason))?;
        let user = source.local.user(
            session.config.clone(),
            session.authorization.clone(),
            session.user.clone(),
            session.browser_ip,
        );
        Ok(RegistryApi {
            user: Rc::new(user),
            url: source.url.clone(),
            login: session.user.clone(),
        })
    }

    pub async fn get(&self, target: &str) -> Result<Json, PageError> {
        self.send("GET", target, None).await
    }

    pub async fn send(
        &self,
        method: &str,
        target: &str,
        body: Option<Json>,
    ) -> Result<Json, PageError> {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let response = self.user.send(method, target, &body).await;
        let json =
            Json::parse(&response.body).map_err(|error| PageError::new(502, error.to_string()))?;
        if response.status == 200 {
            return Ok(json);
        }
        Err(PageError::new(
            response.status,
            json.text("message").unwrap_or(&response.body),
        ))
    }

    /// The equivalent command line. `arguments` is a template with `values`, as for Kafka's tools.
    pub fn curl_command(&self, target: &str, arguments: &str, values: &[(&str, &str)]) -> Html {
        let url = shell_quoted(&format!("{}{target}", self.url), "url");
        let start = match &self.login {
            Some(user) => format!("curl -u {} {url}", shell_quoted(user, "user")),
            None => format!("curl {url}"),
        };
        following_line(&start, arguments, values)
    }

    fn into_resolver(self) -> Resolver {
        let resolver = Resolver::new(move |target| {
            let user = self.user.clone();
            Box::pin(async move {
                let response = user.send("GET", &target, "").await;
                Ok((response.status, response.body))
            })
        });
        resolver.with_notation(Notation::Readable)
    }
}

/// `None` if this node has no registry.
pub fn resolver(session: &Session) -> Option<Resolver> {
    require_resolver(session).ok()
}

fn require_resolver(session: &Session) -> Result<Resolver, PageError> {
    RegistryApi::for_session(session).map(RegistryApi::into_resolver)
}

/// The value of `--schema-registry`; empty if this node has no registry.
pub fn url(session: &Session) -> &str {
    session.schemas.as_ref().map_or("", |source| &source.url)
}

fn page_error((status, reason): (u16, String)) -> PageError {
    PageError::new(status, reason)
}

/// Converts JSON to a key or value with the latest schema of a subject. Without a subject, the text stays as it is.
pub async fn encode(
    session: &Session,
    subject: &str,
    message: &str,
    text: &str,
) -> Result<Bytes, PageError> {
    if subject.is_empty() {
        return Ok(Bytes::copy_from_slice(text.as_bytes()));
    }
    let found = require_resolver(session)?.version(subject, "latest").await;
    let (id, schema) = found.map_err(page_error)?;
    let message = Some(message).filter(|it| !it.is_empty());
    let payload = schema.encode_as(text, message, Notation::Readable);
    let payload = payload.map_err(|reason| {
        PageError::bad_request(format!("The JSON does not match {subject}: {reason}"))
    })?;
    Ok(wire::join(id, &payload).into())
}

/// An example for the latest schema of a subject, if it has one.
pub async fn sample(session: &Session, subject: &str) -> Option<String> {
    let (_, schema) = resolver(session)?.version(subject, "latest").await.ok()?;
    schema.sample(Notation::Readable).ok()
}
