//! The input and output of a page.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use maud::Html;
use milena_auth::AuthorizerOptions;
use milena_base::Prng;
use milena_client::Client;
use milena_web::{ChunkSender, Pairs, Response};

use crate::copy_speeds::CopySpeeds;
use crate::page_error::PageError;
use crate::parts::CommandLines;
use crate::permissions::Permissions;
use crate::random;
use crate::session::Session;
use crate::shared_snapshots::SharedSnapshots;

pub struct Page {
    /// `/topics/{}`: the braces match any segment, which is passed in `visit.names`.
    pub path: &'static str,
    /// The label in the navigation bar; `None` for pages that are only linked from others.
    pub name: Option<&'static str>,
    pub show: fn(PageContext) -> PageFuture,
}

pub type PageFuture = Pin<Box<dyn Future<Output = Result<PageResponse, PageError>>>>;

/// One request of a user.
pub struct PageContext {
    /// Connects when it is first used, with the user's login.
    pub client: Client,
    /// The segments that matched the braces in the page's path.
    pub params: Vec<String>,
    pub query: Pairs,
    /// The submitted form, whose token has been verified.
    pub form: Option<Pairs>,
    /// The form whose error is shown above this page. It only fills in fields.
    pub rejected_form: Option<Pairs>,
    /// This node's `delete.topic.enable`.
    pub is_deletion_enabled: bool,
    /// This node's `super.users` and `allow.everyone.if.no.acl.found`.
    pub authorizer_options: Arc<AuthorizerOptions>,
    pub permissions: Permissions,
    /// Writes the equivalent command lines.
    pub commands: CommandLines,
    pub session: Arc<Session>,
    pub snapshots: Arc<SharedSnapshots>,
    pub copy_speeds: Arc<CopySpeeds>,
}

impl PageContext {
    /// A field of the form or, without a form, a query parameter; empty if it is absent.
    pub fn field(&self, name: &str) -> &str {
        self.exact_field(name).trim()
    }

    /// Like [`PageContext::field`], for the name of something that exists. Without its spaces, it would name another.
    pub fn exact_field(&self, name: &str) -> &str {
        let pairs = self.form.as_ref().unwrap_or(&self.query);
        pairs.get(name).unwrap_or_default()
    }

    /// The value to show in a field: what the user entered before an error, or else `initial`.
    pub fn entered<'a>(&'a self, name: &str, initial: &'a str) -> &'a str {
        let entered = self.rejected_form.as_ref().and_then(|form| form.get(name));
        entered.unwrap_or(initial)
    }

    /// The submitted form or, on the page that shows its error, the rejected one.
    pub fn sent_form(&self) -> Option<&Pairs> {
        self.form.as_ref().or(self.rejected_form.as_ref())
    }

    /// A multi-line field of the form. Leading and trailing spaces are kept. Browsers send line breaks as CRLF.
    pub fn text_area(&self, name: &str) -> String {
        let text = self.sent_form().and_then(|form| form.get(name));
        text.unwrap_or_default().replace("\r\n", "\n")
    }

    /// Redirects to a page, which shows the notice.
    pub fn redirect(
        &self,
        notice: impl Into<String>,
        path: &str,
    ) -> Result<PageResponse, PageError> {
        Ok(PageResponse::Done {
            notice: notice.into(),
            path: path.to_owned(),
        })
    }

    /// Like [`PageContext::redirect`], and appends a warning to the notice if there is one.
    pub fn redirect_with_warning(
        &self,
        notice: &str,
        warning: Option<String>,
        path: &str,
    ) -> Result<PageResponse, PageError> {
        let warning = warning.map(|warning| format!(" Warning: {warning}"));
        self.redirect(format!("{notice}{}", warning.unwrap_or_default()), path)
    }
}

/// A new client with the user's login. Each consumer or producer needs a separate one.
pub fn new_client(session: &Session) -> Client {
    let seed = random::seed().unwrap_or_default();
    Client::new(session.config.clone(), Prng::new(seed))
}

/// Streams the content of a page.
pub type StreamBody = Box<dyn FnOnce(ChunkSender) -> Pin<Box<dyn Future<Output = io::Result<()>>>>>;

/// The response of a page.
pub enum PageResponse {
    /// A title and a body.
    Page(String, Html),
    /// A status, a title and a body that shows a form again, so that its input is not lost.
    Rejected(u16, String, Html),
    /// A change was made. The browser is redirected to `path`, which shows the notice.
    Done { notice: String, path: String },
    /// A title and a streamed body. Streaming stops when the browser closes the page.
    Streamed(String, StreamBody),
    /// Anything else, such as a file.
    Raw(Response),
}

impl PageResponse {
    /// Plain text for the page's script.
    pub fn text(text: String) -> Result<PageResponse, PageError> {
        Ok(PageResponse::Raw(Response::new(
            200,
            "text/plain; charset=utf-8",
            text,
        )))
    }

    pub fn page(title: impl Into<String>, body: Html) -> Result<PageResponse, PageError> {
        Ok(PageResponse::Page(title.into(), body))
    }
}
