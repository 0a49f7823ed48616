//! The state of a group, as a colored badge.

use maud::{Html, html};

pub fn state_badge(state: &str) -> Html {
    let is_good = state == "Stable";
    let is_bad = state == "Dead";
    let is_changing = !is_good && !is_bad && state != "Empty";
    html! { span.badge.good[is_good].bad[is_bad].warn[is_changing] { (state) } }
}
