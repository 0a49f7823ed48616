//! A server for the part of the S3 protocol that Milena uses, which GCS shares. Its only bucket is `bucket`.

use std::collections::{BTreeMap, VecDeque};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

/// Makes listings take several pages.
const PAGE_KEYS: usize = 2;

pub enum Fault {
    Status(u16, String),
    /// The request takes effect, but the response is cut off.
    CutOff,
    /// There is no response until the client closes the connection.
    Hang,
}

#[derive(Default)]
pub struct State {
    pub objects: BTreeMap<String, Vec<u8>>,
    pub uploads: BTreeMap<String, (String, BTreeMap<u32, Vec<u8>>)>,
    /// One for each of the next requests.
    pub faults: VecDeque<Fault>,
    /// The bodies with which the next completions of uploads fail, although their status is 200.
    pub failed_completions: VecDeque<String>,
    /// The request line and headers of each request, in lower case.
    pub requests: Vec<String>,
    is_stopped: bool,
}

pub struct Mock {
    pub port: u16,
    state: Arc<Mutex<State>>,
}

struct Request {
    method: String,
    path: String,
    query: BTreeMap<String, String>,
    range: Option<(usize, usize)>,
    body: Vec<u8>,
}

/// The status, further header lines, and the body.
type Response = (u16, String, Vec<u8>);

impl Mock {
    pub fn start() -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        std::thread::spawn(move || {
            let streams = listener.incoming().flatten();
            for stream in streams.take_while(|_| !shared.lock().unwrap().is_stopped) {
                let state = shared.clone();
                std::thread::spawn(move || serve(stream, &state));
            }
        });
        Mock { port, state }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        if let Ok(mut state) = self.state.lock() {
            state.is_stopped = true;
        }
        drop(TcpStream::connect(("127.0.0.1", self.port)));
    }
}

fn decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |decoded_text, part| {
        format!(
            "{decoded_text}{}{}",
            char::from(u8::from_str_radix(&part[..2], 16).unwrap()),
            &part[2..]
        )
    })
}

fn serve(mut stream: TcpStream, state: &Mutex<State>) -> Option<()> {
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let lines: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let head = lines.join("\n").to_lowercase();
    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let mut words = lines.first()?.split(' ');
    let (method, target) = (words.next()?, words.next()?);
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let pairs = query
        .split('&')
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let range = header("range: bytes=").and_then(|range| range.split_once('-'));
    let request = Request {
        method: method.into(),
        path: decoded(path),
        query: pairs
            .map(|(name, value)| (name.into(), decoded(&value.replace('+', " "))))
            .collect(),
        range: range.map(|(first, last)| (first.parse().unwrap(), last.parse().unwrap())),
        body,
    };
    let mut state = state.lock().unwrap();
    state.requests.push(head.clone());
    let fault = state.faults.pop_front();
    let (status, headers, body) = match &fault {
        Some(Fault::Status(status, body)) => (*status, String::new(), body.clone().into()),
        _ => state.respond(request),
    };
    drop(state);
    let head = format!(
        "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\nETag: \"e\"\r\n\
         Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n{headers}\r\n",
        body.len()
    );
    let response = [head.as_bytes(), &body].concat();
    match fault {
        Some(Fault::Hang) => reader.read_exact(&mut [0]).ok(),
        Some(Fault::CutOff) => stream.write_all(&response[..response.len() - 3]).ok(),
        _ => stream.write_all(&response).ok(),
    }
}

fn ok(body: impl Into<Vec<u8>>) -> Response {
    (200, String::new(), body.into())
}

fn error(status: u16, code: &str) -> Response {
    (
        status,
        String::new(),
        format!("<Error><Code>{code}</Code></Error>").into(),
    )
}

impl State {
    fn respond(&mut self, request: Request) -> Response {
        let Some(key) = request.path.strip_prefix("/bucket") else {
            return error(404, "NoSuchBucket");
        };
        let key = key.trim_start_matches('/').to_owned();
        let query = |name: &str| request.query.get(name).cloned();
        if let Some(id) = query("uploadId") {
            return self.continue_upload(&id, request);
        }
        let prefix = query("prefix").unwrap_or_default();
        match (request.method.as_str(), query("uploads").is_some()) {
            ("POST", true) => {
                let id = self.requests.len().to_string();
                self.uploads.insert(id.clone(), (key, BTreeMap::new()));
                ok(format!(
                    "<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"
                ))
            }
            ("GET", true) => {
                let uploads = self
                    .uploads
                    .iter()
                    .filter(|(_, (key, _))| key.starts_with(&prefix));
                let uploads = uploads.map(|(id, (key, _))| {
                    format!("<Upload><Key>{key}</Key><UploadId>{id}</UploadId></Upload>")
                });
                ok(uploads.collect::<String>())
            }
            ("GET", _) if key.is_empty() => {
                self.list(&prefix, &query("continuation-token").unwrap_or_default())
            }
            ("GET", _) => self.get(&key, request.range),
            ("PUT", _) => {
                self.objects.insert(key, request.body);
                ok("")
            }
            ("DELETE", _) => self
                .objects
                .remove(&key)
                .map_or(error(404, "NoSuchKey"), |_| ok("")),
            _ => error(501, "NotImplemented"),
        }
    }

    fn continue_upload(&mut self, id: &str, request: Request) -> Response {
        if request.method == "POST"
            && let Some(body) = self.failed_completions.pop_front()
        {
            return ok(body);
        }
        let Some((key, mut parts)) = self.uploads.remove(id) else {
            return error(404, "NoSuchUpload");
        };
        if request.method == "PUT" {
            parts.insert(request.query["partNumber"].parse().unwrap(), request.body);
            self.uploads.insert(id.into(), (key, parts));
        } else if request.method == "POST" {
            self.objects
                .insert(key, parts.into_values().collect::<Vec<_>>().concat());
            return ok(
                "<CompleteMultipartUploadResult><ETag>e</ETag></CompleteMultipartUploadResult>",
            );
        }
        ok("")
    }

    fn get(&self, key: &str, range: Option<(usize, usize)>) -> Response {
        match (self.objects.get(key), range) {
            (None, _) => error(404, "NoSuchKey"),
            (Some(bytes), None) => ok(bytes.clone()),
            (Some(bytes), Some((first, _))) if first >= bytes.len() => error(416, "InvalidRange"),
            (Some(bytes), Some((first, last))) => {
                let last = last.min(bytes.len() - 1);
                let header = format!("Content-Range: bytes {first}-{last}/{}\r\n", bytes.len());
                (206, header, bytes[first..=last].to_vec())
            }
        }
    }

    fn list(&self, prefix: &str, after: &str) -> Response {
        let objects = self
            .objects
            .iter()
            .filter(|(key, _)| key.starts_with(prefix) && key.as_str() > after);
        let mut xml = String::new();
        for (at, (key, bytes)) in objects.take(PAGE_KEYS).enumerate() {
            xml += &format!(
                "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                bytes.len()
            );
            if at + 1 == PAGE_KEYS {
                xml += &format!("<NextContinuationToken>{key}</NextContinuationToken>");
            }
        }
        ok(format!("<ListBucketResult>{xml}</ListBucketResult>"))
    }
}
