//! What a page is given, and what it gives back.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use maud::Markup;
use milena_base::Prng;
use milena_client::Client;
use milena_web::{Pairs, Pieces, Response};

use crate::parts::Tools;
use crate::random;
use crate::session::Session;
use crate::trouble::Trouble;

/// A page of the console.
pub struct Page {
    /// `/topics/{}`: any name stands for the braces, and comes as one of `visit.names`.
    pub path: &'static str,
    /// How it is called in the navigation; `None` for pages that others lead to.
    pub name: Option<&'static str>,
    pub show: fn(Visit) -> Showing,
}

pub type Showing = Pin<Box<dyn Future<Output = Result<Shown, Trouble>>>>;

/// One request of a user.
pub struct Visit {
    /// Connects when it is first used, with the user's login.
    pub client: Client,
    /// What stands for the braces in the page's path.
    pub names: Vec<String>,
    /// What stands behind the question mark.
    pub query: Pairs,
    /// The form, where the user has pressed a button of one of our pages.
    pub form: Option<Pairs>,
    /// Writes the command lines that do the same.
    pub tools: Tools,
    pub session: Arc<Session>,
}

impl Visit {
    /// A field of the form or, without one, of the address; empty where there is none.
    pub fn field(&self, name: &str) -> &str {
        let pairs = self.form.as_ref().unwrap_or(&self.query);
        pairs.get(name).unwrap_or_default().trim()
    }

    /// Goes to another page, which says what was done.
    pub fn done(&self, notice: impl Into<String>, path: &str) -> Result<Shown, Trouble> {
        let key = self.session.tell(notice.into());
        let mark = if path.contains('?') { '&' } else { '?' };
        Ok(Shown::Moved(format!("{path}{mark}done={key}")))
    }
}

/// A client of this user. A consumer or a producer needs one of its own.
pub fn new_client(session: &Session) -> Client {
    let seed = random::seed().unwrap_or_default();
    Client::new(session.config.clone(), Prng::new(seed))
}

/// Sends the parts of a page as they come.
pub type Grow = Box<dyn FnOnce(Pieces) -> Pin<Box<dyn Future<Output = io::Result<()>>>>>;

/// What the browser gets.
pub enum Shown {
    /// The title, and what stands below it.
    Page(String, Markup),
    /// The address of the next page.
    Moved(String),
    /// The same, where the rest is made while it is sent. It ends when the page is closed.
    Growing(String, Grow),
    /// Anything else, such as a file.
    Other(Response),
}

impl Shown {
    pub fn page(title: impl Into<String>, body: Markup) -> Result<Shown, Trouble> {
        Ok(Shown::Page(title.into(), body))
    }
}
