//! A row of key figures.

use maud::{Markup, html};

pub fn tiles(values: &[(&str, Markup)]) -> Markup {
    html! { dl.tiles { @for (name, value) in values { div { dt { (name) } dd { (value) } } } } }
}
