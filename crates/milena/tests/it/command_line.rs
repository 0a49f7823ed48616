//! Every command that `milena --help` lists has a help, and rejects an argument that it does not know.

use std::assert_matches;
use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::first_run::Process;

const REFERENCE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/commands.md"
);
const REFERENCE_INTRODUCTION: &str = "\
# Commands

<!-- Generated from --help by `UPDATE=1 cargo test -p milena --test it command_reference`. -->

One binary is the server and every tool. Kafka's tools have Kafka's flags, and `kafka-topics.sh`, `kafka-topics` and
`milena kafka-topics` are the same command. [KAFKA.md](../../KAFKA.md) lists them. This page has Milena's own commands.
";

/// Runs a command in an empty directory, which must stay empty. Returns the exit status and the output.
fn run(line: &str) -> (Option<i32>, String) {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.args(line.split(' ')).current_dir(dir.path());
    // A container that started by mistake would write here.
    command.env("KAFKA_LOG_DIRS", dir.path().join("data"));
    command.env("TMPDIR", dir.path());
    let mut process = Process::spawn(&mut command);
    let status = process.status();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "{line}");
    (status, process.output())
}

fn commands() -> BTreeSet<String> {
    let (_, help) = run("--help");
    let lines = help
        .lines()
        .filter_map(|line| line.strip_prefix("  milena "));
    let names = lines.filter_map(|rest| rest.split(' ').next());
    let names = names.filter(|name| name.starts_with(char::is_alphabetic));
    let names: BTreeSet<String> = names.map(str::to_owned).collect();
    assert!(
        names.contains("container") && names.contains("kafka-topics"),
        "{help}"
    );
    names
}

#[test]
fn every_command_prints_its_help_and_changes_nothing() {
    for name in commands() {
        let (status, help) = run(&format!("{name} --help"));
        // Most of Kafka's tools exit with 1 after their help.
        let is_kafkas = milena_tools::NAMES.contains(&name.as_str());
        assert!(
            status == Some(0) || (is_kafkas && status == Some(1)),
            "{name}: {status:?} {help}"
        );
        assert!(
            help.lines()
                .all(|line| line.chars().count() <= 120 || line.contains("] WARN ")),
            "{name}: {help}"
        );
        let text = help.to_lowercase();
        assert!(
            text.contains("usage:") || text.contains("--help"),
            "{name}: {help}"
        );
    }
    for line in [
        "--data d --help",
        "--nodes 3 -h",
        "container dry-run --help",
        "restore -c missing -h",
    ] {
        assert_eq!(run(line).0, Some(0), "{line}");
    }
}

#[test]
fn the_command_reference_is_current() {
    let section =
        |name: &str, help: &str| format!("\n## {name}\n\n```text\n{}\n```\n", help.trim());
    let (_, overview) = run("--help");
    let (_version, overview) = overview.split_once('\n').unwrap();
    let mut page = REFERENCE_INTRODUCTION.to_owned() + &section("milena", overview);
    let is_own = |name: &String| !milena_tools::NAMES.contains(&name.as_str());
    for name in commands().into_iter().filter(is_own) {
        let (_, help) = run(&format!("{name} --help"));
        page += &section(&format!("milena {name}"), &help);
    }
    if std::env::var_os("UPDATE").is_some() {
        fs::write(REFERENCE, &page).unwrap();
    }
    let is_current = fs::read_to_string(REFERENCE).is_ok_and(|stored| stored == page);
    assert!(is_current, "run this test with UPDATE=1");
}

#[test]
fn every_command_rejects_an_unknown_argument() {
    for name in commands() {
        for argument in ["--no-such-option", "--no-such-option=1"] {
            let (status, output) = run(&format!("{name} {argument}"));
            assert_matches!(
                status,
                Some(1 | 2),
                "{name} {argument}: {status:?} {output}"
            );
        }
    }
    for line in [
        "container surplus",
        "completion bash surplus",
        "restore -c missing surplus",
        "recover-quorum -c missing surplus",
        "secure --nodes localhost surplus",
        "certs --bootstrap-server invalid surplus",
        "decommission --broker 4 surplus",
        "demote --broker 4 surplus",
        "clients surplus",
        "records --topic a surplus",
        "replay --topic a surplus",
    ] {
        let (status, output) = run(line);
        assert_matches!(status, Some(1 | 2), "{line}: {status:?}");
        assert!(output.contains("surplus"), "{line}: {output}");
    }
}

#[test]
fn a_properties_file_without_a_command_gets_a_hint() {
    let (status, output) = run("server.properties");
    assert_eq!(status, Some(2));
    assert!(
        output.contains("`milena kafka-server-start server.properties`"),
        "{output}"
    );
}

#[test]
fn a_java_class_runs_the_server_or_its_tool() {
    for (line, expected) in [
        (
            "-name kafkaServer -loggc kafka.Kafka --help",
            "USAGE: kafka-server-start",
        ),
        ("kafka.admin.TopicCommand --help", "--replica-assignment"),
        ("com.example.Main", "no Java runtime"),
    ] {
        let (_, output) = run(&format!("kafka-run-class {line}"));
        assert!(output.contains(expected), "{line}: {output}");
    }
}
