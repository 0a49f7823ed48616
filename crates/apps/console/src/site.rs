//! Handles every request: static files, the login and cross-site checks come first, then the page.

use std::sync::Arc;

use maud::Html;
use milena_auth::AuthorizerOptions;
use milena_client::Client;
use milena_config::{NodeConfig, keys};
use milena_registry::service::Login;
use milena_web::{Body, Pairs, Request, Response, ResponseFuture};
use tokio::task::spawn_local;

use crate::connector::Connector;
use crate::copy_speeds::CopySpeeds;
use crate::memory::ConsoleMemory;
use crate::page::{Page, PageContext, PageResponse, StreamBody, new_client};
use crate::page_error::{LOGIN_REJECTED, PageError};
use crate::pages::{self, PAGES, login};
use crate::parts::{CommandLines, Layout, error_banner};
use crate::permissions::Permissions;
use crate::proxy::Proxies;
use crate::random;
use crate::schemas::SchemaSource;
use crate::session::{Session, Sessions};
use crate::shared_snapshots::SharedSnapshots;

const STYLE: &str = concat!(
    include_str!("../assets/console.css"),
    include_str!("../assets/records.css")
);
const SCRIPT: &str = concat!(
    include_str!("../assets/console.js"),
    include_str!("../assets/records.js")
);
const ERROR_TITLE: &str = "Request failed";
/// Percent-encoding can triple a record of one megabyte.
const FORM_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A larger form counts against the memory pool while it is received.
const SMALL_FORM_BYTES: usize = 64 * 1024;
/// A larger page counts against the memory pool until the browser has read it.
const SMALL_PAGE_BYTES: usize = 256 * 1024;
/// The limit for forms before a login, not counting an OAuth token.
pub const LOGIN_FORM_BYTES_MAX: usize = 16 * 1024;
/// Allows only the console's own resources, and forbids framing.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

pub struct Site {
    pub connector: Connector,
    pub sessions: Sessions,
    pub memory: ConsoleMemory,
    snapshots: Arc<SharedSnapshots>,
    proxies: Proxies,
    /// The shared session if no login is required.
    anonymous_session: Option<Arc<Session>>,
    cookie_name: String,
    schemas: Option<SchemaSource>,
    is_deletion_enabled: bool,
    authorizer_options: Arc<AuthorizerOptions>,
    copy_speeds: Arc<CopySpeeds>,
    /// `console.cluster.name`.
    cluster_name: Option<String>,
}

impl Site {
    pub fn new(
        config: &NodeConfig,
        connector: Connector,
        sessions: Sessions,
        proxies: Proxies,
        port: u16,
        schemas: Option<SchemaSource>,
        memory: ConsoleMemory,
    ) -> Result<Site, String> {
        let anonymous_session = if connector.requires_login() || sessions.requires_token() {
            None
        } else {
            let config = connector
                .anonymous_config()
                .map_err(|error| error.to_string())?;
            let session = Session::new(Login::anonymous(config), None, false, memory.clone());
            Some(session.map_err(|error| error.to_string())?)
        };
        Ok(Site {
            connector,
            sessions,
            proxies,
            anonymous_session,
            snapshots: Arc::default(),
            memory,
            schemas,
            is_deletion_enabled: config.get(keys::DELETE_TOPIC_ENABLE),
            authorizer_options: Arc::new(AuthorizerOptions {
                super_users: config.super_users(),
                allow_if_no_acl: config.get(keys::ALLOW_EVERYONE_IF_NO_ACL_FOUND),
            }),
            copy_speeds: Arc::default(),
            cluster_name: config.get(keys::CONSOLE_CLUSTER_NAME).map(str::to_owned),
            // Browsers send a cookie to all ports of a host.
            cookie_name: format!("milena-console-{port}"),
        })
    }

