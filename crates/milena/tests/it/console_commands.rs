//! Executes the command that the console shows below a record, and compares its record with that of the form.

use std::process::Command;

use milena_testkit::free_ports;
use serde_json::Value;

use crate::console::request;
use crate::node::NodeDir;
use crate::tools::tool;

/// Each is a form as a browser sends it.
const FORMS: [&str; 8] = [
    "value=",
    "value=+it's+$HOME+%5Cn+%7Btopic%7D+%5Ba%5D+",
    "key=auth0%7C123&value=a%7Cb",
    "key=a%7C1%23%7C&header-name=+h+&header-value=+x%7C2%23+&header-name=url&header-value=http://y&value=%09",
    "header-name=a:b,&header-value=%7B%22a%22:1,%22b%22:2%7D&header-name=c&header-value=&value=v",
    "key=NULL&header-name=h&header-value=NULL1&null=on",
    "key=+k+&value=NULL",
    "null=on&value=ignored",
];

#[test]
fn the_command_below_a_record_writes_that_record() {
    let [port] = free_ports();
    let node_dir = NodeDir::new().with("console.listener", &format!("127.0.0.1:{port}"));
    let node = node_dir.start();
    let create = ["--create", "--topic", "t", "--partitions", "1"];
    assert_eq!(tool(&node, "kafka-topics", &create).0, 0);
    let page = request(port, "GET /topics/t/new-record", "", "");
    let (_, token) = page.split_once(r#"name="form-token" value=""#).unwrap();
    let (token, _) = token.split_once('"').unwrap();
    let send = |line: &str, form: &str| {
        let response = request(port, line, "", &format!("form-token={token}&{form}"));
        response.split_once("\r\n\r\n").unwrap().1.to_owned()
    };
    let command = |form| send("POST /topics/t/new-record?command=yes", form);
    for form in FORMS {
        send("POST /topics/t/new-record", form);
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!("./{}", command(form))]);
        bash.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../bin"));
        bash.env("MILENA_BIN", env!("CARGO_BIN_EXE_milena"));
        assert!(bash.status().unwrap().success(), "{}", command(form));
    }
    let contents = |line| {
        let record: Value = serde_json::from_str(line).unwrap();
        ["key", "headers", "value"].map(|name| record[name].clone())
    };
    let file = send("GET /topics/t/records.jsonl?from=oldest", "");
    let records: Vec<[Value; 3]> = file.lines().map(contents).collect();
    assert_eq!(records.len(), 2 * FORMS.len(), "{file}");
    for (pair, form) in records.chunks(2).zip(FORMS) {
        assert_eq!(pair[0], pair[1], "{}", command(form));
    }
    let comment = command("value=%7B%0D%0A++%22a%22:+1%0D%0A%7D");
    assert!(
        comment.starts_with("# ") && !comment.contains('\n'),
        "{comment}"
    );
}
