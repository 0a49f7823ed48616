//! One question over HTTP and its answer, without the socket: a small part of HTTP/1.1, and a limit on what is taken.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use httparse::{EMPTY_HEADER, Response, Status};

use milena_tls::ClientTls;

use super::Read;
use super::url::Url;
use crate::Secret;

/// An answer may not be longer.
const ANSWER_BYTES_MAX: usize = 1 << 20;
const HEAD_BYTES_MAX: usize = 32 * 1024;
const HEADERS_MAX: usize = 100;
const PATIENCE: Duration = Duration::from_secs(10);
const REDIRECTS_MAX: u32 = 5;
const HEAD_END: &[u8] = b"\r\n\r\n";
const LAST_CHUNK: &[u8] = b"\r\n0\r\n\r\n";

/// By the login module's options. The certificate is checked, and for this host.
pub(crate) fn client_tls(options: &TlsOptions, read: Read<'_>) -> Result<ClientTls, String> {
    let key = |key: &str| {
        let option = options.iter().find(|(name, _)| name == key);
        let option = option.filter(|_| key != "ssl.endpoint.identification.algorithm");
        option.map(|(_, value)| value.reveal().to_owned())
    };
    Ok(ClientTls::new(&key, read)?)
}

/// What a server has answered.
#[derive(Debug, PartialEq)]
pub struct Answer {
    pub status: u16,
    pub body: Vec<u8>,
}

/// What follows when bytes have come.
#[derive(Debug, PartialEq)]
pub enum Progress {
    More,
    /// The question goes to another address now, over a new connection.
    Moved,
    Done(Answer),
}

/// The options `ssl.*` of the login module, for `https`.
pub type TlsOptions = Arc<[(String, Secret)]>;

/// What is sent to a server.
struct Posted {
    content_type: &'static str,
    body: Body,
}

enum Body {
    Secret(Secret),
    Open(Bytes),
}

impl Body {
    fn bytes(&self) -> &[u8] {
        match self {
            Body::Secret(secret) => secret.reveal().as_bytes(),
            Body::Open(bytes) => bytes,
        }
    }
}

/// See the module's words. It knows where to connect, what to write, and when the answer is whole.
pub struct Exchange {
    url: Url,
    tls: TlsOptions,
    /// The lines of the request's head beside those that all have.
    headers: Option<Secret>,
    /// `None`: a document is asked for.
    posted: Option<Posted>,
    /// Where an answer may send the question.
    allowed: Arc<[String]>,
    redirects: u32,
    patience: Duration,
    answer_bytes_max: usize,
    received: Vec<u8>,
    head_length: Option<usize>,
}

impl Exchange {
    /// Asks for a document. The server may name another address, if that is allowed, too.
    pub(crate) fn get(url: &Url, tls: &TlsOptions, allowed: &Arc<[String]>) -> Exchange {
        Exchange {
            url: url.clone(),
            tls: tls.clone(),
            headers: None,
            posted: None,
            allowed: allowed.clone(),
            redirects: 0,
            patience: PATIENCE,
            answer_bytes_max: ANSWER_BYTES_MAX,
            received: Vec::new(),
            head_length: None,
        }
    }

    /// Asks for a page of some length, with headers that are secrets: they go nowhere else.
    pub fn page(url: &Url, tls: &TlsOptions, headers: Secret, bytes_max: usize) -> Exchange {
        Exchange {
            headers: Some(headers),
            answer_bytes_max: bytes_max,
            ..Exchange::get(url, tls, &Arc::from([]))
        }
    }

    /// Sends a form. It has secrets, so it goes nowhere else.
    pub(crate) fn post(url: &Url, tls: &TlsOptions, headers: Secret, body: Secret) -> Exchange {
        let content_type = "application/x-www-form-urlencoded";
        Exchange::send(url, tls, headers, content_type, Body::Secret(body))
    }

    /// Sends bytes, with headers that are secrets: they, too, go nowhere else.
    pub fn push(
        url: &Url,
        tls: &TlsOptions,
        headers: Secret,
        content_type: &'static str,
        body: Bytes,
    ) -> Exchange {
        Exchange::send(url, tls, headers, content_type, Body::Open(body))
    }

    fn send(
        url: &Url,
        tls: &TlsOptions,
        headers: Secret,
        content_type: &'static str,
        body: Body,
    ) -> Exchange {
        Exchange {
            posted: Some(Posted { content_type, body }),
            ..Exchange::page(url, tls, headers, ANSWER_BYTES_MAX)
        }
    }

    #[must_use]
    pub fn within(mut self, patience: Option<Duration>) -> Exchange {
        self.patience = patience.unwrap_or(self.patience);
        self
    }