    pub fn handle(self: Arc<Site>, request: Request) -> ResponseFuture {
        Box::pin(async move {
            let static_file = |kind, text: &'static str| {
                Response::new(200, kind, text).with("cache-control", "private, max-age=600")
            };
            match request.path() {
                "/console.css" => return static_file("text/css; charset=utf-8", STYLE),
                "/console.js" => return static_file("text/javascript; charset=utf-8", SCRIPT),
                _ => {}
            }
            if let Err(reason) = self.connector.check_access() {
                return Response::text(403, format!("The console is off: {reason}"));
            }
            self.handle_page(request).await
        })
    }

    async fn handle_page(&self, mut request: Request) -> Response {
        let checked = check_method(&request, &self.proxies.hosts);
        let browser_ip = match checked.and_then(|()| self.proxies.browser_ip(&request)) {
            Ok(browser_ip) => browser_ip,
            Err(error) => return self.error_page(None, &error),
        };
        let session = self.find_session(&request).map(|session| {
            let forwarding = self
                .connector
                .forwarding_for(browser_ip, session.user.as_deref());
            session.with_forwarding(browser_ip, forwarding, self.schemas.clone())
        });
        match (request.path(), session) {
            ("/login", _) => login::handle(self, request, browser_ip).await,
            (_, None) => login::redirect(&request),
            ("/logout", Some(session)) => match self.verified_form(&mut request, &session).await {
                Ok(Some(_)) => self.log_out(&request),
                Ok(None) => Response::see_other("/"),
                Err(response) => response,
            },
            (_, Some(session)) => match self.verified_form(&mut request, &session).await {
                Ok(form) => self.render(&request, form, session).await,
                Err(response) => response,
            },
        }
    }

    fn find_session(&self, request: &Request) -> Option<Arc<Session>> {
        match &self.anonymous_session {
            Some(session) => Some(session.clone()),
            None => self.sessions.find(self.session_id(request)?),
        }
    }

    fn session_id<'a>(&self, request: &'a Request) -> Option<&'a str> {
        let cookies = request.header("cookie")?.split(';');
        let mut pairs = cookies.filter_map(|cookie| cookie.trim().split_once('='));
        pairs
            .find(|(name, _)| *name == self.cookie_name)
            .map(|(_, id)| id)
    }

    /// Starts a session and redirects to `location`.
    pub fn start_session(
        &self,
        request: &Request,
        session: Arc<Session>,
        location: &str,
    ) -> Response {
        match self.sessions.open_session(session) {
            Ok(id) => Response::see_other(location)
                .with("set-cookie", &self.set_cookie_value(request, &id, "")),
            Err(error) => Response::text(500, format!("cannot generate random bytes: {error}")),
        }
    }

    fn log_out(&self, request: &Request) -> Response {
        self.sessions
            .close_session(self.session_id(request).unwrap_or_default());
        let expired = self.set_cookie_value(request, "", "; Max-Age=0");
        Response::see_other("/").with("set-cookie", &expired)
    }

    fn set_cookie_value(&self, request: &Request, id: &str, attributes: &str) -> String {
        // Behind a proxy that terminates TLS, only the origin shows that the browser uses it.
        let origin = request.header("origin").unwrap_or_default();
        let secure = if request.is_tls() || origin.starts_with("https://") {
            "; Secure"
        } else {
            ""
        };
        let name = &self.cookie_name;
        format!("{name}={id}; Path=/; HttpOnly; SameSite=Lax{secure}{attributes}")
    }

    /// Returns the submitted form after verifying the session's token.
    async fn verified_form(
        &self,
        request: &mut Request,
        session: &Session,
    ) -> Result<Option<Pairs>, Response> {
        if request.method() != "POST" {
            return Ok(None);
        }
        let bytes = request.body_bytes_max(FORM_BYTES_MAX);
        let held = (bytes > SMALL_FORM_BYTES).then(|| self.memory.hold(bytes));
        let _held = held
            .transpose()
            .map_err(|error| self.error_page(Some(session), &error))?;
        let form = request.form(FORM_BYTES_MAX).await?;
        let token = form.get("form-token").unwrap_or_default();
        if milena_web::Secret::new(&session.form_token).matches(token) {
            Ok(Some(form))
        } else {
            let reason =
                "This form belongs to an expired session or to another site. Reload the page.";
            Err(self.error_page(Some(session), &PageError::new(403, reason)))
        }
    }

    async fn render(
        &self,
        request: &Request,
        form: Option<Pairs>,
        session: Arc<Session>,
    ) -> Response {
        let Some((page, params)) = pages::find(&request.parts()) else {
            let error = format!("Page {} was not found.", request.path());
            return self.error_page(Some(&session), &PageError::not_found(error));
        };
        let query = request.query();
        let notice = query.get("done").and_then(|key| session.take_notice(key));
        let mut client = new_client(&session);
        let topic = params
            .first()
            .filter(|_| page.path.starts_with("/topics/") && query.get("command").is_none());
        let permissions =
            Permissions::fetch(&session, &mut client, topic.map(String::as_str)).await;
        let context = |client: Client, form, rejected_form| PageContext {
            client,
            params: params.clone(),
            query: query.clone(),
            form,
            rejected_form,
            is_deletion_enabled: self.is_deletion_enabled,
            authorizer_options: self.authorizer_options.clone(),
            permissions,
            commands: CommandLines::new(&self.connector.bootstrap_server(), session.user.is_some()),
            session: session.clone(),
            snapshots: self.snapshots.clone(),
            copy_speeds: self.copy_speeds.clone(),
        };
        let result =
            match show_once(page, request.path(), context(client, form.clone(), None)).await {
                Err(error) if form.is_some() => {
                    show_again(page, context(new_client(&session), None, form), error).await
                }
                result => result,
            };
        let layout = Layout {
            page: Some(page),
            notice: notice.as_deref(),
            permissions,
            ..self.layout(Some(&session))
        };
        match result {
            Ok(response) => self.respond(request, &session, &layout, response),
            Err(_) if session.is_closed() => login::redirect(request),
            Err(error) => {
                let title = page.name.unwrap_or(ERROR_TITLE);
                html(
                    error.status,
                    layout.wrap(title, &error_body(&error, Some(page))),
                )
            }
        }
    }

    fn respond(
        &self,
        request: &Request,
        session: &Session,
        layout: &Layout,
        response: PageResponse,
    ) -> Response {
        match response {
            PageResponse::Page(title, body) if request.method() != "POST" => {
                self.counted_page(session, layout.wrap(&title, &body))
            }
            PageResponse::Page(title, body) => html(200, layout.wrap(&title, &body)),
            PageResponse::Rejected(status, title, body) => html(status, layout.wrap(&title, &body)),
            PageResponse::Streamed(title, stream) => {
                // A random marker cannot occur in the page by accident.
                let marker = random::token().unwrap_or_default();
                streamed_response(
                    layout.wrap(&title, &maud::html! { (marker) }),
                    &marker,
                    stream,
                )
            }
            PageResponse::Done { notice, path } => {
                let separator = if path.contains('?') { '&' } else { '?' };
                Response::see_other(&format!(
                    "{path}{separator}done={}",
                    session.add_notice(notice)
                ))
            }
            PageResponse::Raw(response) => with_security_headers(response),
        }
    }

    /// The frame of a page that is not in the navigation bar.
    pub fn layout<'a>(&self, session: Option<&'a Session>) -> Layout<'a> {
        Layout {
            session,
            page: None,
            notice: None,
            cluster_name: self
                .cluster_name
                .clone()
                .unwrap_or_else(|| self.connector.bootstrap_server()),
            permissions: session.map(Permissions::cached).unwrap_or_default(),
        }
    }

    fn counted_page(&self, session: &Session, page: Html) -> Response {
        let page = page.into_string();
        if page.len() <= SMALL_PAGE_BYTES {
            return html_response(200, page);
        }
        match self.memory.hold(page.len()) {
            Ok(held) => html_response(200, Body::with_guard(page.into(), held)),
            Err(error) => self.error_page(Some(session), &error),
        }
    }

    fn error_page(&self, session: Option<&Session>, error: &PageError) -> Response {
        html(
            error.status,
            self.layout(session)
                .wrap(ERROR_TITLE, &error_body(error, None)),
        )
    }
}

