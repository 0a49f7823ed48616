//! The preview and confirmation of a change that cannot be undone.
//!
//! A page builds its [`Plan`] from the cluster's current state, both for the preview and when the confirmation arrives.
//! The confirmation carries a hash of the plan that was shown, so the change is applied only if both plans are the same.

use std::hash::{DefaultHasher, Hash, Hasher};

use maud::{Html, html};

use crate::page::{PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, form, hidden_field};

const PLAN_FIELD: &str = "plan";
const NAME_FIELD: &str = "confirm";

pub struct Plan {
    /// The title of the preview, such as `Delete the topic orders?`.
    pub question: String,
    /// The result of [`identity`].
    pub identity: u64,
    /// What will happen, in the user's units.
    pub consequence: Html,
    /// The path that receives the confirmation, and the fields from which it builds the plan again.
    pub action: String,
    pub fields: Vec<(&'static str, String)>,
    /// A name that the user must type.
    pub typed_name: Option<String>,
    pub button: &'static str,
    /// The equivalent command line; empty if there is none.
    pub command: String,
    /// The page to return to without a change.
    pub back: String,
}

/// Hashes everything that decides what a change does, including the id of its subject.
pub fn identity(facts: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    facts.hash(&mut hasher);
    hasher.finish()
}

/// Whether the submitted form confirms a preview.
pub fn is_confirmation(ctx: &PageContext) -> bool {
    ctx.form
        .as_ref()
        .is_some_and(|form| form.get(PLAN_FIELD).is_some())
}

impl Plan {
    /// Returns the preview, or `None` if the user has confirmed exactly this plan.
    pub fn review(self, ctx: &PageContext) -> Result<Option<PageResponse>, PageError> {
        if !is_confirmation(ctx) {
            let body = self.preview(ctx);
            return Ok(Some(PageResponse::Page(self.question, body)));
        }
        if ctx.field(PLAN_FIELD) != self.identity.to_string() {
            return Err(PageError::new(
                409,
                "Nothing was done, because the preview is outdated: its subject was changed or recreated since. Check it again.",
            ));
        }
        match &self.typed_name {
            Some(name) if ctx.field(NAME_FIELD) != name.trim() => Err(PageError::bad_request(
                format!("Nothing was deleted. Type {name} to confirm."),
            )),
            _ => Ok(None),
        }
    }

    fn preview(&self, ctx: &PageContext) -> Html {
        let fields = html! {
            (hidden_field(PLAN_FIELD, &self.identity.to_string()))
            @for (name, value) in &self.fields { (hidden_field(name, value)) }
            @if let Some(name) = &self.typed_name {
                label {
                    span { "Type " b { (name) } " to confirm" }
                    input name=(NAME_FIELD) required autocomplete="off" autocapitalize="none" spellcheck="false";
                }
            }
        };
        let rest = html! {
            a.button href=(self.back) { "Go back" }
            @if !self.command.is_empty() { div.line { code tabindex="0" { (self.command) } } }
        };
        html! { section.danger { (self.consequence) (form(ctx, &self.action, Button::Destructive(self.button), fields, rest)) } }
    }
}
