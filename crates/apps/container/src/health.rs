//! The image's health check.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use milena_config::Properties;
use milena_tools::settings;

use crate::{Binary, configure, cub, file, listeners};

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
    let (mut file, mut overrides) = (None, Vec::new());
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
