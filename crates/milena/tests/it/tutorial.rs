//! Runs the commands of the README and of the tutorial on terminals. They must print what the pages show, and nothing
//! unexpected.
//!
//! The first line of each of the tutorial's code blocks names a terminal, or a page of the console. A new command in a
//! busy terminal is preceded by Ctrl-C. White space is ignored, and `…` stands for any text.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use crate::cluster::until;
use crate::console::request;
use crate::first_run::claim_ports;
use crate::pty::Terminal;

const README: &str = include_str!("../../../../README.md");
const TUTORIAL: &str = include_str!("../../../../docs/tutorial.md");
const MILENA: &str = env!("CARGO_BIN_EXE_milena");
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../bin");
/// The commands with these words run until Ctrl-C.
const ENDLESS: [&str; 2] = ["milena", "--group shipping --from-beginning"];

/// The lines that neither page shows. A busy machine causes warnings, but no errors.
const USUAL_LINES: &str = "\
20…Z INFO …
20…Z WARN …
[20…] WARN …
Milena serves on localhost:…
Console: http://localhost:…
[KafkaRaftServer nodeId=…] Kafka Server started
Stopped before the requests in progress were complete.
Processed a total of … messages";

/// The other lines that the tutorial's commands print.
const TUTORIAL_LINES: &str = "\
tea
coffee
milk
No records yet. Waiting at offset … No records lie before that.
No records yet. Waiting at offset … continues at its committed offsets.
No records yet: this consumer has not been assigned a partition. …
GROUP COORDINATOR (ID) ASSIGNMENT-STRATEGY STATE #MEMBERS
Consumer group 'shipping' has no active members.
Warning: Consumer group 'shipping' is rebalancing.
shipping …
Created topic payments.
Topic: payments TopicId: …
Node 2 exited (signal: 9 (SIGKILL)). Restart: …
Stopping the cluster.";

/// A script on a terminal, in a directory with the binary.
struct Step {
    script: String,
    terminal: Terminal,
}

impl Step {
    fn start(script: &str, dir: &Path, path: &str) -> Step {
        let mut command = Command::new("bash");
        command.args(["-ec", script]).current_dir(dir);
        command.env("PATH", path).env("MILENA_BIN", MILENA);
        command.env_remove("MILENA_LOG_FORMAT");
        Step {
            script: script.to_owned(),
            terminal: Terminal::run(command),
        }
    }

    /// Starts a script of the tutorial, and waits for its exit unless it is endless.
    fn run(script: &str, dir: &Path) -> Step {
        let path = std::env::var("PATH").unwrap();
        let mut step = Step::start(script, dir, &format!("{}:{SCRIPTS}:{path}", dir.display()));
        if !ENDLESS.iter().any(|words| script.contains(words)) {
            assert!(step.terminal.status().success(), "{script}");
        }
        step
    }

    /// Stops the script, and checks that each of its lines is usual or matches one of the patterns.
    fn finish(mut self, patterns: &str) {
        self.terminal.interrupt();
        let screen = self.terminal.screen();
        let lines = unexpected(&screen, &format!("{USUAL_LINES}\n{patterns}"));
        assert!(lines.is_empty(), "{}: {lines:#?}", self.script);
    }
}

fn matches(line: &str, pattern: &str) -> bool {
    let [line, pattern] = [line, pattern].map(|it| String::from_iter(it.split_whitespace()));
    let mut parts = pattern.split('…');
    let Some(rest) = line.strip_prefix(parts.next().unwrap_or_default()) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    let rest = parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

fn shows(output: &str, expected: &str) -> bool {
    let mut patterns = expected.lines();
    patterns.all(|pattern| output.lines().any(|line| matches(line, pattern)))
}

fn unexpected<'a>(output: &'a str, patterns: &str) -> Vec<&'a str> {
    let is_expected = |line: &str| patterns.lines().any(|pattern| matches(line, pattern));
    let lines = output.lines().filter(|line| !line.trim().is_empty());
    lines.filter(|line| !is_expected(line)).collect()
}

fn code_blocks(page: &str) -> Vec<&str> {
    page.split("```").skip(1).step_by(2).collect()
}