/// Runs a page, unless its form has already taken effect.
async fn show_once(
    page: &'static Page,
    path: &str,
    ctx: PageContext,
) -> Result<PageResponse, PageError> {
    let Some(form) = &ctx.form else {
        return (page.show)(ctx).await;
    };
    // A request for a command line changes nothing.
    if ctx.query.get("command").is_some() {
        return (page.show)(ctx).await;
    }
    let submission = ctx.session.submissions().find(path, form)?;
    // A double click closes the first connection. Its task must finish nevertheless, so that the second finds the result.
    let task = spawn_local(async move { submission.once((page.show)(ctx)).await });
    task.await.map_err(|_| {
        PageError::new(
            500,
            "The request failed unexpectedly. Check the node's log.",
        )
    })?
}

/// Shows the page of a rejected form below the error, so that the user can correct the input.
async fn show_again(
    page: &Page,
    ctx: PageContext,
    error: PageError,
) -> Result<PageResponse, PageError> {
    match (page.show)(ctx).await {
        Ok(PageResponse::Page(title, body)) => {
            let body = maud::html! { (error_banner(&error)) (body) };
            Ok(PageResponse::Rejected(error.status, title, body))
        }
        Ok(rejected @ PageResponse::Rejected(..)) => Ok(rejected),
        _ => Err(error),
    }
}

