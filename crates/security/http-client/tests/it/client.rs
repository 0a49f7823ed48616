//! Pooling, streaming, limits, redirects and transports. The blocking client wraps the async one, so both are covered.

use std::assert_matches;
use std::collections::BTreeSet;
use std::io::{self, Cursor, Read};
use std::os::unix::net::UnixListener;
use std::time::Duration;

use milena_http_client::blocking::Client;
use milena_http_client::{Body, Error, Method, Options, Proxy, RedirectError, Request, Tls};

use crate::mock::{Identity, OK, REMOTE, accept, respond, scripted, serve, url};

fn client() -> Client {
    Client::new(Options::default()).unwrap()
}

fn fetch(client: &Client, request: Request) -> Result<String, Error> {
    Ok(String::from_utf8(client.send(request)?.bytes()?).unwrap())
}

fn proxy(port: u16) -> Option<Proxy> {
    Some(Proxy {
        host: "127.0.0.1".into(),
        port,
        excluded_hosts: Vec::new(),
    })
}

fn trusting(identity: &Identity) -> Tls {
    let certificate = identity.certificate.clone();
    Tls::from_keys(move |key| (key == "ssl.truststore.certificates").then(|| certificate.clone()))
}

#[test]
fn connections_are_reused() {
    const REQUESTS: usize = 20;
    // Each response names its connection.
    let (port, _server) = serve(|listener| {
        for number in 0..REQUESTS {
            let mut stream = accept(&listener);
            let response = format!("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{number:02}");
            std::thread::spawn(move || {
                while stream.peek(&mut [0]).is_ok_and(|count| count > 0) {
                    respond(&mut stream, &response);
                }
            });
        }
    });
    let (client, url) = (client(), url(&format!("http://127.0.0.1:{port}")));
    let used = (0..REQUESTS).map(|_| fetch(&client, Request::get(url.clone())).unwrap());
    let used: BTreeSet<String> = used.collect();
    // A connection returns to the pool in the background, so the next request may open another one.
    assert!(used.len() <= REQUESTS / 2, "{used:?}");
}

#[test]
fn requests_have_their_method_headers_and_body() {
    let closing = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nok";
    let (url, server) = scripted(&[&[closing][..]; 3]);
    let client = client();
    for request in [
        Request::get(url.clone()).header("Range", "bytes=1-2"),
        Request::new(Method::POST, url.clone()),
        Request::new(Method::DELETE, url).body("x".to_owned()),
    ] {
        assert_eq!(fetch(&client, request).unwrap(), "ok");
    }
    let received = server.join().unwrap();
    let head = &received[0].head;
    assert!(head.starts_with("get /a?b[]=c http/1.1\r\n"), "{head}");
    for header in [
        "range: bytes=1-2",
        "user-agent: milena/",
        "host: 127.0.0.1:",
    ] {
        assert!(head.contains(header), "{head}");
    }
    assert!(received[1].head.contains("content-length: 0"));
    assert_eq!(received[2].body, b"x");
}

#[test]
fn only_an_idempotent_request_is_repeated_after_a_close() {
    let (url, _server) = scripted(&[&[""], &[OK]]);
    assert_eq!(fetch(&client(), Request::get(url)).unwrap(), "ok");
    let (url, _server) = scripted(&[&[""]]);
    assert_eq!(
        fetch(&client(), Request::new(Method::POST, url)),
        Err(Error::Closed)
    );
}

#[test]
fn bodies_are_streamed_in_both_directions() {
    let text: String = (0..200_000).map(|n| n.to_string()).collect();
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{text}",
        text.len()
    );
    let (url, server) = scripted(&[&[&response]]);
    let length = text.len() as u64;
    let body = Body::from_reader(Cursor::new(text.clone() + "beyond the length"), length);
    let request = Request::new(Method::PUT, url)
        .body(body)
        .response_bytes_max(length);
    let mut downloaded = String::new();
    client()
        .send(request)
        .unwrap()
        .read_to_string(&mut downloaded)
        .unwrap();
    assert!(downloaded == text);
    assert!(server.join().unwrap()[0].body == text.as_bytes());
}

#[test]
fn a_reader_that_ends_early_fails_the_request() {
    let (port, _server) = serve(|listener| io::copy(&mut accept(&listener), &mut io::sink()));
    let request = Request::new(Method::PUT, url(&format!("http://127.0.0.1:{port}")));
    let result = fetch(&client(), request.body(Body::from_reader(&b"abc"[..], 4)));
    assert_matches!(result, Err(Error::Transfer(_)));
}

