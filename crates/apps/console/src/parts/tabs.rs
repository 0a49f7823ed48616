//! Links between the pages of one thing, such as a topic.

use maud::{Markup, html};
use milena_web::path;

/// `thing` is the path of the first page, and each of `all` has the rest of its path and its name.
pub fn tabs(label: &str, thing: &[&str], all: &[(&str, &str)], here: &str) -> Markup {
    let address = |part: &str| match part {
        "" => path(thing),
        part => path(&[thing, &[part]].concat()),
    };
    html! {
        nav.tabs aria-label=(label) {
            @for (part, name) in all { a href=(address(part)) aria-current=[(*part == here).then_some("page")] { (name) } }
        }
    }
}
