//! `cub kafka-ready`, with which compose files for Confluent's images wait for brokers.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use milena_client::{Client, ClientConfig};
use milena_tools::settings;
use milena_zk_migration::ZooKeeperStart;

use crate::Binary;

const USAGE: &str =
    "USAGE: cub kafka-ready (-b HOST:PORT | -z ZOOKEEPER) [-c client.properties] BROKERS SECONDS\n";
const ZOOKEEPER: &str = "zookeeper.connect";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

struct ReadyCheck {
    brokers: usize,
    timeout: Duration,
    properties: BTreeMap<String, String>,
}

/// Runs `cub ARGS`.
pub fn start(binary: Binary, args: &[OsString]) -> ExitCode {
    let args: Vec<&str> = args.iter().filter_map(|arg| arg.to_str()).collect();
    if args.iter().any(|arg| matches!(*arg, "--help" | "-h")) {
        milena_tools::print_help(USAGE);
        return ExitCode::SUCCESS;
    }
    let check = match parse(&args) {
        Ok(check) => check,
        Err(error) => {
            milena_tools::err(format_args!("{error}\n{USAGE}"));
            return ExitCode::from(2);
        }
    };
    match wait(binary, &check) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            milena_tools::err(format_args!("cub kafka-ready: {error}\n"));
            ExitCode::FAILURE
        }
    }
}

fn parse(args: &[&str]) -> Result<ReadyCheck, String> {
    let Some(("kafka-ready", args)) = args.split_first().map(|(first, rest)| (*first, rest)) else {
        return Err("only the command kafka-ready is supported".into());
    };
    let mut properties = BTreeMap::new();
    let mut numbers = Vec::new();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{arg} requires a value"));
        match *arg {
            "-b" | "--bootstrap_broker_list" | "--bootstrap-server" => {
                properties.insert("bootstrap.servers".to_owned(), (*value()?).to_owned());
            }
            "-c" | "--config" => {
                let path = value()?;
                let file = settings::load(Path::new(path))?.as_map().clone();
                file.into_iter().for_each(|(key, value)| {
                    properties.entry(key).or_insert(value);
                });
            }
            "-z" | "--zookeeper_connect" => {
                properties.insert(ZOOKEEPER.to_owned(), (*value()?).to_owned());
            }
            number => numbers.push(
                number
                    .parse()
                    .map_err(|_| format!("{number} is not a number"))?,
            ),
        }
    }
    let [brokers, seconds] = numbers[..] else {
        return Err("the number of brokers and the timeout in seconds are required".into());
    };
    if !properties.contains_key("bootstrap.servers") && !properties.contains_key(ZOOKEEPER) {
        return Err("-b or -z is required".into());
    }
    Ok(ReadyCheck {
        brokers: brokers as usize,
        timeout: Duration::from_secs(seconds),
        properties,
    })
}

/// Waits until the broker at `address` reports at least this many brokers.
pub fn wait_for_brokers(
    binary: Binary,
    address: &str,
    brokers: usize,
    timeout: Duration,
) -> Result<(), String> {
    let properties = BTreeMap::from([("bootstrap.servers".into(), address.into())]);
    wait(
        binary,
        &ReadyCheck {
            brokers,
            timeout,
            properties,
        },
    )
}

fn count_at_broker(binary: Binary, config: &ClientConfig) -> Result<usize, String> {
    let mut client = Client::new(config.clone(), binary.prng()?);
    let response = milena_client::run(client.metadata_once(Some(&[]), false));
    Ok(response.map_err(|error| error.to_string())?.brokers.len())
}

fn count_at_zookeeper(binary: Binary, check: &ReadyCheck) -> Result<usize, String> {
    let named =
        ZooKeeperStart::from_zookeeper_keys(&check.properties.clone().into_iter().collect());
    let (mut start, _) = named
        .map_err(|error| error.to_string())?
        .ok_or("-z is empty")?;
    start.connection_timeout = check.timeout;
    Ok((binary.find_old_cluster)(start)?.count_brokers()?)
}

fn wait(binary: Binary, check: &ReadyCheck) -> Result<(), String> {
    let has_broker = check.properties.contains_key("bootstrap.servers");
    let config = has_broker.then(|| ClientConfig::new(&check.properties));
    let config = config.transpose().map_err(|error| error.to_string())?;
    let deadline = Instant::now() + check.timeout;
    loop {
        let status = match config.as_ref().map_or_else(
            || count_at_zookeeper(binary, check),
            |config| count_at_broker(binary, config),
        ) {
            Ok(brokers) if brokers >= check.brokers => return Ok(()),
            Ok(brokers) => format!("{brokers} of {} brokers are available", check.brokers),
            Err(error) => error,
        };
        if Instant::now() + POLL_INTERVAL > deadline {
            return Err(status);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_may_precede_or_follow_the_numbers() {
        for text in ["kafka-ready -b k:9092 3 20", "kafka-ready 3 20 -b k:9092"] {
            let args: Vec<&str> = text.split(' ').collect();
            let check = parse(&args).unwrap();
            assert_eq!((check.brokers, check.timeout.as_secs()), (3, 20));
            assert_eq!(check.properties["bootstrap.servers"], "k:9092");
        }
        for text in [
            "kafka-ready 3 20",
            "kafka-ready -b k:9092 3",
            "zk-ready z 3",
        ] {
            let args: Vec<&str> = text.split(' ').collect();
            assert!(parse(&args).is_err(), "{text}");
        }
    }
}
