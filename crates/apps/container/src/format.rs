//! Calls of `kafka-storage`: formatting a new data directory, and returning data to an old broker.

use std::ffi::OsString;
use std::path::Path;

use milena_base::Uuid;
use milena_config::NodeConfig;
use milena_tools::settings;

use crate::bitnami::Bitnami;
use crate::data_dir::is_formatted;
use crate::variables::{Environment, Image, Keys, get};
use crate::{Binary, configure, file, listeners, warn};

/// The default cluster id of Apache's image. It is fixed because all nodes of a cluster must agree on it.
const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const FLAGS_VARIABLE: &str = "STORAGE_FORMAT_ARGS";
const STANDALONE: &str = "--standalone";

/// Runs `kafka-storage` with the server's file, and returns its exit status.
pub fn storage(binary: Binary, args: &[&str], file: &Path) -> i32 {
    let args = args
        .iter()
        .map(OsString::from)
        .chain(["--config".into(), file.into()]);
    (binary.run_tool)("kafka-storage", args.collect())
}

pub fn back_to_zookeeper(binary: Binary, args: &[&str], file: &Path) -> Result<i32, String> {
    let (config, _) = configure::node_config(&settings::load(file)?)?;
    let status = storage(binary, args, file);
    // wurstmeister's image would look for the data under the name of its next container.
    if status == 0
        && let [dir] = config.log_dirs()
    {
        let dir = dir.display();
        milena_tools::err(format_args!(
            "The old image finds its data with KAFKA_LOG_DIRS={dir}\n"
        ));
    }
    Ok(status)
}

/// An interrupted format can leave only the metadata directory. The server checks and formats the others, but refuses a
/// replaced disk. The user can ask to format that one too.
pub fn is_needed(first_log_dir: &Path, metadata_dir: &Path, environment: &Environment) -> bool {
    let mut flags = get(environment, FLAGS_VARIABLE)
        .unwrap_or_default()
        .split_whitespace();
    let ignores_formatted = flags.any(|flag| ["--ignore-formatted", "-g"].contains(&flag));
    !is_formatted(first_log_dir) && (ignores_formatted || !is_formatted(metadata_dir))
}

pub fn format(
    binary: Binary,
    image: Image,
    environment: &Environment,
    file: &Path,
    config: &NodeConfig,
) -> Result<(), String> {
    let keys = file::read(file)?;
    let quorum = match environment.get(FLAGS_VARIABLE) {
        Some(flags) => flags.split_whitespace().collect(),
        None if config.is_controller() => quorum_flags(image, environment, &keys),
        None => Vec::new(),
    };
    let names = ["CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID", "KAFKA_CLUSTER_ID"];
    let cluster_id = match names.iter().find_map(|name| get(environment, name)) {
        Some(id) => id.to_owned(),
        None if image == Image::Apache && !is_private(&keys) => CLUSTER_ID.to_owned(),
        None => Uuid::random(&mut binary.prng()?).to_string(),
    };
    let users = match image {
        Image::Bitnami => Bitnami::new(environment).scram_users(&keys)?,
        _ => Vec::new(),
    };
    let mut args = vec!["format", "--cluster-id", &cluster_id];
    args.extend(quorum);
    args.extend(users.iter().flat_map(|user| ["--add-scram", user]));
    if storage(binary, &args, file) == 0 {
        Ok(())
    } else {
        Err("cannot format the data directory".into())
    }
}

/// Whether the only known controller is on the loopback interface, so that no other container can join.
fn is_private(keys: &Keys) -> bool {
    let servers = listeners::list(keys, "controller.quorum.bootstrap.servers");
    matches!(&servers[..], [server] if server.starts_with("LOCALHOST:"))
}

/// Returns the flags that choose the first voters of a controller.
fn quorum_flags<'a>(image: Image, environment: &'a Environment, keys: &Keys) -> Vec<&'a str> {
    let initial = get(environment, "KAFKA_INITIAL_CONTROLLERS");
    if get(keys, "controller.quorum.voters").is_some() {
        if initial.is_some() {
            warn("KAFKA_INITIAL_CONTROLLERS is ignored, because controller.quorum.voters is set");
        }
        return Vec::new();
    }
    if let Some(controllers) = initial {
        return vec!["--initial-controllers", controllers];
    }
    let servers = listeners::list(keys, "controller.quorum.bootstrap.servers");
    match (&servers[..], image) {
        _ if is_private(keys) => vec![STANDALONE],
        ([server], Image::Bitnami) if listeners::is_own_address(server) => vec![STANDALONE],
        (_, Image::Bitnami) => vec!["--no-initial-controllers"],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    #[test]
    fn a_replaced_disk_is_formatted_only_on_request() {
        let temp = tempfile::tempdir().unwrap();
        let needs_format =
            |variables| is_needed(&temp.path().join("new"), temp.path(), &pairs(variables));
        assert!(needs_format(""));
        std::fs::write(temp.path().join("meta.properties"), "").unwrap();
        assert!(!needs_format(""));
        assert!(needs_format("STORAGE_FORMAT_ARGS=--ignore-formatted"));
    }

    #[test]
    fn only_the_single_known_controller_founds_a_quorum() {
        let flags = |variables: &str, keys: &str| {
            quorum_flags(Image::Bitnami, &pairs(variables), &pairs(keys)).join(" ")
        };
        let servers = |list: &str| format!("controller.quorum.bootstrap.servers={list}");
        assert_eq!(flags("", &servers("127.0.0.1:9093")), STANDALONE);
        assert_eq!(
            flags("", &servers("127.0.0.1:9093,127.0.0.1:9094")),
            "--no-initial-controllers"
        );
        let initial = "KAFKA_INITIAL_CONTROLLERS=1@a:9093:id";
        assert_eq!(
            flags(initial, &servers("localhost:9093")),
            "--initial-controllers 1@a:9093:id"
        );
        assert_eq!(flags(initial, "controller.quorum.voters=1@a:9093"), "");
    }
}
