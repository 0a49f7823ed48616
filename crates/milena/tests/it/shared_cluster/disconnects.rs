//! The audit log has the changes of clients that do not wait for the response.

use std::io::Write;
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use super::*;
use crate::schema_registry::call;

fn register_and_disconnect(port: u16, subject: &str, delay: Duration) {
    let body = json!({"schema": "\"int\""}).to_string();
    let length = body.len();
    let text = format!(
        "POST /subjects/{subject}/versions HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    stream.write_all(text.as_bytes()).expect("a request");
    sleep(delay);
}

#[test]
fn a_registration_is_logged_even_if_its_client_disconnects() {
    let [port] = free_ports();
    let node_dir = with_audit_log(with_registry(NodeDir::new(), port));
    let node = node_dir.start();
    assert_eq!(register(port, "first", "", "a")["id"], 1);
    // The delays spread the disconnects over the steps of a request. The assertion holds for any timing.
    for step in 0..100 {
        register_and_disconnect(port, &format!("s{step}"), Duration::from_micros(200 * step));
    }
    let subjects = call(port, "GET /subjects", "", "");
    node.stop();
    let mut events = read_events(node_dir.property("audit.log.path"));
    events.retain(|it| it["outcome"] == "success" || it["outcome"] == "unknown");
    for subject in subjects.as_array().expect("a list") {
        let path = format!("/subjects/{}/versions", subject.as_str().expect("a name"));
        let matching = events.iter().filter(|it| it["resource"]["name"] == path);
        assert_eq!(matching.count(), 1, "{path}");
    }
}
