//! Links between the pages of one object, such as a topic.

use maud::{Html, html};
use milena_web::path;

/// `base` is the path of the first page, and `pages` holds the path suffix and label of each page,
/// and the permission on the topic that it needs.
pub fn tabs(
    label: &str,
    base: &[&str],
    pages: &[(&str, &str, Option<&str>)],
    active: &str,
) -> Html {
    let href_of = |part: &str| match part {
        "" => path(base),
        part => path(&[base, &[part]].concat()),
    };
    html! {
        nav.tabs aria-label=(label) {
            @for (part, name, needs) in pages { a href=(href_of(part)) data-needs=[needs] aria-current=[(*part == active).then_some("page")] { (name) } }
        }
    }
}
