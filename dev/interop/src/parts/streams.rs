//! Runs two Kafka Streams applications in streams groups (KIP-1071). One counts words through a repartition topic, and
//! the other joins streams and a table. Results must be exactly once while the coordinator is killed and while Apache
//! Kafka and Milena alternate. A run on Apache Kafka alone provides the reference.

use std::fs::OpenOptions;
use std::io::{BufRead, BufReader, Write};
use std::process::Command;
use std::time::{Duration, Instant};

use super::java;
use super::place::NodeDir;
use super::server::{End, Vendor, Server, milena};
use super::tool_host::ToolHost;

/// An application with its input, its expected output and its client release.
struct Application {
    program: &'static str,
    records: u64,
    results: u64,
    release: &'static str,
}

const WORDS: Application = Application {
    program: "StreamsWords",
    records: 4_000,
    results: 20_000,
    release: java::KAFKA,
};
const JOINS: Application = Application {
    program: "StreamsJoins",
    records: 4_000,
    results: 4_000,
    release: java::KAFKA,
};
const OLDER_CLIENTS: &str = "4.3.1";
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);
const SETTINGS: &str = "transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
                        group.streams.initial.rebalance.delay.ms=500\n";
/// The `kafka-streams-groups` commands that run while the application is active.
const COMMANDS: &[&str] = &[
    "--list --state",
    "--describe --group words --state --verbose",
    "--describe --group words --members",
    "--describe --group words --members --verbose",
    "--describe --group words",
    "--describe --group words --verbose",
    "--describe --group words --topology",
    "--reset-offsets --group words --all-input-topics --to-earliest --dry-run",
    "--delete --group words",
];

/// The sequences of implementations that coordinate the group on the same directory.
const RUNS: &[[Vendor; 3]] = &[
    [Vendor::Kafka; 3],
    [Vendor::Milena; 3],
    [Vendor::Milena, Vendor::Kafka, Vendor::Milena],
];

pub fn run() -> Result<(), String> {
    let mut groups = Vec::new();
    for makers in RUNS {
        let group = work(&WORDS, makers).map_err(|reason| format!("{makers:?}: {reason}"))?;
        groups.push(group);
    }
    if groups.iter().any(|group| *group != groups[0]) {
        return Err(format!("the runs {RUNS:?} end with {groups:?}"));
    }
    let older = [WORDS, JOINS].map(|of| Application {
        release: OLDER_CLIENTS,
        ..of
    });
    for application in [JOINS].iter().chain(&older) {
        let worked = work(application, &[Vendor::Milena; 3]);
        worked.map_err(|reason| {
            let Application {
                program, release, ..
            } = application;
            format!("{program} {release}: {reason}")
        })?;
    }
    Ok(())
}

/// Runs the application and returns its final view of the group.
fn work(of: &Application, makers: &[Vendor; 3]) -> Result<String, String> {
    let place = NodeDir::standalone()?;
    let file = OpenOptions::new().append(true).open(place.properties());
    file.and_then(|mut file| file.write_all(SETTINGS.as_bytes()))
        .map_err(|e| e.to_string())?;
    place.format(makers[0])?;
    let log = place.root.path().join("server.log");
    let start = |maker: Vendor| Server::start(maker, &place.properties(), place.port, &log);
    let mut server = start(makers[0])?;
    let began = Instant::now();
    let state = place.root.path().join("state").display().to_string();
    let words = [&place.bootstrap(), &of.records.to_string(), &state];
    let words = words.map(String::as_str);
    let mut application = java::start_piped(of.program, of.release, &words)?;
    let stdout = application.stdout.take().ok_or("no pipe from java")?;
    let (mut at, mut group, mut done) = (0, String::new(), false);
    for line in BufReader::new(stdout).lines() {
        let line = line.map_err(|e| e.to_string())?;
        let counted = line.strip_prefix("copied ").map(str::parse::<u64>);
        match counted {
            Some(counted) => {
                let next = of.results * (at as u64 + 1) / 4;
                if at + 1 < makers.len() && counted.is_ok_and(|counted| counted > next) {
                    server.end(if makers[at] == makers[at + 1] {
                        End::Killed
                    } else {
                        End::Clean
                    })?;
                    at += 1;
                    server = start(makers[at])?;
                }
            }
            None if line.starts_with("group ") => {
                group = line;
                if makers[at] == Vendor::Milena && of.release == java::KAFKA {
                    compare_tools(&place)?;
                }
                drop(application.stdin.take());
            }
            None if line == "done" => done = true,
            None => return Err(format!("{line}\n-- the broker said:\n{}", server.log_tail())),
        }
        if began.elapsed() > WAIT_TIMEOUT {
            // It may already have exited.
            let _ended = application.kill();
            return Err(format!(
                "not done in time\n-- the broker said:\n{}",
                server.log_tail()
            ));
        }
    }
    let status = application.wait().map_err(|e| e.to_string())?;
    if !done || at + 1 < makers.len() {
        return Err(format!("it ended with {status}, done: {done}, at {at}"));
    }
    println!(
        "  {} {} on {makers:?}: {} results, each exactly once, in {:.0} s; {group}",
        of.program,
        of.release,
        of.results,
        began.elapsed().as_secs_f32()
    );
    server.end(End::Clean)?;
    Ok(group)
}

/// Checks that Kafka's and Milena's tools print the same for a group on Milena.
fn compare_tools(place: &NodeDir) -> Result<(), String> {
    let mut kafka = ToolHost::start(java::KAFKA)?;
    let (tool, bootstrap) = ("kafka-streams-groups", place.bootstrap());
    // Kafka prints in hash order.
    let sorted = |text: &str| {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    for command in COMMANDS {
        let words = ["--bootstrap-server", &bootstrap].into_iter();
        let words: Vec<&str> = words.chain(command.split(' ')).collect();
        let theirs = kafka.run(tool, &words, "")?;
        let ours = Command::new(milena()?).arg(tool).args(&words).output();
        let ours = ours.map_err(|e| e.to_string())?;
        let stdout = String::from_utf8_lossy(&ours.stdout);
        if sorted(&theirs.out) != sorted(&stdout) {
            return Err(format!(
                "{tool} {command}: Kafka's tool says\n{}{}\nours\n{stdout}{}",
                theirs.out,
                theirs.err,
                String::from_utf8_lossy(&ours.stderr)
            ));
        }
    }
    println!(
        "  {tool}: {} answers as Kafka's tool gives them",
        COMMANDS.len()
    );
    Ok(())
}
