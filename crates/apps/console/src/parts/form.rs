//! Forms. Each carries the session's token, which prevents cross-site request forgery, and a number, which
//! identifies a repetition.

use maud::{Html, html};

use crate::page::PageContext;
use crate::submissions::FORM_NUMBER_FIELD;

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
    let number = ctx.session.submissions().next_form_number();
    html! {
        form method="post" action=(path) class=[class] {
            input type="hidden" name="form-token" value=(ctx.session.form_token);
            input type="hidden" name=(FORM_NUMBER_FIELD) value=(number);
            (fields)
            button { (label) }
            (line)
        }
    }
}

/// A form that changes nothing. Its fields become query parameters.
pub fn search_form(path: &str, button: &str, fields: Html) -> Html {
    html! { form role="search" aria-label=(button) action=(path) { (fields) button { (button) } } }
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

/// A field that suggests existing names. `kind` is `topics`, `groups`, `users`, `principals`, or `resources`
/// for those of the resource type in the form's field `kind`.
pub fn name_field(label: &str, name: &str, value: &str, hint: &str, kind: &str) -> Html {
    html! { label { (label) input name=(name) value=(value) placeholder=(hint) data-names=(kind) autocomplete="off" autocapitalize="none" spellcheck="false"; } }
}

/// A field for an age or a date. The page's script copies the date that is picked into it.
pub fn time_field(label: &str, name: &str, value: &str, hint: &str) -> Html {
    html! {
        (field(label, name, value, hint))
        label.picker { "Or pick a date" input type="datetime-local" step="1" data-fills=(name); }
    }
}

/// A command line that the page at `path` returns for the form's current fields, if its query has `command`.
pub fn served_line(path: &str, command: &str) -> Html {
    html! { div.line { code data-from={ (path) "?command=yes" } { (command) } } }
}
