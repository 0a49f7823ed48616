//! The login: a cluster user with a password or, if there are no users, a token.

use std::net::IpAddr;

use maud::{Html, html};
use milena_client::Error;
use milena_registry::service::{Credentials, Login};
use milena_web::{Pairs, Request, Response};

use crate::page_error::PageError;
use crate::parts::error_banner;
use crate::session::Session;
use crate::site::{self, Site};

/// Redirects to the login page, which later returns to the requested page.
pub fn redirect(request: &Request) -> Response {
    match request.path() {
        "/" => Response::see_other("/login"),
        _ if request.method() != "GET" => Response::see_other("/login"),
        path => {
            let target = Pairs(vec![("to".into(), path.to_owned())]);
            Response::see_other(&format!("/login?{}", target.encode()))
        }
    }
}

pub async fn handle(site: &Site, mut request: Request, browser_ip: IpAddr) -> Response {
    let query = request.query();
    let target = local_path(query.get("to").unwrap_or("/")).to_owned();
    let form_bytes_max = site::LOGIN_FORM_BYTES_MAX + site.connector.token_bytes_max();
    let credentials = match request.method() {
        "POST" => match request.form(form_bytes_max).await {
            Ok(form) => form,
            Err(rejection) => return rejection,
        },
        // The URL in the startup line includes the token.
        _ if site.sessions.requires_token() && query.get("token").is_some() => query,
        _ => return login_page(site, "", None),
    };
    match log_in(site, &credentials, browser_ip).await {
        Ok(session) => site.start_session(&request, session, &target),
        Err(error) => login_page(
            site,
            credentials.get("user").unwrap_or_default(),
            Some(&error),
        ),
    }
}

/// Prevents a redirect to another site.
fn local_path(target: &str) -> &str {
    let is_local = target.starts_with('/')
        && !target.starts_with("//")
        && !target.contains(['\\', '\n', '\r', '\t']);
    if is_local { target } else { "/" }
}

async fn log_in(
    site: &Site,
    credentials: &Pairs,
    browser_ip: IpAddr,
) -> Result<std::sync::Arc<Session>, PageError> {
    let field = |name| credentials.get(name).unwrap_or_default();
    let (login, credentials) = match site.connector.requires_login() {
        true => {
            let credentials = Credentials::Password {
                user: field("user").trim().into(),
                password: field("password").into(),
            };
            let login = site.connector.log_in(&credentials, browser_ip).await;
            let login = login.map_err(|error| match error {
                Error::Login { .. } => PageError::new(403, "Invalid user name or password."),
                other => other.into(),
            })?;
            (login, Some(credentials))
        }
        false if site.sessions.accepts_token(field("token").trim()) => {
            (Login::anonymous(site.connector.anonymous_config()?), None)
        }
        false => {
            return Err(PageError::new(403, "Invalid token."));
        }
    };
    Session::new(login, credentials.as_ref(), true, site.memory.clone())
        .map_err(|error| PageError::new(500, format!("cannot generate random bytes: {error}")))
}

fn login_page(site: &Site, user: &str, error: Option<&PageError>) -> Response {
    let body = html! {
        @if let Some(error) = error { (error_banner(error)) }
        form.login method="post" {
            @if site.connector.requires_login() { (user_fields(user)) } @else { (token_field()) }
            button { "Log in" }
        }
    };
    site::html(
        error.map_or(200, |error| error.status),
        site.layout(None).wrap("Log in", &body),
    )
}

fn user_fields(user: &str) -> Html {
    html! {
        p { "Log in as a Kafka user. That user's ACLs apply. With OAuth, the password can be a token." }
        label { "User" input name="user" value=(user) autocomplete="username" autocapitalize="none" required autofocus[user.is_empty()]; }
        label { "Password" input name="password" type="password" autocomplete="current-password" required autofocus[!user.is_empty()]; }
    }
}

fn token_field() -> Html {
    html! {
        p { "Enter the value of console.token or, if that is not set, the token that the server printed at startup. It is also in the file console-token in its metadata directory." }
        label { "Token" input name="token" type="password" autocomplete="off" required autofocus; }
    }
}

#[cfg(test)]
mod tests {
    use super::local_path;

    #[test]
    fn a_login_never_redirects_to_another_site() {
        assert_eq!(local_path("/topics/a?b=c"), "/topics/a?b=c");
        for external_url in [
            "//evil.example",
            "https://evil.example",
            "/\\evil.example",
            "",
            "/\t/evil.example",
        ] {
            assert_eq!(local_path(external_url), "/");
        }
    }
}
