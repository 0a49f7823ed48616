//! A row of key figures.

use maud::{Html, html};

pub fn tiles(values: &[(&str, Html)]) -> Html {
    html! { dl.tiles { @for (name, value) in values { div { dt { (name) } dd { (value) } } } } }
}
