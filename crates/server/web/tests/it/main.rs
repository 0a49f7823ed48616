//! Tests the listener over real sockets.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use milena_tls::{ClientTls, ServerTls};
use milena_web::{Address, Body, Options, Request, Response, ResponseFuture, Server};
use rustls::{ClientConnection, StreamOwned};

fn start(
    options: Options,
    handler: impl Fn(Request) -> ResponseFuture + Send + Sync + 'static,
) -> Server {
    let address: Address = "127.0.0.1:0".parse().unwrap();
    Server::start(address.bind().unwrap(), options, Arc::new(handler)).unwrap()
}

fn send(server: &Server, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(server.address()).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    stream
}

/// Sends a request and returns the response, up to the first I/O error.
fn round_trip(server: &Server, text: &str) -> String {
    let mut response = Vec::new();
    let _ = send(server, text).read_to_end(&mut response);
    String::from_utf8(response).unwrap()
}

fn get(host: &str) -> String {
    format!("GET /a?b=%3C+c HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")
}

fn echo(mut request: Request) -> ResponseFuture {
    Box::pin(async move {
        match request.body(10).await {
            Ok(body) => {
                let text = format!("{} {:?} {body:?}", request.path(), request.query().get("b"));
                Response::text(200, text)
            }
            Err(rejection) => rejection,
        }
    })
}

#[test]
fn only_known_hosts_are_served() {
    let options = Options {
        hosts: vec!["kafka.example".into()],
        ..Options::named("test")
    };
    let server = start(options, echo);
    for host in ["localhost:1", "kafka.example", "127.0.0.1:9080"] {
        let response = round_trip(&server, &get(host));
        assert!(
            response.starts_with("HTTP/1.1 200 ") && response.ends_with("/a Some(\"< c\") b\"\"\n"),
            "{response}"
        );
        assert!(
            response.contains("x-content-type-options: nosniff"),
            "{response}"
        );
    }
    assert!(round_trip(&server, &get("evil.example:9080")).starts_with("HTTP/1.1 421 "));
    let absolute =
        "GET http://evil.example/ HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    assert!(round_trip(&server, absolute).starts_with("HTTP/1.1 421 "));
}

#[test]
fn oversized_requests_are_rejected() {
    let server = start(Options::named("test"), echo);
    let post = |body: &str| {
        let length = body.len();
        format!(
            "POST / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
        )
    };
    assert!(round_trip(&server, &post("0123456789")).ends_with("b\"0123456789\"\n"));
    for longer in ["0123456789a", &"a".repeat(3_000_000)] {
        assert!(round_trip(&server, &post(longer)).starts_with("HTTP/1.1 413 "));
    }
    let long = get(&"a".repeat(40_000));
    // The response may be lost, because the server closes the socket while the client is still sending.
    assert!(!round_trip(&server, &long).starts_with("HTTP/1.1 200 "));
    assert!(round_trip(&server, "what?\r\n\r\n").starts_with("HTTP/1.1 400 "));
}

fn with_connection_limit(connections_max: usize) -> Server {
    let options = Options {
        connections_max,
        ..Options::named("test")
    };
    start(options, echo)
}

/// Begins a request with a body of one byte, and returns once the server waits for that byte.
fn begin_post(server: &Server) -> TcpStream {
    let head = "POST / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 1\r\n\
                Expect: 100-continue\r\n\r\n";
    let mut stream = send(server, head);
    let mut response = *b"HTTP/1.1 100 Continue\r\n\r\n";
    stream.read_exact(&mut response).unwrap();
    stream
}

