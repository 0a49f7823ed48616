//! HTTP and HTTPS URLs, as they appear in configuration values.

use std::fmt;

use milena_base::address::trim_brackets;

/// Why a text is not a usable URL. The message continues a sentence that begins with the URL or its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("contains characters that are not valid in a URL")]
    Character,
    #[error("does not begin with http:// or https://")]
    Scheme,
    #[error("has no host")]
    Host,
    #[error("has a user name before the host, which is not supported")]
    UserInfo,
    #[error("has an invalid port")]
    Port,
}

/// An absolute `http` or `https` URL without user information.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    text: String,
    is_https: bool,
    host: String,
    port: u16,
    authority: String,
    path: String,
}

impl Url {
    /// Parses a URL. The path and query are kept as written, and must be percent-encoded already.
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(UrlError::Character);
        }
        let (scheme, rest) = text.split_once("://").ok_or(UrlError::Scheme)?;
        let is_https = scheme.eq_ignore_ascii_case("https");
        if !is_https && !scheme.eq_ignore_ascii_case("http") {
            return Err(UrlError::Scheme);
        }
        let rest = rest.split('#').next().unwrap_or_default();
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains('@') {
            return Err(UrlError::UserInfo);
        }
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => {
                (host, port.parse().map_err(|_| UrlError::Port)?)
            }
            _ => (authority, if is_https { 443 } else { 80 }),
        };
        let host = trim_brackets(host);
        if host.is_empty() {
            return Err(UrlError::Host);
        }
        let slash = if path.starts_with('/') { "" } else { "/" };
        Ok(Url {
            text: text.to_owned(),
            is_https,
            host: host.to_owned(),
            port,
            authority: authority.to_owned(),
            path: format!("{slash}{path}"),
        })
    }

    /// Resolves the `Location` of a redirect, which must be an absolute URL or an absolute path.
    pub fn join(&self, location: &str) -> Result<Url, UrlError> {
        if location.starts_with('/') && !location.starts_with("//") {
            Url::parse(&format!("{}://{}{location}", self.scheme(), self.authority))
        } else {
            Url::parse(location)
        }
    }

    /// The URL as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn is_https(&self) -> bool {
        self.is_https
    }

    pub fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }

    /// The host name or IP address. An IPv6 address has no brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port, or the default port of the scheme.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The host and port as they were written.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// The path, which begins with a slash, and the query.
    pub fn path_and_query(&self) -> &str {
        &self.path
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_into_its_parts() {
        for (text, parts) in [
            (
                "https://a.example/keys?v=1#x",
                (true, "a.example", 443, "/keys?v=1"),
            ),
            ("HTTP://[::1]:81", (false, "::1", 81, "/")),
            ("http://[::1]?a", (false, "::1", 80, "/?a")),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!(
                (url.is_https(), url.host(), url.port(), url.path_and_query()),
                parts
            );
        }
    }

    #[test]
    fn invalid_urls_are_rejected() {
        for (text, error) in [
            ("https://good@other/keys", UrlError::UserInfo),
            ("https://a/keys\r\nX: y", UrlError::Character),
            ("ftp://a/keys", UrlError::Scheme),
            ("a:80", UrlError::Scheme),
            ("https:///keys", UrlError::Host),
            ("https://a:70000/", UrlError::Port),
        ] {
            assert_eq!(Url::parse(text), Err(error), "{text}");
        }
    }
}
