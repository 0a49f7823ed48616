//! Forms. Each carries the session's token, which prevents cross-site request forgery.

use maud::{Html, html};

use crate::page::PageContext;
use crate::page_error::PageError;

const CONFIRM_FIELD: &str = "confirm";

/// The label of a form's button.
pub enum Button {
    Normal(&'static str),
    /// An irreversible action, shown in red.
    Destructive(&'static str),
}

/// A form that changes something. The page at `path` receives it as `visit.form`. `line` is the
/// equivalent command.
pub fn form(ctx: &PageContext, path: &str, button: Button, fields: Html, line: Html) -> Html {
    let (class, label) = match button {
        Button::Normal(label) => (None, label),
        Button::Destructive(label) => (Some("destroys"), label),
    };
    html! {
        form method="post" action=(path) class=[class] {
            input type="hidden" name="form-token" value=(ctx.session.form_token);
            (fields)
            button { (label) }
            (line)
        }
    }
}

/// A form that changes nothing. Its fields become query parameters.
pub fn search_form(path: &str, button: &str, fields: Html) -> Html {
    html! { form role="search" action=(path) { (fields) button { (button) } } }
}

/// Another button of a form. If it is pressed, the field `name` is set.
pub fn secondary_button(name: &str, label: &str) -> Html {
    html! { button.second name=(name) value="yes" { (label) } }
}

pub fn hidden_field(name: &str, value: &str) -> Html {
    html! { input type="hidden" name=(name) value=(value); }
}

pub fn field(label: &str, name: &str, value: &str, hint: &str) -> Html {
    html! { label { (label) input name=(name) value=(value) placeholder=(hint) autocomplete="off" autocapitalize="none" spellcheck="false"; } }
}

/// A multi-line field.
pub fn multiline_field(label: &str, name: &str, value: &str, hint: &str) -> Html {
    // A browser drops the first line break.
    html! { label.long { (label) textarea name=(name) rows="5" placeholder=(hint) spellcheck="false" { "\n" (value) } } }
}

/// A drop-down list. `options` are pairs of value and label.
pub fn dropdown(label: &str, name: &str, options: &[(&str, &str)], chosen: &str) -> Html {
    html! {
        label {
            (label)
            select name=(name) {
                @for (value, text) in options { option value=(value) selected[*value == chosen] { (text) } }
            }
        }
    }
}

/// A checkbox. Its value is `on` or empty.
pub fn checkbox(label: &str, name: &str, is_on: bool) -> Html {
    html! { label.switch { input type="checkbox" name=(name) checked[is_on]; (label) } }
}

/// A field in which the user must type the name of the object to delete.
pub fn confirm_field(name: &str) -> Html {
    html! { label { span { "Type " b { (name) } " to confirm" } input name=(CONFIRM_FIELD) required autocomplete="off" autocapitalize="none" spellcheck="false"; } }
}

/// Fails unless the user typed the name.
pub fn check_confirmed(ctx: &PageContext, name: &str) -> Result<(), PageError> {
    if ctx.field(CONFIRM_FIELD) == name.trim() {
        Ok(())
    } else {
        Err(PageError::bad_request(format!(
            "Nothing was deleted. Type {name} to confirm."
        )))
    }
}
