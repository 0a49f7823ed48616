//! Lists SCRAM users, sets their passwords and deletes them.

use maud::{Html, html};
use milena_auth::scram_name_warning;
use milena_base::ScramMechanism;
use milena_client::users::{self, Credentials};
use milena_web::Pairs;

use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    Button, check_confirmed, confirm_field, dropdown, empty_state, field, form, hidden_field,
    pluralize, table, text_column,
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
        return match ctx.field("delete") {
            "" => set_password(&mut ctx).await,
            _ => delete(&mut ctx).await,
        };
    }
    let mut all = users::credentials(&mut ctx.client, &[]).await?;
    all.sort_by(|a, b| a.0.cmp(&b.0));
    let selected_user = ctx.entered("user", ctx.exact_field("user")).to_owned();
    PageResponse::page(
        "Users",
        html! {
            p {
                (pluralize(all.len(), "user")) " with SCRAM credentials. Users from the broker's configuration, certificates and tokens are not listed."
            }
            @if all.is_empty() { (empty_state("Setting a password creates a user.", html! { a.button href="#set" { "Create the first user" } })) }
            @else { (users_table(&all)) }
            h2 id="set" { "Set a password" }
            (password_form(&ctx, &selected_user))
            @if let Some(credentials) = all.iter().find(|(user, _)| *user == selected_user) { h2 { "Delete " (selected_user) } (delete_form(&ctx, credentials)) }
        },
    )
}

fn mechanism_names((_, credentials): &Credentials) -> String {
    let Ok(infos) = credentials else {
        return "–".into();
    };
    let names = infos
        .iter()
        .filter_map(|(id, _)| ScramMechanism::from_id(*id));
    names
        .map(ScramMechanism::name)
        .collect::<Vec<_>>()
        .join(", ")
}

fn users_table(all: &[Credentials]) -> Html {
    let row = |credentials: &Credentials| {
        let query = Pairs(vec![("user".into(), credentials.0.clone())]).encode();
        vec![
            html! { a href={ (PAGE.path) "?" (query) } { (credentials.0) } },
            html! { (mechanism_names(credentials)) },
        ]
    };
    table(
        &[text_column("User"), text_column("Mechanisms")],
        all.iter().map(row),
    )
}

fn password_form(ctx: &PageContext, user: &str) -> Html {
    // The command omits the password, which would remain in the shell's history.
    let secret = "[password=PASSWORD]";
    let mechanism = ctx.entered("mechanism", MECHANISMS[0].0);
    let values = [("user", user), ("mechanism", mechanism), ("secret", secret)];
    let arguments =
        "--alter --entity-type users --entity-name {user} --add-config {mechanism}={secret}";
    let fields = html! {
        (field("User", "user", user, "alice"))
        label { "Password" input name="password" type="password" autocomplete="new-password" required; }
        (dropdown("Mechanism", "mechanism", &MECHANISMS, mechanism))
        (hidden_field("secret", secret))
    };
    form(
        ctx,
        PAGE.path,
        Button::Normal("Set password"),
        fields,
        ctx.commands.line("kafka-configs", arguments, &values),
    )
}

fn delete_form(ctx: &PageContext, credentials: &Credentials) -> Html {
    let user = &*credentials.0;
    // The command fails if it names a mechanism that the user does not have.
    let mechanisms = mechanism_names(credentials).replace(' ', "");
    let arguments =
        format!("--alter --entity-type users --entity-name {{user}} --delete-config {mechanisms}");
    let fields = html! { (hidden_field("user", user)) (hidden_field("delete", "yes")) (confirm_field(user)) };
    let line = ctx
        .commands
        .line("kafka-configs", &arguments, &[("user", user)]);
    form(
        ctx,
        PAGE.path,
        Button::Destructive("Delete user"),
        fields,
        line,
    )
}

async fn set_password(ctx: &mut PageContext) -> Result<PageResponse, PageError> {
    let user = ctx.field("user").to_owned();
    // Leading and trailing spaces are part of a password.
    let form = ctx.form.as_ref();
    let password = form
        .and_then(|form| form.get("password"))
        .unwrap_or_default()
        .to_owned();
    if user.is_empty() || password.is_empty() {
        return Err(PageError::bad_request(
            "A user name and a password are required.",
        ));
    }
    let mechanism = ScramMechanism::from_name(ctx.field("mechanism"))
        .ok_or_else(|| PageError::bad_request("The mechanism is unknown."))?;
    let set = [(mechanism, SCRAM_ITERATIONS, password)];
    users::alter_credentials(&mut ctx.client, &user, &set, &[]).await?;
    let notice = format!("The {} password of {user} was set.", mechanism.name());
    ctx.redirect_with_warning(&notice, scram_name_warning(&user), PAGE.path)
}

async fn delete(ctx: &mut PageContext) -> Result<PageResponse, PageError> {
    let user = ctx.exact_field("user").to_owned();
    check_confirmed(ctx, &user)?;
    let found = users::credentials(&mut ctx.client, std::slice::from_ref(&user)).await?;
    let infos = found
        .into_iter()
        .filter_map(|(_, credentials)| credentials.ok())
        .flatten();
    let mechanisms: Vec<ScramMechanism> = infos
        .filter_map(|(id, _)| ScramMechanism::from_id(id))
        .collect();
    users::alter_credentials(&mut ctx.client, &user, &[], &mechanisms).await?;
    ctx.redirect(
        format!("The SCRAM credentials of {user} were deleted."),
        PAGE.path,
    )
}
