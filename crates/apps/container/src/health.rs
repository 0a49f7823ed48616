//! The image's health check.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use milena_config::Properties;
use milena_tools::settings;

use crate::{Binary, configure, cub, file, listeners};

/// A container is assumed to run only tools if it has not started a server within this time.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// A command line with one of these will start a server, even if it waits for something else first.
const START_COMMANDS: [&str; 7] = [
    "kafka-server-start",
    "kafka.Kafka",
    "start-kafka.sh",
    "/docker/run",
    "/docker/launch",
    "/kafka/run.sh",
    "entrypoint.sh /run.sh",
];
/// `/proc` reports times in hundredths of a second.
const MILLIS_PER_TICK: u64 = 10;

/// The image's own check, which applies to every container. It passes in one that only runs tools.
pub fn check_if_server(binary: Binary) -> Result<(), String> {
    check(binary).or_else(|error| {
        if runs_only_tools() {
            Ok(())
        } else {
            Err(error)
        }
    })
}

fn runs_only_tools() -> bool {
    let processes = container_processes();
    let read = |process: &PathBuf, name| fs::read_to_string(process.join(name)).ok();
    let mut commands = processes.iter().filter_map(|it| read(it, "cmdline"));
    let ages = processes.iter().filter_map(|it| age(&read(it, "stat")?));
    file::find_generated().is_none()
        && !commands.any(|command| starts_server(&command))
        && ages.max().is_some_and(|oldest| oldest >= START_TIMEOUT)
}

/// `command` is a command line whose arguments end with NUL.
fn starts_server(command: &str) -> bool {
    let command = command.replace('\0', " ");
    let mut tasks = command.split("milena container").skip(1);
    tasks.any(|task| !task.trim_start().starts_with("health"))
        || START_COMMANDS.iter().any(|start| command.contains(start))
        || is_default_broker(&command)
}

/// Whether this is `milena` without a command, which may have flags such as `--nodes`.
fn is_default_broker(command: &str) -> bool {
    let mut words = command.split_whitespace();
    matches!(words.next(), Some("milena" | "/usr/bin/milena"))
        && words.next().is_none_or(|word| word.starts_with("--"))
}

/// The age of a process. Its start time is the 22nd field of `stat`, and the second one can contain spaces.
fn age(stat: &str) -> Option<Duration> {
    let ticks: u64 = stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok()?;
    let uptime = fs::read_to_string("/proc/uptime").ok()?;
    let uptime = Duration::try_from_secs_f64(uptime.split(' ').next()?.parse().ok()?).ok()?;
    Some(uptime.saturating_sub(Duration::from_millis(ticks * MILLIS_PER_TICK)))
}

/// The directories in `/proc` of this container's processes. Without a capability, the namespace of another user's
/// process cannot be read; a container normally sees only its own.
fn container_processes() -> Vec<PathBuf> {
    let namespace = |process: &Path| fs::read_link(process.join("ns/mnt")).ok();
    let own_namespace = namespace(Path::new("/proc/self"));
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = entries.filter(|it| it.file_name().to_string_lossy().parse::<u32>().is_ok());
    let is_inside =
        |process: &PathBuf| namespace(process).is_none_or(|it| Some(it) == own_namespace);
    processes.map(|it| it.path()).filter(is_inside).collect()
}

/// Succeeds if the node answers a Metadata request. Without a PLAINTEXT broker listener, it only checks the port.
pub fn check(binary: Binary) -> Result<(), String> {
    let from_file = || settings::load(&file::find_generated().or_else(file::user_file)?).ok();
    let properties = running_server().or_else(from_file);
    let config = properties.and_then(|properties| configure::node_config(&properties).ok());
    let address = match config {
        None => "localhost:9092".to_owned(),
        Some((config, _)) => match listeners::plaintext_address(&config) {
            Some(address) => address,
            None => return connect(&listeners::local_address(&config.listeners()[0].endpoint)),
        },
    };
    cub::wait_for_brokers(binary, &address, 1, Duration::ZERO)
}

fn connect(address: &str) -> Result<(), String> {
    let connected = TcpStream::connect(address);
    connected
        .map(drop)
        .map_err(|error| format!("{address}: {error}"))
}

/// Returns the configuration of a server in this container, which `command:` may have started from its own file.
fn running_server() -> Option<Properties> {
    let namespace = |process: &Path| fs::read_link(process.join("ns/mnt")).ok();
    let own_namespace = namespace(Path::new("/proc/self"))?;
    let processes = fs::read_dir("/proc")
        .ok()?
        .flatten()
        .map(|entry| entry.path());
    let mut processes =
        processes.filter(|process| namespace(process).as_ref() == Some(&own_namespace));
    processes.find_map(|process| {
        let command = fs::read_to_string(process.join("cmdline")).ok()?;
        let (file, overrides) = server_arguments(&command)?;
        let mut properties = settings::read(&process.join("cwd").join(file)).ok()?;
        for text in overrides {
            properties.set_override(text).ok()?;
        }
        settings::resolve(&mut properties).ok()?;
        Some(properties)
    })
}

/// Returns the file and the overrides of a server's command line, whose arguments end with NUL.
fn server_arguments(command: &str) -> Option<(PathBuf, Vec<&str>)> {
    let mut args = command.split_terminator('\0').skip(1);
    if args.next()?.trim_end_matches(".sh") != "kafka-server-start" {
        return None;
    }
    let mut file = None;
    let mut overrides = Vec::new();
    while let Some(arg) = args.next() {
        match arg.strip_prefix("--override") {
            Some("") => overrides.extend(args.next()),
            Some(rest) => overrides.extend(rest.strip_prefix('=')),
            None if arg.starts_with('-') => {}
            None => file = file.or(Some(arg)),
        }
    }
    Some((file?.into(), overrides))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_that_will_start_a_server_is_not_one_with_tools() {
        for (command, expected) in [
            ("bash\0-c\0sleep 60; start-kafka.sh\0", true),
            ("milena\0container\0", true),
            ("milena\0", true),
            ("milena\0--nodes\x003\0", true),
            ("milena\0mirror\0--status\0", false),
            ("milena\0container\0health\0--if-server\0", false),
            ("sh\0-c\0kafka-topics --list; sleep infinity\0", false),
        ] {
            assert_eq!(starts_server(command), expected, "{command}");
        }
    }

    #[test]
    fn a_server_is_recognized_by_its_command_line() {
        let command =
            "milena\0kafka-server-start\0--override\0a=1\0own.properties\0--override=b=2\0";
        assert_eq!(
            server_arguments(command),
            Some(("own.properties".into(), vec!["a=1", "b=2"]))
        );
        assert_eq!(server_arguments("milena\0kafka-topics\0--list\0"), None);
    }
}
