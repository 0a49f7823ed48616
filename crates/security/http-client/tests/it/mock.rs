//! Mock servers that return scripted responses and record the requests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use milena_http_client::Url;
use milena_tls::ServerTls;
use rustls::{ServerConnection, StreamOwned};

pub const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
/// A name that never resolves, so only the mock proxy can reach it.
pub const REMOTE: &str = "issuer.invalid";

/// A received request. The head is in lower case.
pub struct Received {
    pub head: String,
    pub body: Vec<u8>,
}

/// Reads one request and writes `response`.
pub fn respond(stream: &mut (impl Read + Write), response: &str) -> Received {
    let mut reader = BufReader::new(&mut *stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert!(reader.read_line(&mut head).unwrap() > 0, "{head}");
    }
    let head = head.to_lowercase();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    // The client may have given up already.
    let _ = stream
        .write_all(response.as_bytes())
        .and_then(|()| stream.flush());
    Received { head, body }
}

/// Runs `script` with a listener on a free port.
pub fn serve<T: Send + 'static>(
    script: impl FnOnce(TcpListener) -> T + Send + 'static,
) -> (u16, JoinHandle<T>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    (port, thread::spawn(move || script(listener)))
}

pub fn accept(listener: &TcpListener) -> TcpStream {
    listener.accept().unwrap().0
}

/// Accepts one connection for each list of responses, and closes it after the last one.
pub fn scripted(connections: &[&[&str]]) -> (Url, JoinHandle<Vec<Received>>) {
    let to_strings =
        |responses: &&[&str]| responses.iter().map(|text| (*text).to_owned()).collect();
    let connections: Vec<Vec<String>> = connections.iter().map(to_strings).collect();
    let (port, server) = serve(move |listener| {
        let mut received = Vec::new();
        for responses in connections {
            let mut stream = accept(&listener);
            received.extend(
                responses
                    .iter()
                    .map(|response| respond(&mut stream, response)),
            );
        }
        received
    });
    (url(&format!("http://127.0.0.1:{port}/a?b[]=c")), server)
}

pub fn url(text: &str) -> Url {
    Url::parse(text).unwrap()
}

/// A self-signed certificate for [`REMOTE`] and the loopback address.
#[derive(Clone)]
pub struct Identity {
    pub certificate: String,
    tls: Arc<ServerTls>,
}

impl Identity {
    pub fn new() -> Identity {
        let self_signed =
            rcgen::generate_simple_self_signed([REMOTE.to_owned(), "127.0.0.1".to_owned()])
                .unwrap();
        let certificate = self_signed.cert.pem();
        let keys = |key: &str| match key {
            "ssl.keystore.key" => Some(self_signed.signing_key.serialize_pem()),
            "ssl.keystore.certificate.chain" => Some(certificate.clone()),
            _ => None,
        };
        let tls = Arc::new(ServerTls::new(&keys, &|path| std::fs::read(path)).unwrap());
        Identity { certificate, tls }
    }

    pub fn secure(&self, stream: TcpStream) -> StreamOwned<ServerConnection, TcpStream> {
        StreamOwned::new(
            ServerConnection::new(self.tls.config_for(None)).unwrap(),
            stream,
        )
    }
}
