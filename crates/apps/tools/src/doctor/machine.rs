//! The machine that a node is to run on, as far as its properties file leads there.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use milena_config::NodeConfig;
use milena_disk::{Disk, OsDisk};
use rustix::process::{Resource, getrlimit};
use tokio::net::lookup_host;
use tokio::time::{Instant, timeout_at};

use super::looks::disks::Rooms;
use super::report::Report;

/// Logs, connections and everything else share this number.
const FILES_MIN: u64 = 10_000;

/// Whether a server has the log directories of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server {
    Stopped,
    /// With this process id.
    Runs(u32),
}

impl Server {
    /// A server locks the file `.lock` in its log directories.
    pub fn of(config: &NodeConfig) -> Server {
        let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
        let dirs = config.log_dirs().iter().map(|dir| dir.as_path());
        let mut dirs = dirs.chain([config.metadata_log_dir()]);
        let holder = dirs.find_map(|dir| {
            let inode = fs::metadata(dir.join(".lock")).ok()?.ino();
            holder(&locks, inode)
        });
        holder.map_or(Server::Stopped, Server::Runs)
    }
}

/// Who has locked a file, in the words of `/proc/locks`: `1: POSIX  ADVISORY  WRITE 4711 fe:01:1234 0 EOF`.
fn holder(locks: &str, inode: u64) -> Option<u32> {
    let inode = format!(":{inode}");
    locks.lines().find_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let at = words.iter().position(|word| *word == "WRITE")?;
        let (pid, file) = (words.get(at + 1)?, words.get(at + 2)?);
        file.ends_with(&inode).then(|| pid.parse().ok()).flatten()
    })
}

pub fn look(config: &NodeConfig, server: Server, report: &mut Report) {
    open_files(server, report);
    if server == Server::Stopped {
        // One that runs tells the rest itself.
        directories(config, report);
        names(config, report);
    }
    in_a_container(config, report);
}

/// The limit of the server that runs, or of one that would be started from here.
fn open_files(server: Server, report: &mut Report) {
    let (whose, limit) = match server {
        Server::Stopped => (
            "A server that is started from here",
            getrlimit(Resource::Nofile).maximum,
        ),
        Server::Runs(pid) => match fs::read_to_string(format!("/proc/{pid}/limits")) {
            Ok(limits) => ("The server", hard_limit(&limits)),
            Err(error) => {
                return report.unseen("files", format!("the limits of process {pid}: {error}"));
            }
        },
    };
    let Some(limit) = limit.filter(|limit| *limit < FILES_MIN) else {
        return;
    };
    report.advice(
        "files",
        format!("{whose} may open {limit} files: connections beyond {} are refused.", limit / 2),
        "Raise it to 100000: LimitNOFILE= in the unit of systemd, ulimits: nofile: in a compose file, or `ulimit -n`.",
    );
}

/// `Max open files            1024                 4096                 files`; `None` for no limit.
fn hard_limit(limits: &str) -> Option<u64> {
    let line = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

fn directories(config: &NodeConfig, report: &mut Report) {
    let mut rooms = Rooms::default();
    for dir in config.log_dirs() {
        if let Ok(space) = OsDisk.space(dir) {
            rooms.add(&dir.display().to_string(), space.free, space.total);
        }
    }
    rooms.tell(report);
    let dir = config.metadata_log_dir();
    if !exists(&dir.join("meta.properties")) {
        let tool = crate::say::command("kafka-storage");
        report.problem(
            "disks",
            format!("{} is not formatted: the server does not start.", dir.display()),
            format!("For a new cluster of this node alone run `{tool} format --standalone -t $({tool} random-uuid) -c FILE`. Is the disk mounted, if there was one?"),
        );
    }
}

/// What can't be looked at counts as there.
fn exists(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

/// For all names together.
const LOOKUPS_MAX: Duration = Duration::from_millis(700);

/// Names that nobody would find.
fn names(config: &NodeConfig, report: &mut Report) {
    let deadline = Instant::now() + LOOKUPS_MAX;
    for endpoint in config.advertised_broker_listeners() {
        let host = endpoint.host.as_str();
        if matches!(host, "" | "0.0.0.0") {
            continue;
        }
        let look_up = async { timeout_at(deadline, lookup_host((host, endpoint.port))).await };
        match milena_client::run(look_up) {
            Ok(Ok(_)) => {}
            Err(_) => report.unseen("addresses", format!("no name server answers in time for {host}")),
            Ok(Err(_)) => report.problem(
            "addresses",
            format!("advertised.listeners has {endpoint}, and no name server that this machine asks knows {host}."),
            "Name an address that clients can look up.",
        ),}
    }
}

/// Clients are told an address that counts inside alone.
fn in_a_container(config: &NodeConfig, report: &mut Report) {
    let is_container = ["/.dockerenv", "/run/.containerenv"]
        .iter()
        .any(|path| Path::new(path).exists());
    let listeners = config.advertised_broker_listeners();
    if is_container && listeners.iter().any(|endpoint| endpoint.host == "0.0.0.0") {
        report.advice(
            "addresses",
            "This is a container, and clients are told the address at which they arrive in it: those outside may not reach it.",
            "Set advertised.listeners to the address and port that are published, for example PLAINTEXT://localhost:9092.",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_tells_who_runs_and_what_it_may_open() {
        let locks = "1: FLOCK  ADVISORY  WRITE 17 fe:01:5 0 EOF\n2: POSIX  ADVISORY  WRITE 4711 fe:01:1234 0 EOF\n";
        assert_eq!(holder(locks, 1234), Some(4711));
        assert_eq!(holder(locks, 234), None);
        let limits = "Max processes 5 6 processes\nMax open files            1024                 4096                 files\n";
        assert_eq!(hard_limit(limits), Some(4096));
        assert_eq!(hard_limit("Max open files unlimited unlimited files"), None);
    }
}
