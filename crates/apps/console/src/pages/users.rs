//! Lists SCRAM users, sets their passwords and deletes them.

use maud::{Markup, html};
use milena_auth::scram_name_warning;
use milena_base::ScramMechanism;
use milena_client::users::{self, Credentials};
use milena_web::Pairs;

use crate::parts::{
    Button, check_confirmed, choice, confirm, field, form, hidden, left, many, table,
};
use crate::page_error::PageError;
use crate::visit::{Page, PageResponse, PageContext};

pub const PAGE: Page = Page {
    path: "/users",
    name: Some("Users"),
    show: |visit| Box::pin(show(visit)),
};

/// The default of Kafka's tools.
const ITERATIONS: i32 = ScramMechanism::ITERATIONS_MIN;
const MECHANISMS: [(&str, &str); 2] = [
    ("SCRAM-SHA-512", "SCRAM-SHA-512"),
    ("SCRAM-SHA-256", "SCRAM-SHA-256"),
];

async fn show(mut visit: PageContext) -> Result<PageResponse, PageError> {
    if visit.form.is_some() {
        return match visit.field("delete") {
            "" => set_password(&mut visit).await,
            _ => delete(&mut visit).await,
        };
    }
    let mut all = users::credentials(&mut visit.client, &[]).await?;
    all.sort_by(|a, b| a.0.cmp(&b.0));
    let chosen = visit.field("user").to_owned();
    PageResponse::page(
        "Users",
        html! {
            p {
                (many(all.len(), "user")) " with SCRAM credentials. Users from the broker's configuration, certificates and tokens are not listed."
            }
            (rows(&all))
            h2 { "Set a password" }
            (password(&visit, &chosen))
            @if all.iter().any(|(user, _)| *user == chosen) { h2 { "Delete " (chosen) } (deletion(&visit, &chosen)) }
        },
    )
}

fn mechanisms(credentials: &Credentials) -> String {
    let Ok(infos) = &credentials.1 else {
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

fn rows(all: &[Credentials]) -> Markup {
    let row = |credentials: &Credentials| {
        let query = Pairs(vec![("user".into(), credentials.0.clone())]).encode();
        vec![
            html! { a href={ (PAGE.path) "?" (query) } { (credentials.0) } },
            html! { (mechanisms(credentials)) },
        ]
    };
    table(&[left("User"), left("Mechanisms")], all.iter().map(row))
}

fn password(visit: &PageContext, user: &str) -> Markup {
    // The command omits the password, which would remain in the shell's history.
    let secret = "[password=PASSWORD]";
    let values = [
        ("user", user),
        ("mechanism", MECHANISMS[0].0),
        ("secret", secret),
    ];
    let rest = "--alter --entity-type users --entity-name {user} --add-config {mechanism}={secret}";
    let fields = html! {
        (field("User", "user", user, "alice"))
        label { "Password" input name="password" type="password" autocomplete="new-password" required; }
        (choice("Mechanism", "mechanism", &MECHANISMS, MECHANISMS[0].0))
        (hidden("secret", secret))
    };
    form(
        visit,
        PAGE.path,
        Button::Normal("Set password"),
        fields,
        visit.tools.line("kafka-configs", rest, &values),
    )
}

fn deletion(visit: &PageContext, user: &str) -> Markup {
    let rest = "--alter --entity-type users --entity-name {user} --delete-config SCRAM-SHA-256,SCRAM-SHA-512";
    let fields = html! { (hidden("user", user)) (hidden("delete", "yes")) (confirm(user)) };
    let line = visit.tools.line("kafka-configs", rest, &[("user", user)]);
    form(
        visit,
        PAGE.path,
        Button::Destructive("Delete user"),
        fields,
        line,
    )
}

async fn set_password(visit: &mut PageContext) -> Result<PageResponse, PageError> {
    let user = visit.field("user").to_owned();
    // Leading and trailing spaces are part of a password.
    let form = visit.form.as_ref();
    let password = form
        .and_then(|form| form.get("password"))
        .unwrap_or_default()
        .to_owned();
    if user.is_empty() || password.is_empty() {
        return Err(PageError::wrong("A user name and a password are required."));
    }
    let mechanism = ScramMechanism::from_name(visit.field("mechanism"))
        .ok_or_else(|| PageError::wrong("The mechanism is unknown."))?;
    let set = [(mechanism, ITERATIONS, password)];
    users::alter_credentials(&mut visit.client, &user, &set, &[]).await?;
    let notice = format!("The {} password of {user} was set.", mechanism.name());
    visit.done_with_warning(&notice, scram_name_warning(&user), PAGE.path)
}

async fn delete(visit: &mut PageContext) -> Result<PageResponse, PageError> {
    let user = visit.field("user").to_owned();
    check_confirmed(visit, &user)?;
    let found = users::credentials(&mut visit.client, std::slice::from_ref(&user)).await?;
    let infos = found
        .into_iter()
        .filter_map(|(_, credentials)| credentials.ok())
        .flatten();
    let own: Vec<ScramMechanism> = infos
        .filter_map(|(id, _)| ScramMechanism::from_id(id))
        .collect();
    users::alter_credentials(&mut visit.client, &user, &[], &own).await?;
    visit.done(
        format!("The SCRAM credentials of {user} were deleted."),
        PAGE.path,
    )
}
