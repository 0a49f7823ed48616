//! Checks the local machine against a node's properties file: limits, log directories and host names.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use milena_admin::doctor::{DiskUsage, Report};
use milena_config::NodeConfig;
use milena_disk::{Disk, OsDisk};
use milena_node_dirs::format::{Ensemble, FormatRequest, check_finished, verify};
use rustix::process::{FlockType, Pid, Resource, fcntl_getlk, getrlimit};
use tokio::net::lookup_host;
use tokio::time::{Instant, timeout_at};

/// Log segments and connections share the limit of open files.
const FILES_MIN: u64 = 10_000;

/// Whether a server is running on the log directories of the properties file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server {
    Stopped,
    /// Holds the process id.
    Running(u32),
}

impl Server {
    /// A server locks the file `.lock` in its log directories. Fails if a lock cannot be examined.
    pub fn detect(config: &NodeConfig) -> Result<Server, String> {
        // Linux lists the locks, so that the file need not be readable.
        let locks = fs::read_to_string("/proc/locks").ok();
        let dirs = config.log_dirs().iter().map(|dir| dir.as_path());
        for dir in dirs.chain([config.metadata_log_dir()]) {
            let path = dir.join(".lock");
            let found = match &locks {
                Some(locks) => fs::metadata(&path).map(|file| lock_holder(locks, file.ino())),
                None => query_lock_holder(&path),
            };
            match found {
                Ok(Some(pid)) => return Ok(Server::Running(pid)),
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    return Err(format!("{}: {error}", path.display()));
                }
                Ok(None) | Err(_) => {}
            }
        }
        Ok(Server::Stopped)
    }
}

/// The process that has locked a file, according to `F_GETLK`. The id is 0 if that process is not visible.
fn query_lock_holder(path: &Path) -> io::Result<Option<u32>> {
    let lock = fcntl_getlk(fs::File::open(path)?, &FlockType::WriteLock.into())?;
    Ok(lock.map(|lock| Pid::as_raw(lock.pid) as u32))
}

/// The process that has locked a file, from a line of `/proc/locks`: `1: POSIX  ADVISORY  WRITE 4711 fe:01:1234 0 EOF`.
fn lock_holder(locks: &str, inode: u64) -> Option<u32> {
    let inode = format!(":{inode}");
    locks.lines().find_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let at = words.iter().position(|word| *word == "WRITE")?;
        let pid = words.get(at + 1)?;
        let file = words.get(at + 2)?;
        file.ends_with(&inode).then(|| pid.parse().ok()).flatten()
    })
}

pub fn check(path: &str, config: &NodeConfig, server: Server, report: &mut Report) {
    check_open_files(server, report);
    // A running server does not prove that these are correct, because the file may have changed since its start.
    check_directories(path, config, report);
    if server == Server::Stopped {
        // A running server is checked through its cluster instead.
        check_disk_space(config, report);
        check_host_names(config, report);
    }
    check_container_address(config, report);
}

/// Checks the limit of the running server, or of one that would be started from this shell.
fn check_open_files(server: Server, report: &mut Report) {
    let (subject, limit) = match server {
        Server::Stopped => (
            "A server started from this shell",
            getrlimit(Resource::Nofile).maximum,
        ),
        Server::Running(pid) => match fs::read_to_string(format!("/proc/{pid}/limits")) {
            Ok(limits) => ("The server", hard_limit(&limits)),
            Err(error) => {
                return report
                    .not_checked("files", format!("the limits of process {pid}: {error}"));
            }
        },
    };
    let Some(limit) = limit.filter(|limit| *limit < FILES_MIN) else {
        return;
    };
    report.advice(
        "files",
        format!(
            "{subject} can open only {limit} files, so it accepts at most {} connections.",
            limit / 2
        ),
        "Raise it to 100000: LimitNOFILE in systemd, ulimits.nofile in Compose, or `ulimit -n`.",
    );
}

