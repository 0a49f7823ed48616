//! What stands around every page: the navigation, who is logged in, what was just done.

use maud::{DOCTYPE, Markup, html};

use crate::session::Session;
use crate::site::navigation;
use crate::trouble::Trouble;
use crate::visit::Page;

/// What a page's frame has to know.
pub struct Frame<'a> {
    pub session: Option<&'a Session>,
    pub page: Option<&'a Page>,
    pub title: &'a str,
    pub notice: Option<&'a str>,
}

impl Frame<'_> {
    pub fn around(&self, body: &Markup) -> Markup {
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (self.title) " – Milena" }
                    link rel="icon" href="data:,";
                    link rel="stylesheet" href="/console.css";
                    script src="/console.js" defer {}
                }
                body {
                    a.skip href="#main" { "Skip the navigation" }
                    @if let Some(session) = self.session { (self.header(session)) }
                    main id="main" {
                        h1 { (self.title) }
                        @if let Some(notice) = self.notice { p.notice role="status" { (notice) } }
                        (body)
                    }
                }
            }
        }
    }

    fn header(&self, session: &Session) -> Markup {
        let path = self.page.map_or("", |page| page.path);
        // The pages of one topic belong to the topics.
        let is_here = |own: &str| own == path || own != "/" && path.starts_with(own);
        html! {
            header {
                nav aria-label="Pages" {
                    @for (page, name) in navigation() {
                        a href=(page.path) aria-current=[is_here(page.path).then_some("page")] { (name) }
                    }
                }
                @if let Some(user) = &session.user { span.user { (user) } }
                @if session.ends {
                    form.logout method="post" action="/logout" {
                        input type="hidden" name="form-token" value=(session.form_token);
                        button { "Log out" }
                    }
                }
            }
        }
    }
}

/// Why something did not work.
pub fn trouble(why: &Trouble) -> Markup {
    html! { p.trouble role="alert" { (why.why) } }
}
