//! A row of key figures.

use maud::{Markup, html};

pub fn tiles(figures: &[(&str, Markup)]) -> Markup {
    html! { dl.tiles { @for (name, value) in figures { div { dt { (name) } dd { (value) } } } } }
}