#[test]
fn stalled_connections_do_not_lock_out_new_ones() {
    let stalls: [fn(&Server) -> TcpStream; 4] = [
        |server| send(server, ""),
        |server| send(server, "GET / HTTP/1.1\r\nHo"),
        |server| send(server, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"),
        begin_post,
    ];
    for stall in stalls {
        let server = with_connection_limit(3);
        let _stalled: Vec<TcpStream> = (0..10).map(|_| stall(&server)).collect();
        assert!(round_trip(&server, &get("localhost")).starts_with("HTTP/1.1 200 "));
    }
}

/// Returns whether the server responds to a request with a header of this size. The connection stays open.
fn is_served(stream: &mut TcpStream, header_bytes: usize) -> bool {
    let token = "a".repeat(header_bytes);
    let head = format!("HEAD / HTTP/1.1\r\nHost: localhost\r\nAuthorization: {token}\r\n\r\n");
    if stream.write_all(head.as_bytes()).is_err() {
        return false;
    }
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let response = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    response
        .first()
        .is_some_and(|line| line == "HTTP/1.1 200 OK")
}

#[test]
fn a_large_head_evicts_only_another_large_one() {
    let options = Options {
        head_bytes_max: 256 * 1024,
        large_heads_max: 2,
        ..Options::named("test")
    };
    let server = start(options, echo);
    let mut streams = [20_000, 200_000, 200_000, 200_000].map(|header_bytes| {
        let mut stream = send(&server, "");
        for _ in 0..4 {
            assert!(is_served(&mut stream, header_bytes));
        }
        stream
    });
    let are_open = streams.each_mut().map(|stream| is_served(stream, 1));
    assert_eq!(are_open, [true, false, true, true]);
}

#[test]
fn an_idle_connection_is_evicted_before_a_busy_one() {
    let server = with_connection_limit(2);
    let mut busy = begin_post(&server);
    let mut idle = send(&server, "");
    assert!(round_trip(&server, &get("localhost")).starts_with("HTTP/1.1 200 "));
    assert_eq!(idle.read(&mut [0]).unwrap(), 0);
    busy.write_all(b"x").unwrap();
    let mut response = String::new();
    busy.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
}

#[test]
fn a_thread_writes_a_body_while_it_is_sent() {
    let server = start(Options::named("test"), |request| {
        let fails = request.path() == "/breaks";
        let body = Body::from_writer(move |out| {
            for number in 0..100_000 {
                writeln!(out, "{number}")?;
            }
            if fails {
                Err(ErrorKind::Other.into())
            } else {
                Ok(())
            }
        });
        Box::pin(async move { Response::new(200, "text/plain", body) })
    });
    let whole = round_trip(&server, &get("localhost"));
    assert!(whole.contains("\n99999\n") && whole.ends_with("\r\n0\r\n\r\n"));
    // The client can detect the truncation.
    let part = round_trip(&server, &get("localhost").replace("/a", "/breaks"));
    assert!(part.starts_with("HTTP/1.1 200 ") && !part.ends_with("\r\n0\r\n\r\n"));
}

/// Signals when it is dropped.
struct DropSignal(std::sync::mpsc::Sender<()>);

impl Drop for DropSignal {
    fn drop(&mut self) {
        let _ = self.0.send(());
    }
}

fn endless() -> (Server, Receiver<()>) {
    let (sender, dropped) = channel();
    let server = start(Options::named("test"), move |request| {
        let signal = DropSignal(sender.clone());
        let body = match request.path() {
            "/thread" => Body::from_writer(move |out| {
                let _signal = signal;
                loop {
                    out.write_all(&[b'x'; 1000])?;
                }
            }),
            _ => Body::from_task(|chunks| async move {
                let _signal = signal;
                chunks.send("begun").await?;
                std::future::pending().await
            }),
        };
        Box::pin(async move { Response::new(200, "text/plain", body) })
    });
    (server, dropped)
}

#[test]
fn a_body_is_dropped_when_its_client_disconnects() {
    let (server, dropped) = endless();
    for path in ["/thread", "/task"] {
        let mut stream = send(&server, &get("localhost").replace("/a", path));
        stream.read_exact(&mut [0; 100]).unwrap();
        drop(stream);
        dropped.recv().unwrap();
    }
}

#[test]
fn stopping_aborts_endless_responses() {
    let (server, dropped) = endless();
    let mut stream = send(&server, &get("localhost"));
    stream.read_exact(&mut [0; 100]).unwrap();
    let address = server.address();
    server.stop();
    dropped.recv().unwrap();
    assert!(TcpStream::connect(address).is_err());
}

#[test]
fn tls_is_served_and_plain_requests_are_sent_to_it() {
    let self_signed = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (key, certificate) = (
        self_signed.signing_key.serialize_pem(),
        self_signed.cert.pem(),
    );
    let chain = certificate.clone();
    let keys = move |name: &str| match name {
        "ssl.keystore.type" => Some("PEM".to_owned()),
        "ssl.keystore.key" => Some(key.clone()),
        "ssl.keystore.certificate.chain" => Some(chain.clone()),
        _ => None,
    };
    let tls = Arc::new(ServerTls::new(&keys, &|path| std::fs::read(path)).unwrap());
    let options = Options {
        tls: Some(Arc::new(move || tls.clone())),
        ..Options::named("test")
    };
    let server = start(options, |request| {
        let is_tls = request.is_tls();
        Box::pin(async move { Response::text(200, format!("tls: {is_tls}")) })
    });
    let trust = |name: &str| match name {
        "ssl.truststore.type" => Some("PEM".to_owned()),
        "ssl.truststore.certificates" => Some(certificate.clone()),
        _ => None,
    };
    let client = ClientTls::new(&trust, &|path| std::fs::read(path)).unwrap();
    let name = ClientTls::server_name("localhost").unwrap();
    let session = ClientConnection::new(client.config(), name).unwrap();
    let mut stream = StreamOwned::new(session, TcpStream::connect(server.address()).unwrap());
    stream.write_all(get("localhost").as_bytes()).unwrap();
    let mut response = String::new();
    let _ = stream.read_to_string(&mut response);
    assert!(response.ends_with("tls: true\n"), "{response}");

    let plain = round_trip(&server, &get("localhost:9080"));
    assert!(plain.starts_with("HTTP/1.1 308 "), "{plain}");
    assert!(
        plain.contains("location: https://localhost:9080/a?b=%3C+c\r\n"),
        "{plain}"
    );
}
