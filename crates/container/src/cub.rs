//! `cub kafka-ready`, by which compose files for Confluent's images wait for brokers.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use milena_base::Prng;
use milena_client::{Client, ClientConfig};
use milena_config::zookeeper::ZooKeeperStart;
use milena_tools::settings;

use crate::Binary;

const USAGE: &str =
    "cub kafka-ready (-b HOST:PORT | -z ZOOKEEPER) [-c client.properties] BROKERS SECONDS\n";
const ZOOKEEPER: &str = "zookeeper.connect";
const PAUSE: Duration = Duration::from_millis(200);

struct ReadyCheck {
    brokers: usize,
    within: Duration,
    properties: BTreeMap<String, String>,
}

pub fn start(binary: Binary, args: &[OsString]) -> ExitCode {
    let words: Vec<&str> = args.iter().filter_map(|arg| arg.to_str()).collect();
    let wanted = match parse(&words) {
        Ok(wanted) => wanted,
        Err(why) => {
            milena_tools::err(format_args!("{why}\n{USAGE}"));
            return ExitCode::from(2);
        }
    };
    match wait(binary, &wanted) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            milena_tools::err(format_args!("cub kafka-ready: {why}\n"));
            ExitCode::FAILURE
        }
    }
}

fn parse(words: &[&str]) -> Result<ReadyCheck, String> {
    let Some(("kafka-ready", words)) = words.split_first().map(|(first, rest)| (*first, rest))
    else {
        return Err("of cub only kafka-ready is here".into());
    };
    let (mut properties, mut numbers) = (BTreeMap::new(), Vec::new());
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or_else(|| format!("{word} wants a value"));
        match *word {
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
                    .map_err(|_| format!("{number} is no number"))?,
            ),
        }
    }
    let [brokers, seconds] = numbers[..] else {
        return Err("it wants the number of brokers, and how many seconds to wait".into());
    };
    if !properties.contains_key("bootstrap.servers") && !properties.contains_key(ZOOKEEPER) {
        return Err("it wants a broker to ask".into());
    }
    Ok(ReadyCheck {
        brokers: brokers as usize,
        within: Duration::from_secs(seconds),
        properties,
    })
}

/// Waits until the broker at this address knows of so many.
pub fn wait_at(
    binary: Binary,
    address: &str,
    brokers: usize,
    within: Duration,
) -> Result<(), String> {
    let properties = BTreeMap::from([("bootstrap.servers".into(), address.into())]);
    wait(
        binary,
        &ReadyCheck {
            brokers,
            within,
            properties,
        },
    )
}

fn count_at_broker(binary: Binary, config: &ClientConfig) -> Result<usize, String> {
    let seed = (binary.seed)().map_err(|error| format!("no randomness: {error}"))?;
    let mut client = Client::new(config.clone(), Prng::new(seed));
    let answer = milena_client::run(client.metadata_once(Some(&[]), false));
    Ok(answer.map_err(|error| error.to_string())?.brokers.len())
}

fn count_at_zookeeper(binary: Binary, wanted: &ReadyCheck) -> Result<usize, String> {
    let named = ZooKeeperStart::named(&wanted.properties.clone().into_iter().collect());
    let (mut start, _) = named
        .map_err(|error| error.to_string())?
        .ok_or("-z is empty")?;
    start.connection_timeout = wanted.within;
    (binary.find_old_cluster)(start)?.count_brokers()
}

fn wait(binary: Binary, wanted: &ReadyCheck) -> Result<(), String> {
    let has_broker = wanted.properties.contains_key("bootstrap.servers");
    let config = has_broker.then(|| ClientConfig::new(&wanted.properties));
    let config = config.transpose().map_err(|error| error.to_string())?;
    let deadline = Instant::now() + wanted.within;
    loop {
        let met = match config.as_ref().map_or_else(
            || count_at_zookeeper(binary, wanted),
            |config| count_at_broker(binary, config),
        ) {
            Ok(brokers) if brokers >= wanted.brokers => return Ok(()),
            Ok(brokers) => format!("{brokers} of {} brokers are there", wanted.brokers),
            Err(why) => why,
        };
        if Instant::now() + PAUSE > deadline {
            return Err(met);
        }
        std::thread::sleep(PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_stand_before_or_behind_the_numbers() {
        for text in ["kafka-ready -b k:9092 3 20", "kafka-ready 3 20 -b k:9092"] {
            let words: Vec<&str> = text.split(' ').collect();
            let wanted = parse(&words).expect("it is right");
            assert_eq!((wanted.brokers, wanted.within.as_secs()), (3, 20));
            assert_eq!(wanted.properties["bootstrap.servers"], "k:9092");
        }
        for text in [
            "kafka-ready 3 20",
            "kafka-ready -b k:9092 3",
            "zk-ready z 3",
        ] {
            let words: Vec<&str> = text.split(' ').collect();
            assert!(parse(&words).is_err(), "{text}");
        }
    }
}
