//! Runs the refreshers of `auth`, for nodes and for tools. `auth` decides when keys, tokens and tickets are due and what
//! a response means. The work runs in the background, so a login never waits for it.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_auth::SaslConfigError;
use milena_auth::oauth::{HttpRequest, HttpResponse, OAuthError, Refresher};
use milena_base::Now;
use tokio::task::JoinHandle;

use crate::{Client, Error, Method, Options, Request, Tls};

/// How often [`poll`] should be called.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Kubernetes serves its keys only as `application/jwk-set+json`.
const ACCEPT_KEYS: &str = "application/json, application/jwk-set+json, */*;q=0.1";
const TRUST_HINT: &str = "set ssl.truststore.location in the options of OAuthBearerLoginModule, or \
                          -Djavax.net.ssl.trustStore in KAFKA_OPTS";

/// Checks the local files that a refresher needs.
pub fn check(refresher: &dyn Refresher) -> Result<(), SaslConfigError> {
    refresher.check(&read)
}

/// Starts the work that is due, and returns without waiting for it. If one of the returned tasks panics, the refresher
/// starts no more work.
pub fn poll(
    refresher: &Arc<dyn Refresher>,
    now: impl Fn() -> Now + Send + 'static,
) -> Vec<JoinHandle<()>> {
    let mut tasks = Vec::new();
    if let Some(work) = refresher.clone().work(now()) {
        match crate::threads::spawn_or_return(work) {
            Ok(task) => tasks.push(task),
            // The refresher starts no other work until this one has run.
            Err(work) => tasks.extend(work.map(|work| tokio::spawn(async { work() }))),
        }
    }
    if let Some(request) = refresher.begin(now(), &read) {
        let refresher = refresher.clone();
        tasks.push(tokio::spawn(async move {
            let response = send(request).await.map_err(|error| match error {
                Error::UntrustedCertificate => {
                    OAuthError::Transport(format!("{error}: {TRUST_HINT}"))
                }
                other => OAuthError::Transport(other.to_string()),
            });
            refresher.end(response, now());
        }));
    }
    tasks
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    std::fs::read(path)
}

/// These requests are minutes or hours apart, so each has a client of its own.
async fn send(spec: HttpRequest) -> Result<HttpResponse, Error> {
    let transport = spec.transport;
    let client = Client::new(Options {
        https_proxy: transport.proxy().cloned(),
        tls: Tls::from_keys(move |key| transport.tls_value(key)),
        connect_timeout: spec.timeout,
        idle_connections_max: 0,
        ..Options::default()
    });
    let mut request = match spec.form {
        None => Request::get(spec.url).header("Accept", ACCEPT_KEYS),
        Some(form) => Request::new(Method::POST, spec.url)
            .header("Accept", "application/json")
            .header("Content-Type", "application/x-www-form-urlencoded")
            .body(form.reveal().to_owned()),
    };
    if let Some(authorization) = spec.authorization {
        request = request.secret_header("Authorization", authorization.reveal());
    }
    let request = request
        .header("Cache-Control", "no-cache")
        .allow_redirects_to(spec.allowed_redirects)
        .timeout(spec.timeout);
    let response = client.send(request).await?;
    Ok(HttpResponse {
        status: response.status().as_u16(),
        body: response.bytes().await?,
    })
}
