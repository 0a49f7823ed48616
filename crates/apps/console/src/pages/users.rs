//! Lists SCRAM users, and sets their passwords.

use maud::{Html, html};
use milena_auth::scram_name_warning;
use milena_base::ScramMechanism;
use milena_client::users::{self, Credentials};
use milena_client::{Client, Error};
use milena_web::{Pairs, path};

use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    Button, dropdown, empty_state, field, form, hidden_field, pluralize, table, text_column,
};

pub const PAGE: Page = Page {
    path: "/users",
    name: Some("Users"),
    show: |ctx| Box::pin(show(ctx)),
};

/// The default of Kafka's tools.
const SCRAM_ITERATIONS: i32 = ScramMechanism::ITERATIONS_MIN;
const MECHANISMS: [(&str, &str); 2] = [
    ("SCRAM-SHA-512", "SCRAM-SHA-512"),
    ("SCRAM-SHA-256", "SCRAM-SHA-256"),
];

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    if ctx.form.is_some() {
        let user = ctx.field("user").to_owned();
        check_is_new(&mut ctx.client, &user).await?;
        return set_password(&mut ctx, &user).await;
    }
    let mut all = users::credentials(&mut ctx.client, &[]).await?;
    all.sort_by(|a, b| a.0.cmp(&b.0));
    let user = ctx.entered("user", "");
    PageResponse::page(
        "Users",
        html! {
            p {
                (pluralize(all.len(), "user")) " with SCRAM credentials. Users from the broker's configuration, certificates and tokens are not listed."
            }
            @if all.is_empty() { (empty_state("Setting a password creates a user.", html! { a.button href="#set" { "Create the first user" } })) }
            @else { (users_table(&ctx.query, &all)) }
            h2 id="set" { "Create a user" }
            (password_form(&ctx, PAGE.path, user, field("User", "user", user, "alice"), &[]))
        },
    )
}

/// A replaced password cannot be restored, and the clients that have it can no longer log in.
async fn check_is_new(client: &mut Client, user: &str) -> Result<(), PageError> {
    if user.is_empty() || mechanisms_of(client, user).await?.is_empty() {
        return Ok(());
    }
    Err(PageError::new(
        409,
        format!("The user {user} already exists. To change the password, open the user's page."),
    ))
}

/// Fails for a principal in a field that takes only the name.
pub fn check_user_name(text: &str) -> Result<(), PageError> {
    match text
        .split_once(':')
        .filter(|(kind, _)| kind.eq_ignore_ascii_case("user"))
    {
        Some((_, name)) => Err(PageError::bad_request(format!(
            "{text} is a principal, as in ACLs. Enter only the name of the user: {name}."
        ))),
        None => Ok(()),
    }
}

/// The mechanisms for which a user has a password, with their iterations.
pub async fn mechanisms_of(
    client: &mut Client,
    user: &str,
) -> Result<Vec<(ScramMechanism, i32)>, Error> {
    let found = users::credentials(client, &[user.to_owned()]).await?.pop();
    let infos = found
        .map(|(_, infos)| infos)
        .transpose()?
        .into_iter()
        .flatten();
    Ok(infos
        .filter_map(|(id, iterations)| Some((ScramMechanism::from_id(id)?, iterations)))
        .collect())
}

fn users_table(query: &Pairs, all: &[Credentials]) -> Html {
    let row = |(user, infos): &&Credentials| {
        let mechanisms = infos
            .iter()
            .flatten()
            .filter_map(|(id, _)| ScramMechanism::from_id(*id));
        vec![
            html! { a href=(path(&["users", user])) { (user) } },
            html! { @for mechanism in mechanisms { span.badge { (mechanism.name()) } " " } @if infos.is_err() { "–" } },
        ]
    };
    table(query, &["User", "Mechanisms"].map(text_column), all, row)
}

/// `user_field` has the name `user`. `existing` holds the mechanisms that the user already has.
pub fn password_form(
    ctx: &PageContext,
    action: &str,
    user: &str,
    user_field: Html,
    existing: &[(ScramMechanism, i32)],
) -> Html {
    // The command omits the password, which would remain in the shell's history.
    let secret = "[password=PASSWORD]";
    let mechanism = ctx.entered(
        "mechanism",
        existing
            .first()
            .map_or(MECHANISMS[0].0, |(it, _)| it.name()),
    );
    let values = [("user", user), ("mechanism", mechanism), ("secret", secret)];
    let arguments =
        "--alter --entity-type users --entity-name {user} --add-config {mechanism}={secret}";
    let fields = html! {
        (user_field)
        label { "Password" input name="password" type="password" autocomplete="new-password" required; }
        (dropdown("Mechanism", "mechanism", &MECHANISMS, mechanism))
        (hidden_field("secret", secret))
    };
    html! {
        (form(ctx, action, Button::Normal("Set password"), fields, ctx.commands.line("kafka-configs", arguments, &values)))
        @if !existing.is_empty() { p.soft { "The form also sets the password for each other mechanism that the user has. The command sets it for only one." } }
    }
}

/// A mechanism that kept its credentials would still accept the old password.
pub async fn set_password(ctx: &mut PageContext, user: &str) -> Result<PageResponse, PageError> {
    // Leading and trailing spaces are part of a password.
    let password = ctx.exact_field("password").to_owned();
    if user.is_empty() || password.is_empty() {
        return Err(PageError::bad_request(
            "A user name and a password are required.",
        ));
    }
    let chosen = ScramMechanism::from_name(ctx.field("mechanism"))
        .ok_or_else(|| PageError::bad_request("The mechanism is unknown."))?;
    let mut mechanisms = mechanisms_of(&mut ctx.client, user).await?;
    if mechanisms.is_empty() {
        check_user_name(user)?;
    }
    if mechanisms.iter().all(|(it, _)| *it != chosen) {
        mechanisms.push((chosen, SCRAM_ITERATIONS));
    }
    let set = Vec::from_iter(
        mechanisms
            .iter()
            .map(|(it, iterations)| (*it, *iterations, password.clone())),
    );
    users::alter_credentials(&mut ctx.client, user, &set, &[]).await?;
    let names = Vec::from_iter(mechanisms.iter().map(|(it, _)| it.name())).join(" and ");
    let notice = format!("The password of {user} was set for {names}.");
    ctx.redirect_with_warning(&notice, scram_name_warning(user), &path(&["users", user]))
}
