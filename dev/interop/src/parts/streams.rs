//! Runs two Kafka Streams applications in streams groups (KIP-1071). One counts words through a repartition topic, and
//! the other joins streams and a table. Results must be exactly once while the coordinator is killed and while Apache
//! Kafka and Milena alternate. A run on Apache Kafka alone provides the reference.

use std::io::{BufRead, BufReader};
use std::process::Command;
use std::time::{Duration, Instant};

use super::java;
use super::node_dir::NodeDir;
use super::server::{End, Vendor, milena};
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
const WAIT_TIMEOUT: Duration = Duration::from_mins(3);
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
    run_application(&WORDS, &[Vendor::Milena; 3]).map(drop)
}

pub fn run_long() -> Result<(), String> {
    let mut groups = Vec::new();
    for vendors in RUNS {
        let group =
            run_application(&WORDS, vendors).map_err(|reason| format!("{vendors:?}: {reason}"))?;
        groups.push(group);
    }
    if groups.iter().any(|group| *group != groups[0]) {
        return Err(format!("the runs {RUNS:?} end with {groups:?}"));
    }
    let older = [WORDS, JOINS].map(|app| Application {
        release: OLDER_CLIENTS,
        ..app
    });
    for application in [JOINS].iter().chain(&older) {
        let result = run_application(application, &[Vendor::Milena; 3]);
        result.map_err(|reason| {
            let Application {
                program, release, ..
            } = application;
            format!("{program} {release}: {reason}")
        })?;
    }
    Ok(())
}

/// Runs the application and returns its final view of the group.
fn run_application(app: &Application, vendors: &[Vendor; 3]) -> Result<String, String> {
    let node_dir = NodeDir::standalone_with(SETTINGS)?;
    let mut server = node_dir.format_and_start(vendors[0])?;
    let started_at = Instant::now();
    let state = node_dir.root.path().join("state").display().to_string();
    let args = [&node_dir.bootstrap(), &app.records.to_string(), &state];
    let args = args.map(String::as_str);
    let mut application = java::start_piped(app.program, app.release, &args)?;
    let stdout = application.stdout.take().ok_or("no pipe from java")?;
    let (mut at, mut group, mut done) = (0, String::new(), false);
    for line in BufReader::new(stdout).lines() {
        let line = line.map_err(|e| e.to_string())?;
        let counted = line.strip_prefix("copied ").map(str::parse::<u64>);
        match counted {
            Some(counted) => {
                let next = app.results * (at as u64 + 1) / 4;
                if at + 1 < vendors.len() && counted.is_ok_and(|counted| counted > next) {
                    server.end(if vendors[at] == vendors[at + 1] {
                        End::Killed
                    } else {
                        End::Clean
                    })?;
                    at += 1;
                    server = node_dir.start(vendors[at])?;
                }
            }
            None if line.starts_with("group ") => {
                group = line;
                if vendors[at] == Vendor::Milena && app.release == java::KAFKA {
                    compare_tools(&node_dir)?;
                }
                drop(application.stdin.take());
            }
            None if line == "done" => done = true,
            None => {
                return Err(format!(
                    "{line}\n-- the broker said:\n{}",
                    server.log_tail()
                ));
            }
        }
        if started_at.elapsed() > WAIT_TIMEOUT {
            // It may already have exited.
            let _ended = application.kill();
            return Err(format!(
                "not done in time\n-- the broker said:\n{}",
                server.log_tail()
            ));
        }
    }
    let status = application.wait().map_err(|e| e.to_string())?;
    if !done || at + 1 < vendors.len() {
        return Err(format!("it ended with {status}, done: {done}, at {at}"));
    }
    println!(
        "  {} {} on {vendors:?}: {} results, each exactly once, in {:.0} s; {group}",
        app.program,
        app.release,
        app.results,
        started_at.elapsed().as_secs_f32()
    );
    server.end(End::Clean)?;
    Ok(group)
}

/// Checks that Kafka's and Milena's tools print the same for a group on Milena.
fn compare_tools(node_dir: &NodeDir) -> Result<(), String> {
    let mut kafka = ToolHost::start(java::KAFKA)?;
    let (tool, bootstrap) = ("kafka-streams-groups", node_dir.bootstrap());
    // Kafka prints in hash order.
    let sorted = |text: &str| {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    for command in COMMANDS {
        let args = ["--bootstrap-server", &bootstrap].into_iter();
        let args: Vec<&str> = args.chain(command.split(' ')).collect();
        let expected = kafka.run(tool, &args, "")?;
        let actual = Command::new(milena()?).arg(tool).args(&args).output();
        let actual = actual.map_err(|e| e.to_string())?;
        let stdout = String::from_utf8_lossy(&actual.stdout);
        // Both tools ask Milena, so they would also agree if it refused their requests.
        let must_succeed = command.starts_with("--list") || command.starts_with("--describe");
        let has_succeeded =
            expected.status == 0 && actual.status.success() && stdout.trim().lines().count() > 1;
        if sorted(&expected.out) != sorted(&stdout) || must_succeed && !has_succeeded {
            return Err(format!(
                "{tool} {command}: Kafka's tool says\n{}{}\nours\n{stdout}{}",
                expected.out,
                expected.err,
                String::from_utf8_lossy(&actual.stderr)
            ));
        }
    }
    println!(
        "  {tool}: {} answers as Kafka's tool gives them",
        COMMANDS.len()
    );
    Ok(())
}