#[test]
fn a_response_must_be_complete_and_within_its_limit() {
    let chunked = "Transfer-Encoding: chunked\r\n\r\n";
    for (rest, expected) in [
        (
            format!("{chunked}1\r\na\r\n2;x=y\r\nbc\r\n0\r\n\r\n"),
            Ok("abc".to_owned()),
        ),
        ("\r\nabcd".into(), Ok("abcd".into())),
        ("Content-Length: 3\r\n\r\nab".into(), Err(Error::Closed)),
        (format!("{chunked}3\r\nab"), Err(Error::Closed)),
        (
            "Content-Length: 99999999999\r\n\r\n".into(),
            Err(Error::TooLarge(4)),
        ),
        (
            format!("{chunked}3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n"),
            Err(Error::TooLarge(4)),
        ),
        ("\r\nabcde".into(), Err(Error::TooLarge(4))),
    ] {
        let (url, _server) = scripted(&[&[&format!("HTTP/1.1 200 OK\r\n{rest}")]]);
        assert_eq!(
            fetch(&client(), Request::get(url).response_bytes_max(4)),
            expected,
            "{rest}"
        );
    }
    let long_head = format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\n", "x".repeat(100_000));
    for response in ["SSH-2.0-x\r\n", &long_head] {
        let (url, _server) = scripted(&[&[response]]);
        let result = fetch(&client(), Request::get(url));
        assert_matches!(result, Err(Error::Transfer(_)));
    }
}

#[test]
fn the_timeout_covers_the_head_and_the_body() {
    let timeout = Duration::from_millis(200);
    for partial in ["", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\no"] {
        let (port, _server) = serve(move |listener| {
            let mut stream = accept(&listener);
            respond(&mut stream, partial);
            stream.read(&mut [0])
        });
        let request = Request::get(url(&format!("http://127.0.0.1:{port}"))).timeout(timeout);
        assert_eq!(fetch(&client(), request), Err(Error::Timeout(timeout)));
    }
}

#[test]
fn redirects_are_followed_only_if_allowed_and_at_most_five_times() {
    let moved =
        "HTTP/1.1 302 Found\r\nLocation: /new\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    let follow = |connections: &[&[&str]], is_allowed: bool| {
        let (url, _server) = scripted(connections);
        let allowed = is_allowed.then(|| url.join("/new").unwrap().to_string());
        fetch(
            &client(),
            Request::get(url).allow_redirects_to(allowed.into_iter().collect()),
        )
    };
    let refused = |cause| {
        Err(Error::Redirect {
            location: "/new".into(),
            cause,
        })
    };
    assert_eq!(follow(&[&[moved], &[OK]], true).unwrap(), "ok");
    assert_eq!(
        follow(&[&[moved]], false),
        refused(RedirectError::NotAllowed)
    );
    assert_eq!(
        follow(&[&[moved][..]; 6], true),
        refused(RedirectError::TooMany)
    );
}

#[test]
fn loopback_and_unix_sockets_bypass_the_proxy() {
    let identity = Identity::new();
    let (proxy_port, proxy_server) = serve(|listener| listener);
    let options = Options {
        tls: trusting(&identity),
        https_proxy: proxy(proxy_port),
        ..Options::default()
    };
    let (port, _server) =
        serve(move |listener| respond(&mut identity.secure(accept(&listener)), OK));
    let request = Request::get(url(&format!("https://127.0.0.1:{port}")));
    assert_eq!(
        fetch(&Client::new(options.clone()).unwrap(), request).unwrap(),
        "ok"
    );

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("mock.sock");
    let listener = UnixListener::bind(&path).unwrap();
    std::thread::spawn(move || respond(&mut listener.accept().unwrap().0, OK));
    let client = Client::new(Options {
        unix_socket: Some(path),
        ..options
    })
    .unwrap();
    assert_eq!(
        fetch(&client, Request::get(url(&format!("http://{REMOTE}")))).unwrap(),
        "ok"
    );

    let proxy_listener = proxy_server.join().unwrap();
    proxy_listener.set_nonblocking(true).unwrap();
    assert!(proxy_listener.accept().is_err());
}

#[test]
fn a_refused_tunnel_is_reported_with_its_cause() {
    let (mock, _server) = scripted(&[&["HTTP/1.1 407 Login\r\nContent-Length: 0\r\n\r\n"]]);
    let client = Client::new(Options {
        https_proxy: proxy(mock.port()),
        ..Options::default()
    });
    let result = fetch(
        &client.unwrap(),
        Request::get(url(&format!("https://{REMOTE}"))),
    );
    let cause = "tunnel error: proxy authorization required";
    let expected = format!("proxy 127.0.0.1:{}: {cause}", mock.port());
    assert_eq!(result.unwrap_err().to_string(), expected);
}

#[test]
fn an_untrusted_certificate_is_rejected() {
    let identity = Identity::new();
    let (port, _server) = serve(move |listener| identity.secure(accept(&listener)).read(&mut [0]));
    let client = Client::new(Options {
        tls: trusting(&Identity::new()),
        ..Options::default()
    });
    let result = fetch(
        &client.unwrap(),
        Request::get(url(&format!("https://127.0.0.1:{port}"))),
    );
    assert_matches!(result, Err(Error::UntrustedCertificate | Error::Tls(_)));
}
