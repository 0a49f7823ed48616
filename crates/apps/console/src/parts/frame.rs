//! The layout around every page: the navigation, the current user, and the result of the last action.

use maud::{DOCTYPE, Html, html};

use crate::page::Page;
use crate::page_error::PageError;
use crate::permissions::Permissions;
use crate::session::Session;
use crate::site::navigation;

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub struct Layout<'a> {
    pub session: Option<&'a Session>,
    pub page: Option<&'a Page>,
    pub cluster_name: String,
    pub permissions: Permissions,
    pub notice: Option<&'a str>,
}

impl Layout<'_> {
    pub fn wrap(&self, title: &str, body: &Html) -> Html {
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (title) " – " (self.cluster_name) " – Milena" }
                    link rel="icon" href="data:,";
                    link rel="stylesheet" href={ "/console.css?" (VERSION) };
                    // A deferred script would wait for the end of the page, which a live view does not reach.
                    script src={ "/console.js?" (VERSION) } {}
                }
                body {
                    a.skip href="#main" { "Skip to content" }
                    header {
                        span.brand { b { "Milena" } " " span.cluster { (self.cluster_name) } @if self.session.is_some() { " " span.soft { (VERSION) } } }
                        @if let Some(session) = self.session { (self.navigation_bar(session)) }
                    }
                    main id="main" data-denied=[self.permissions.denied_on_topic()] {
                        h1 { (title) }
                        @if let Some(notice) = self.notice { p.notice role="status" { (notice) } }
                        (body)
                    }
                }
            }
        }
    }

    fn navigation_bar(&self, session: &Session) -> Html {
        let path = self.page.map_or("", |page| page.path);
        // A topic's pages highlight the entry for topics.
        let is_active = |entry_path: &str| {
            entry_path == path || entry_path != "/" && path.starts_with(entry_path)
        };
        html! {
            nav aria-label="Pages" {
                @for (page, name) in navigation().filter(|(page, _)| self.permissions.may_open(page.path)) {
                    a href=(page.path) aria-current=[is_active(page.path).then_some("page")] { (name) }
                }
            }
            @if let Some(user) = &session.user { span.user { (user) } }
            @if session.can_log_out {
                form.logout method="post" action="/logout" {
                    input type="hidden" name="form-token" value=(session.form_token);
                    button { "Log out" }
                }
            }
        }
    }
}

pub fn error_banner(error: &PageError) -> Html {
    html! { p."trouble" role="alert" { (error.message) } }
}
