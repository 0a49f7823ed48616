//! What a page shows instead of an empty list.

use maud::{Html, html};

/// Says what is missing, and offers the next step: a link or a command.
pub fn empty_state(text: &str, next_step: Html) -> Html {
    html! { div.empty { p { (text) } (next_step) } }
}

/// The result of a search without matches. `path` is the page without the search.
pub fn no_matches(singular: &str, path: &str) -> Html {
    let link = html! { a.button href=(path) { "Show all" } };
    empty_state(&format!("No {singular} matches the search."), link)
}
