//! Finds the host port that Docker publishes for this container, if a compose file mounts Docker's socket.

use std::path::Path;
use std::time::Duration;

use milena_http_client::blocking::Client;
use milena_http_client::{Options, Request, Url};
use serde_json::Value;

pub const SOCKET: &str = "/var/run/docker.sock";
const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns `None` if the port is not published, or if Docker does not respond in time.
pub fn port(socket: &Path, container: &str, port: &str) -> Option<String> {
    let client = Client::new(Options {
        unix_socket: Some(socket.to_owned()),
        ..Options::default()
    });
    let url = Url::parse(&format!("http://docker/containers/{container}/json")).ok()?;
    let response = client.ok()?.send(Request::get(url).timeout(TIMEOUT)).ok()?;
    let body: Value = serde_json::from_slice(&response.bytes().ok()?).ok()?;
    let ports = &body["NetworkSettings"]["Ports"][format!("{port}/tcp")];
    let published = ports[0]["HostPort"].as_str()?;
    (!published.is_empty()).then(|| published.to_owned())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixListener;
    use std::thread;

    use super::*;

    #[test]
    fn the_port_is_requested_once_with_a_timeout() {
        let temp = tempfile::tempdir().expect("a directory");
        let path = temp.path().join("docker.sock");
        assert_eq!(port(&path, "c1", "9092"), None, "the socket does not exist");
        let listener = UnixListener::bind(&path).expect("a socket");
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a question");
            let mut request = [0; 1024];
            let count = stream.read(&mut request).expect("a question");
            let body =
                r#"{"NetworkSettings":{"Ports":{"9092/tcp":[{"HostIp":"","HostPort":"32768"}]}}}"#;
            let response = format!("HTTP/1.0 200 OK\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).expect("it is sent");
            drop(stream);
            // The second one is not answered.
            let silent = listener.accept();
            (
                String::from_utf8_lossy(&request[..count]).into_owned(),
                silent,
            )
        });
        assert_eq!(port(&path, "c1", "9092").as_deref(), Some("32768"));
        assert_eq!(port(&path, "c1", "9092"), None, "there is no response");
        let (request, _) = server.join().expect("it served");
        assert!(request.starts_with("GET /containers/c1/json "), "{request}");
    }
}
