//! The port under which Docker publishes this container's, by its socket, where a compose file mounts it: one question.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;

pub const SOCKET: &str = "/var/run/docker.sock";
const PATIENCE: Duration = Duration::from_secs(1);
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// `None` where nothing is published, or nobody answers in time.
pub fn port(socket: &Path, container: &str, port: &str) -> Option<String> {
    let deadline = Instant::now() + PATIENCE;
    let mut stream = UnixStream::connect(socket).ok()?;
    stream.set_write_timeout(Some(PATIENCE)).ok()?;
    let request = format!("GET /containers/{container}/json HTTP/1.0\r\nHost: docker\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = Vec::new();
    let mut piece = [0; 16 * 1024];
    loop {
        let left = deadline.checked_duration_since(Instant::now())?;
        stream
            .set_read_timeout(Some(left.max(Duration::from_millis(1))))
            .ok()?;
        match stream.read(&mut piece).ok()? {
            0 => break,
            count => answer.extend_from_slice(&piece[..count]),
        }
        if answer.len() as u64 > ANSWER_BYTES_MAX {
            return None;
        }
    }
    published(&answer, port)
}

fn published(answer: &[u8], port: &str) -> Option<String> {
    let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n")?;
    let body: Value = serde_json::from_slice(&answer[end + 4..]).ok()?;
    let ports = &body["NetworkSettings"]["Ports"][format!("{port}/tcp")];
    let published = ports[0]["HostPort"].as_str()?;
    (!published.is_empty()).then(|| published.to_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;
    use std::thread;

    use super::*;

    #[test]
    fn one_question_is_asked_and_not_waited_for() {
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("docker.sock");
        assert_eq!(port(&path, "c1", "9092"), None, "nobody is there");
        let listener = UnixListener::bind(&path).expect("a socket");
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a question");
            let mut asked = [0; 64];
            let count = stream.read(&mut asked).expect("a question");
            let body =
                r#"{"NetworkSettings":{"Ports":{"9092/tcp":[{"HostIp":"","HostPort":"32768"}]}}}"#;
            let answer = format!("HTTP/1.0 200 OK\r\n\r\n{body}");
            stream.write_all(answer.as_bytes()).expect("it is sent");
            drop(stream);
            // The second one is not answered.
            let silent = listener.accept();
            (
                String::from_utf8_lossy(&asked[..count]).into_owned(),
                silent,
            )
        });
        assert_eq!(port(&path, "c1", "9092").as_deref(), Some("32768"));
        assert_eq!(port(&path, "c1", "9092"), None, "nobody answers");
        let (asked, _) = server.join().expect("it served");
        assert!(asked.starts_with("GET /containers/c1/json "), "{asked}");
    }
}
