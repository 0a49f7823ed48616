//! Forms. Each has the session's token, so that no other site can send it.

use maud::{Markup, html};

use crate::trouble::Trouble;
use crate::visit::Visit;

const CONFIRM: &str = "confirm";

/// What a form's button says.
pub enum Button {
    Does(&'static str),
    /// What can't be taken back: it is red.
    Destroys(&'static str),
}

/// A form that changes something. It is sent to the page at `path`, which finds it as `visit.form`. `line` is the command that does the same.
pub fn form(visit: &Visit, path: &str, button: Button, fields: Markup, line: Markup) -> Markup {
    let (class, says) = match button {
        Button::Does(says) => (None, says),
        Button::Destroys(says) => (Some("destroys"), says),
    };
    html! {
        form method="post" action=(path) class=[class] {
            input type="hidden" name="form-token" value=(visit.session.form_token);
            (fields)
            button { (says) }
            (line)
        }
    }
}

/// Fields that ask for something and change nothing: they come back in the address.
pub fn search(path: &str, button: &str, fields: Markup) -> Markup {
    html! { form role="search" action=(path) { (fields) button { (button) } } }
}

/// What a form sends without asking.
pub fn hidden(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}

pub fn field(label: &str, name: &str, value: &str, hint: &str) -> Markup {
    html! { label { (label) input name=(name) value=(value) placeholder=(hint) autocomplete="off" autocapitalize="none" spellcheck="false"; } }
}

/// Several lines.
pub fn long_field(label: &str, name: &str, value: &str, hint: &str) -> Markup {
    // A browser drops the first line break.
    html! { label.long { (label) textarea name=(name) rows="5" placeholder=(hint) spellcheck="false" { "\n" (value) } } }
}

/// Values, and how they are called.
pub fn choice(label: &str, name: &str, options: &[(&str, &str)], chosen: &str) -> Markup {
    html! {
        label {
            (label)
            select name=(name) {
                @for (value, text) in options { option value=(value) selected[*value == chosen] { (text) } }
            }
        }
    }
}

/// Its value is `on` or empty.
pub fn switch(label: &str, name: &str, is_on: bool) -> Markup {
    html! { label.switch { input type="checkbox" name=(name) checked[is_on]; (label) } }
}

/// Asks for the name of what will be gone.
pub fn confirm(name: &str) -> Markup {
    html! { label { span { "Type " b { (name) } " to confirm" } input name=(CONFIRM) required autocomplete="off" autocapitalize="none" spellcheck="false"; } }
}

/// Whether the name was typed.
pub fn check_confirmed(visit: &Visit, name: &str) -> Result<(), Trouble> {
    match visit.field(CONFIRM) == name.trim() {
        true => Ok(()),
        false => Err(Trouble::wrong(format!(
            "Nothing was done: to confirm it, type {name}."
        ))),
    }
}