#[test]
fn the_readme_leads_from_a_checkout_to_a_record() {
    let checkout = tempfile::tempdir().unwrap();
    let dir = checkout.path();
    let (port, _claim) = claim_ports();
    fs::create_dir_all(dir.join("target/release")).unwrap();
    symlink(MILENA, dir.join("target/release/milena")).unwrap();
    symlink(SCRIPTS, dir.join("bin")).unwrap();
    let page = README.replace("localhost:9092", &format!("localhost:{port}"));
    let blocks = code_blocks(&page);
    assert_eq!(blocks[0], "sh\ncargo run --release\n");
    let lines: Vec<&str> = blocks[1].lines().skip(1).collect();
    let [set_path, create, list, produce, consume, doctor] = lines[..] else {
        panic!("the README has other commands: {lines:?}");
    };
    let start = |line: &str| Step::start(&format!("{set_path}\n{line}"), dir, "/usr/bin:/bin");

    let server = start(&format!("target/release/milena --port {port}"));
    server.terminal.wait_for("Kafka Server started");
    for (line, keys, expected) in [
        (create, "", "Created topic test."),
        (list, "", "test"),
        // The terminal may echo the keys before or after the prompt.
        (produce, "hello\n\x04", "…hello…\n>…"),
    ] {
        let mut step = start(line);
        step.terminal.press(keys);
        assert!(step.terminal.status().success(), "{line}");
        assert!(shows(&step.terminal.screen(), expected), "{line}");
        step.finish(expected);
    }
    let consumer = start(consume);
    consumer.terminal.wait_for("hello");
    consumer.finish("hello\nNo records yet. Waiting at offset 0 of test-0. …");
    // Its findings depend on this machine's disks and limits.
    let diagnosis = format!("{doctor} --bootstrap-server localhost:{port}");
    until("the doctor's summary", || {
        let mut terminal = start(&diagnosis).terminal;
        assert_matches!(terminal.status().code(), Some(0 | 1));
        shows(&terminal.screen(), "… (checked 1 broker and …").then_some(())
    });
    server.finish("");
}

/// The text of a page of the console, as one line.
fn page_text(port: u16, path: &str) -> String {
    let page = request(port, &format!("GET {path}"), "", "");
    let texts = page.split('<').filter_map(|part| part.split_once('>'));
    texts.flat_map(|(_, text)| text.lines()).collect()
}

fn tutorial_with_ports(port: u16) -> String {
    let mut page = TUTORIAL
        .replace("\nmilena\n", &format!("\nmilena --port {port}\n"))
        .replace(
            "\nmilena --nodes",
            &format!("\nmilena --port {port} --nodes"),
        );
    for (shown, used) in [
        (9080, port - 12),
        (9092, port),
        (9093, port + 1),
        (9094, port + 2),
    ] {
        page = page.replace(&format!("localhost:{shown}"), &format!("localhost:{used}"));
    }
    page
}

#[test]
fn the_tutorial_shows_what_its_commands_print() {
    let dir = tempfile::tempdir().unwrap();
    let (port, _claim) = claim_ports();
    symlink(MILENA, dir.path().join("milena")).unwrap();
    let page = tutorial_with_ports(port);
    let console = format!("# Browser: http://localhost:{}", port - 12);
    let mut steps: BTreeMap<&str, Step> = BTreeMap::new();
    let blocks = code_blocks(&page);
    assert!(blocks.len() > 20);
    let shown = blocks.iter().filter_map(|it| it.strip_prefix("text\n"));
    let patterns = String::from_iter(shown) + TUTORIAL_LINES;
    for block in blocks {
        let [language, place, body] = block.splitn(3, '\n').collect::<Vec<_>>()[..] else {
            panic!("{block} names no terminal");
        };
        if language == "sh" {
            let pid = || {
                let output = steps.get("# Terminal 1")?.terminal.screen();
                let (_, rest) = output.split_once("Node 2: ")?.1.split_once("pid ")?;
                Some(rest.split_once('.')?.0.to_owned())
            };
            let script = body.replace("PID", &pid().unwrap_or_default());
            if let Some(previous) = steps.remove(place) {
                previous.finish(&patterns);
            }
            steps.insert(place, Step::run(&script, dir.path()));
        } else if let Some(path) = place.strip_prefix(&console) {
            let has = |text: &str, line| shows(text, &format!("…{line}…"));
            let is_complete = |text: &String| body.lines().all(|line| has(text, line));
            until(block, || {
                Some(page_text(port - 12, path)).filter(is_complete)
            });
        } else {
            let step = steps.get_mut(place).expect(place);
            until(block, || {
                let is_shown = shows(&step.terminal.screen(), body);
                // A description changes until the cluster has settled.
                if !is_shown && step.script.contains("--describe") {
                    *step = Step::run(&step.script, dir.path());
                }
                is_shown.then_some(())
            });
        }
    }
    for step in steps.into_values() {
        step.finish(&patterns);
    }
}

#[test]
fn other_output_is_not_accepted() {
    assert!(shows("x\nLeader:\t3 Isr: 3,1", "Leader: 3 …: 3,1\nx"));
    for expected in ["Leader: 2 …", "Leader: 3 Isr: 3", "Isr: 3,1", "x\ny"] {
        assert!(!shows("x\nLeader: 3 Isr: 3,1", expected), "{expected}");
    }
    let errors = [
        "tracing-subscriber: no ANSI",
        "2026-01-01T00:00:00Z ERROR x",
    ];
    let output = errors.join("\n") + "\n\n2026-01-01T00:00:00Z  INFO x";
    assert_eq!(unexpected(&output, USUAL_LINES), errors);
}