    /// From the first look-up of a name to the last byte, through all addresses.
    pub fn patience(&self) -> Duration {
        self.patience
    }

    pub fn host(&self) -> &str {
        &self.url.host
    }

    pub fn port(&self) -> u16 {
        self.url.port
    }

    /// What the connection is encrypted by; `None` without TLS.
    pub fn tls(&self, read: Read<'_>) -> Result<Option<ClientTls>, String> {
        match self.url.is_secure {
            true => client_tls(&self.tls, read).map(Some),
            false => Ok(None),
        }
    }

    /// What is written first, and is all that is written.
    pub fn request(&self) -> Vec<u8> {
        let Url {
            authority, path, ..
        } = &self.url;
        let common = format!(
            "Host: {authority}\r\nAccept: application/json\r\nCache-Control: no-cache\r\nConnection: close\r\n"
        );
        let headers = self.headers.as_ref().map_or("", Secret::reveal);
        let Some(posted) = &self.posted else {
            return format!("GET {path} HTTP/1.1\r\n{common}{headers}\r\n").into_bytes();
        };
        let (kind, body) = (posted.content_type, posted.body.bytes());
        let length = body.len();
        let head = format!(
            "POST {path} HTTP/1.1\r\n{common}{headers}Content-Type: {kind}\r\nContent-Length: {length}\r\n\r\n"
        );
        [head.as_bytes(), body].concat()
    }

    /// Takes what was read; nothing, where the server has closed the connection.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<Progress, String> {
        let searched = self.received.len().saturating_sub(HEAD_END.len());
        let bytes_max = self.answer_bytes_max;
        if self.received.len() + bytes.len() > bytes_max {
            return Err(format!("its answer is longer than {bytes_max} bytes"));
        }
        self.received.extend_from_slice(bytes);
        if self.head_length.is_none() {
            let new = &self.received[searched..];
            let end = new.windows(HEAD_END.len()).position(|w| w == HEAD_END);
            self.head_length = end.map(|at| searched + at + HEAD_END.len());
        }
        let has_ended = bytes.is_empty();
        let Some(head_length) = self.head_length else {
            return match has_ended || self.received.len() > HEAD_BYTES_MAX {
                true => Err("what came is no answer of HTTP".into()),
                false => Ok(Progress::More),
            };
        };
        let (head, body) = self.received.split_at(head_length);
        let head = Head::parse(head)?;
        if let Some(location) = head.location {
            let next = self.next_address(&location)?;
            self.url = next;
            self.redirects += 1;
            self.received.clear();
            self.head_length = None;
            return Ok(Progress::Moved);
        }
        let body = match head.length {
            Length::Known(length) if body.len() >= length => &body[..length],
            Length::Chunked if ends_chunks(body) || has_ended => {
                let body = join_chunks(body).ok_or("its answer ends too early")?;
                let status = head.status;
                return Ok(Progress::Done(Answer { status, body }));
            }
            Length::UntilClosed if has_ended => body,
            _ if has_ended => return Err("its answer ends too early".into()),
            _ => return Ok(Progress::More),
        };
        Ok(Progress::Done(Answer {
            status: head.status,
            body: body.to_vec(),
        }))
    }

    fn next_address(&self, location: &str) -> Result<Url, String> {
        let shown = location.escape_debug();
        let next = self.url.join(location);
        let next = next.map_err(|why| format!("it sends to {shown}, which {why}"))?;
        if self.headers.is_some() || !self.allowed.contains(&next.text) {
            return Err(format!("it sends to {shown}, which is not allowed"));
        }
        if self.url.is_secure && !next.is_secure {
            return Err(format!("it sends from https to {shown}"));
        }
        match self.redirects < REDIRECTS_MAX {
            true => Ok(next),
            false => Err("it sends from address to address".into()),
        }
    }
}

enum Length {
    Known(usize),
    Chunked,
    UntilClosed,
}

struct Head {
    status: u16,
    length: Length,
    /// Where the document is instead.
    location: Option<String>,
}

impl Head {
    fn parse(head: &[u8]) -> Result<Head, String> {
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut response = Response::new(&mut headers);
        let unreadable = || "the head of its answer can't be read".to_owned();
        match response.parse(head) {
            Ok(Status::Complete(_)) => {}
            _ => return Err(unreadable()),
        }
        let status = response.code.ok_or_else(unreadable)?;
        let value = |name: &str| {
            let header = response.headers.iter();
            let mut header = header.filter(|header| header.name.eq_ignore_ascii_case(name));
            header
                .next()
                .and_then(|header| str::from_utf8(header.value).ok())
        };
        let is_chunked = value("transfer-encoding")
            .is_some_and(|coding| coding.trim().eq_ignore_ascii_case("chunked"));
        let length = match value("content-length") {
            _ if is_chunked => Length::Chunked,
            Some(length) => Length::Known(length.trim().parse().map_err(|_| unreadable())?),
            None => Length::UntilClosed,
        };
        let is_elsewhere = matches!(status, 301 | 302 | 303 | 307 | 308);
        Ok(Head {
            status,
            length,
            location: value("location")
                .filter(|_| is_elsewhere)
                .map(|location| location.trim().to_owned()),
        })
    }
}