/// The error. If something was not found, a link leads to the list that it would be in.
fn error_body(error: &PageError, page: Option<&Page>) -> Html {
    let path = page.map_or("", |page| page.path);
    let list = navigation()
        .filter(|(list, _)| path != list.path && path.starts_with(list.path))
        .last();
    let (href, name) = list.map_or(("/", "Dashboard"), |(list, name)| (list.path, name));
    maud::html! {
        (error_banner(error))
        @if error.status == 404 { a.button href=(href) { "Go to " (name) } }
        @if error.status == LOGIN_REJECTED { a.button href="/login" { "Log in again" } }
    }
}

/// Allows reads from anywhere, and changes only from the console's own forms.
fn check_method(request: &Request, hosts: &[String]) -> Result<(), PageError> {
    match request.method() {
        "GET" | "HEAD" => Ok(()),
        "POST" if is_cross_site(request, hosts) => Err(PageError::new(
            403,
            "The form was rejected because it was sent from another site.",
        )),
        "POST" => Ok(()),
        other => Err(PageError::new(
            405,
            format!("Method {other} is not allowed."),
        )),
    }
}

/// Whether a form was sent from another site. A proxy may rewrite `Host`, so an origin in `console.hosts` is ours too.
fn is_cross_site(request: &Request, hosts: &[String]) -> bool {
    let site = request.header("sec-fetch-site").unwrap_or("same-origin");
    let host = request.header("host").unwrap_or_default();
    let is_same_site = |origin: &str| {
        let authority = origin.split_once("://").map(|(_, authority)| authority);
        authority
            .is_some_and(|authority| authority == host || milena_web::matches_any(authority, hosts))
    };
    site != "same-origin" || !request.header("origin").is_none_or(is_same_site)
}

/// An HTML response with the security headers.
pub fn html(status: u16, page: Html) -> Response {
    html_response(status, page.into_string())
}

fn html_response(status: u16, body: impl Into<Body>) -> Response {
    with_security_headers(Response::new(status, "text/html; charset=utf-8", body))
}

/// A streamed page whose content replaces the marker `marker` in its frame.
fn streamed_response(layout: Html, marker: &str, stream: StreamBody) -> Response {
    let layout = layout.into_string();
    let (head, tail) = layout.split_once(marker).unwrap_or((&layout, ""));
    let head = head.to_owned();
    let tail = tail.to_owned();
    let body = Body::from_task(|chunks| async move {
        chunks.send(head).await?;
        stream(chunks.clone()).await?;
        chunks.send(tail).await
    });
    html_response(200, body)
}

fn with_security_headers(response: Response) -> Response {
    response
        .with("content-security-policy", CONTENT_SECURITY_POLICY)
        .with("referrer-policy", "same-origin")
        .with("x-frame-options", "DENY")
        .with("cross-origin-opener-policy", "same-origin")
}

/// The pages in the navigation bar.
pub fn navigation() -> impl Iterator<Item = (&'static Page, &'static str)> {
    PAGES.iter().filter_map(|page| Some((*page, page.name?)))
}
