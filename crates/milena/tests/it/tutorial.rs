//! Runs the commands of the tutorial, and checks the output that it shows.
//!
//! The first line of each code block names a terminal, or a page of the console. A new command in a busy terminal is
//! preceded by Ctrl-C. Expected lines may be among others, white space is ignored, and `…` stands for any text.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::NamedTempFile;

use crate::cluster::until;
use crate::console::request;
use crate::first_run::claim_ports;

const TUTORIAL: &str = include_str!("../../../../docs/tutorial.md");
const MILENA: &str = env!("CARGO_BIN_EXE_milena");
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../bin");
/// The commands with these words run until Ctrl-C.
const ENDLESS: [&str; 2] = ["milena", "--group shipping --from-beginning"];

struct Terminal {
    script: String,
    child: Child,
    output: NamedTempFile,
}

impl Terminal {
    fn run(script: &str, dir: &Path) -> Terminal {
        let output = NamedTempFile::new().unwrap();
        let file = || File::options().append(true).open(output.path()).unwrap();
        let path = std::env::var("PATH").unwrap();
        let child = Command::new("bash")
            .args(["-ec", script])
            .env("PATH", format!("{}:{SCRIPTS}:{path}", dir.display()))
            .env("MILENA_BIN", MILENA)
            .current_dir(dir)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(file())
            .stderr(file())
            .spawn();
        let mut terminal = Terminal {
            script: script.to_owned(),
            child: child.unwrap(),
            output,
        };
        if !ENDLESS.iter().any(|words| script.contains(words)) {
            let status = until(script, || terminal.child.try_wait().unwrap());
            assert!(status.success(), "{script}");
        }
        terminal
    }

    fn output(&self) -> String {
        fs::read_to_string(self.output.path()).unwrap()
    }

    fn signal(&mut self, signal: Signal) {
        if self.child.try_wait().unwrap().is_none() {
            kill_process_group(Pid::from_child(&self.child), signal).unwrap();
            until("the exit", || self.child.try_wait().unwrap());
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}\n{}", self.script, self.output());
        }
        self.signal(Signal::KILL);
    }
}

fn shows(output: &str, expected: &str) -> bool {
    let compact = |line: &str| line.split_whitespace().collect::<String>();
    let has = |line: &str, pattern: &str| {
        let mut parts = pattern.split('…');
        let rest = line.strip_prefix(parts.next().unwrap_or_default());
        let rest = parts.fold(rest, |rest, part| Some(rest?.split_once(part)?.1));
        rest.is_some_and(|rest| rest.is_empty() || pattern.ends_with('…'))
    };
    let lines: Vec<String> = output.lines().map(compact).collect();
    let mut patterns = expected.lines().map(compact);
    patterns.all(|pattern| lines.iter().any(|line| has(line, &pattern)))
}

/// The text of a page of the console, as one line.
fn page_text(port: u16, path: &str) -> String {
    let page = request(port, &format!("GET {path}"), "", "");
    let texts = page.split('<').filter_map(|part| part.split_once('>'));
    texts.flat_map(|(_, text)| text.lines()).collect()
}

#[test]
fn the_tutorial_shows_what_its_commands_print() {
    let (dir, (port, _claim)) = (tempfile::tempdir().unwrap(), claim_ports());
    symlink(MILENA, dir.path().join("milena")).unwrap();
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
    let console = format!("# Browser: http://localhost:{}", port - 12);
    let mut terminals: BTreeMap<&str, Terminal> = BTreeMap::new();
    let blocks: Vec<&str> = page.split("```").skip(1).step_by(2).collect();
    assert!(blocks.len() > 20);
    for block in blocks {
        let [language, place, body] = block.splitn(3, '\n').collect::<Vec<_>>()[..] else {
            panic!("{block} names no terminal");
        };
        if language == "sh" {
            let pid = || {
                let output = terminals.get("# Terminal 1")?.output();
                let (_, rest) = output.split_once("Node 2: ")?.1.split_once("pid ")?;
                Some(rest.split_once('.')?.0.to_owned())
            };
            let script = body.replace("PID", &pid().unwrap_or_default());
            if let Some(previous) = terminals.get_mut(place) {
                previous.signal(Signal::INT);
            }
            terminals.insert(place, Terminal::run(&script, dir.path()));
        } else if let Some(path) = place.strip_prefix(&console) {
            let has = |text: &str, line| shows(text, &format!("…{line}…"));
            let is_complete = |text: &String| body.lines().all(|line| has(text, line));
            until(block, || {
                Some(page_text(port - 12, path)).filter(is_complete)
            });
        } else {
            let terminal = terminals.get_mut(place).expect(place);
            until(block, || {
                let is_shown = shows(&terminal.output(), body);
                // A description changes until the cluster has settled.
                if !is_shown && terminal.script.contains("--describe") {
                    *terminal = Terminal::run(&terminal.script, dir.path());
                }
                is_shown.then_some(())
            });
        }
    }
    for terminal in terminals.values_mut() {
        terminal.signal(Signal::INT);
    }
}

#[test]
fn other_output_is_not_accepted() {
    assert!(shows("x\nLeader:\t3 Isr: 3,1", "Leader: 3 …: 3,1\nx"));
    for expected in ["Leader: 2 …", "Leader: 3 Isr: 3", "Isr: 3,1", "x\ny"] {
        assert!(!shows("x\nLeader: 3 Isr: 3,1", expected), "{expected}");
    }
}