fn ends_chunks(body: &[u8]) -> bool {
    body.ends_with(LAST_CHUNK) || body == &LAST_CHUNK[2..]
}

/// The body without the lengths between its parts. `None` where the last part is missing.
fn join_chunks(mut body: &[u8]) -> Option<Vec<u8>> {
    let mut joined = Vec::new();
    loop {
        let Ok(Status::Complete((start, length))) = httparse::parse_chunk_size(body) else {
            return None;
        };
        if length == 0 {
            return Some(joined);
        }
        let end = start.checked_add(usize::try_from(length).ok()?)?;
        joined.extend_from_slice(body.get(start..end)?);
        body = body.get(end..)?.strip_prefix(b"\r\n")?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(allowed: &[&str]) -> Exchange {
        let allowed = allowed.iter().map(|text| (*text).to_owned()).collect();
        let url = Url::parse("https://a/keys").unwrap();
        Exchange::get(&url, &Arc::from([]), &allowed)
    }

    /// What comes of an answer that is read in pieces of each length.
    fn told(allowed: &[&str], answer: &str) -> String {
        let pieces = [1, 7, answer.len()].map(|length| {
            let mut exchange = ask(allowed);
            for piece in answer.as_bytes().chunks(length).chain([&[][..]]) {
                match exchange.receive(piece) {
                    Ok(Progress::More) => {}
                    Ok(Progress::Done(answer)) => {
                        return format!(
                            "{} {}",
                            answer.status,
                            String::from_utf8_lossy(&answer.body)
                        );
                    }
                    Ok(Progress::Moved) => return format!("to {}", exchange.url.text),
                    Err(why) => return why,
                }
            }
            "no end".into()
        });
        assert!(pieces.iter().all(|piece| *piece == pieces[0]), "{pieces:?}");
        pieces[0].clone()
    }

    #[test]
    fn an_answer_is_whole_by_its_length_its_chunks_or_its_end() {
        let ok = "HTTP/1.1 200 OK\r\n";
        assert_eq!(
            told(&[], &format!("{ok}Content-Length: 2\r\n\r\n{{}}")),
            "200 {}"
        );
        let chunked = format!("{ok}Transfer-Encoding: chunked\r\n\r\n");
        assert_eq!(
            told(
                &[],
                &format!("{chunked}1\r\n{{\r\n1;x=y\r\n}}\r\n0\r\n\r\n")
            ),
            "200 {}"
        );
        assert_eq!(told(&[], &format!("{ok}\r\n{{}}")), "200 {}");
        let early = "its answer ends too early";
        assert_eq!(
            told(&[], &format!("{ok}Content-Length: 3\r\n\r\n{{}}")),
            early
        );
        assert_eq!(told(&[], &format!("{chunked}5\r\n{{}}")), early);
        assert_eq!(told(&[], "SSH-2.0-x\r\n"), "what came is no answer of HTTP");
    }

    #[test]
    fn another_address_has_to_be_allowed_too() {
        let sent_to =
            |location: &str| format!("HTTP/1.1 302 Found\r\nLocation: {location}\r\n\r\n");
        let allowed = ["https://b/keys", "https://a/new", "http://a/keys"];
        assert_eq!(
            told(&allowed, &sent_to("https://b/keys")),
            "to https://b/keys"
        );
        assert_eq!(told(&allowed, &sent_to("/new")), "to https://a/new");
        let refused = told(&allowed, &sent_to("http://127.0.0.1/secrets"));
        assert_eq!(
            refused,
            "it sends to http://127.0.0.1/secrets, which is not allowed"
        );
        assert_eq!(
            told(&allowed, &sent_to("http://a/keys")),
            "it sends from https to http://a/keys"
        );
    }

    #[test]
    fn an_answer_without_end_is_given_up() {
        let mut exchange = ask(&[]);
        exchange.receive(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
        let piece = vec![b' '; 64 * 1024];
        let taken = (0..100).take_while(|_| exchange.receive(&piece).is_ok());
        assert_eq!(taken.count(), 15);
    }
}