/// Parses `Max open files            1024                 4096                 files`; `None` for no limit.
fn hard_limit(limits: &str) -> Option<u64> {
    let line = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

fn check_disk_space(config: &NodeConfig, report: &mut Report) {
    let request = FormatRequest::new(config, "");
    let mut usage = DiskUsage::default();
    for dir in request.directories() {
        if let Ok(space) = OsDisk.space(&dir) {
            usage.add(&dir.display().to_string(), space.free, space.total);
        }
    }
    usage.report(report);
}

fn check_directories(path: &str, config: &NodeConfig, report: &mut Report) {
    let request = FormatRequest::new(config, "");
    // Such directories can look unformatted, or complete, so the other checks would mislead.
    if let Err(reason) = check_finished(&OsDisk, &request.directories()) {
        let message = "The server cannot start until an interrupted command has finished.";
        return report.problem("disks", message, format!("{reason}."));
    }
    let ensemble = match Ensemble::load(&OsDisk, &request.directories()) {
        Ok(ensemble) => ensemble,
        Err(fault) => return report.not_checked("disks", fault),
    };
    if let Err(mismatch) = verify(&ensemble, None, Some(request.node)) {
        let message = format!("The log directories do not belong to this node. {mismatch}");
        report.problem(
            "disks",
            message,
            "Correct node.id or log.dirs, or mount the right disks.",
        );
    }
    let tool = crate::shared::hints::command("kafka-storage");
    let remedy = match ensemble.cluster_id() {
        Some(id) => format!(
            "If the disk is new, run `{tool} format --ignore-formatted{} -t {id} -c {path}`.",
            quorum_flag(config)
        ),
        None => format!(
            "To create a single-node cluster, run `{tool} format --standalone -t $({tool} random-uuid) -c {path}`."
        ),
    };
    for dir in &ensemble.empty {
        let effect = if dir == config.metadata_log_dir() {
            "the server cannot start"
        } else {
            "if it held replicas, the server refuses to start"
        };
        let message = format!("{} is not formatted: {effect}.", dir.display());
        report.problem(
            "disks",
            message,
            format!("Check that its disk is mounted. {remedy}"),
        );
    }
}

/// Formatting a controller of a dynamic quorum requires a choice of initial controllers.
fn quorum_flag(config: &NodeConfig) -> &'static str {
    let has = |key: &str| {
        config
            .originals()
            .get(key)
            .filter(|value| !value.trim().is_empty())
    };
    let is_controller = has("process.roles").is_some_and(|roles| roles.contains("controller"));
    if is_controller && has("controller.quorum.voters").is_none() {
        " --no-initial-controllers"
    } else {
        ""
    }
}

/// The timeout for all DNS lookups together.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(700);

/// Reports advertised host names that do not resolve.
fn check_host_names(config: &NodeConfig, report: &mut Report) {
    let deadline = Instant::now() + LOOKUP_TIMEOUT;
    for endpoint in config.advertised_broker_listeners() {
        let host = endpoint.host.as_str();
        if matches!(host, "" | "0.0.0.0") {
            continue;
        }
        let lookup = async { timeout_at(deadline, lookup_host((host, endpoint.port))).await };
        match milena_client::run(lookup) {
            Ok(Ok(_)) => {}
            Err(_) => report.not_checked("addresses", format!("the DNS lookup of {host} timed out")),
            Ok(Err(_)) => report.problem(
            "addresses",
            format!("advertised.listeners contains {endpoint}, but {host} does not resolve on this machine."),
            "Use a host name that clients can resolve.",
        ),}
    }
}

/// Without `advertised.listeners`, a broker advertises an address that is valid only inside its container.
fn check_container_address(config: &NodeConfig, report: &mut Report) {
    let is_container = ["/.dockerenv", "/run/.containerenv"]
        .iter()
        .any(|path| Path::new(path).exists());
    let listeners = config.advertised_broker_listeners();
    if is_container && listeners.iter().any(|endpoint| endpoint.host == "0.0.0.0") {
        report.advice(
            "addresses",
            "The broker advertises its address inside this container, which outside clients may not reach.",
            "Set advertised.listeners to the published address and port, for example PLAINTEXT://localhost:9092.",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_and_limits_are_parsed() {
        let locks = "1: FLOCK  ADVISORY  WRITE 17 fe:01:5 0 EOF\n2: POSIX  ADVISORY  WRITE 4711 fe:01:1234 0 EOF\n";
        assert_eq!(lock_holder(locks, 1234), Some(4711));
        assert_eq!(lock_holder(locks, 234), None);
        let limits = "Max processes 5 6 processes\nMax open files            1024                 4096                 files\n";
        assert_eq!(hard_limit(limits), Some(4096));
        assert_eq!(hard_limit("Max open files unlimited unlimited files"), None);
    }
}
