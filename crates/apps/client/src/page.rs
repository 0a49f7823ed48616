//! Reads a page that a node serves over HTTP, such as its metrics.

use std::time::Duration;

use milena_http_client::{Client, Error, Options, Request, Tls, Url};
use milena_tls::ClientTls;

use crate::Address;

const BYTES_MAX: u64 = 16 << 20;

/// The response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub status: u16,
    /// The server's `Date` header: `Mon, 21 Dec 2026 00:00:00 GMT`.
    pub date: Option<String>,
    pub text: String,
}

/// With `tls`, the page is requested over HTTPS. `password` is sent as a bearer token.
#[derive(Clone, Copy, Default)]
pub struct PageAccess<'a> {
    pub tls: Option<&'a ClientTls>,
    pub password: Option<&'a str>,
}

/// Requests `path` from the node at `address`.
pub async fn read_page(
    address: &Address,
    path: &str,
    access: PageAccess<'_>,
    timeout: Duration,
) -> Result<Page, Error> {
    let scheme = if access.tls.is_some() {
        "https"
    } else {
        "http"
    };
    let url = Url::parse(&format!("{scheme}://{address}{path}"));
    let url = url.map_err(|error| Error::InvalidRequest(format!("the URL {error}")))?;
    let mut request = Request::get(url)
        .header("Accept", "text/plain")
        .timeout(timeout)
        .response_bytes_max(BYTES_MAX);
    if let Some(password) = access.password {
        let password = milena_config::trim(password);
        request = request.secret_header("Authorization", &format!("Bearer {password}"));
    }
    let client = Client::new(Options {
        tls: access.tls.map(Tls::fixed).unwrap_or_default(),
        ..Options::default()
    });
    let response = client.send(request).await?;
    Ok(Page {
        status: response.status().as_u16(),
        date: response.header("Date").map(str::to_owned),
        text: String::from_utf8_lossy(&response.bytes().await?).into_owned(),
    })
}
