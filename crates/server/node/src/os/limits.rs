//! Operating system limits and resources.

use milena_disk::FileLimits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

use super::platform;

/// Raises the open file limit to the hard limit, as the JVM does. Returns `None` if it is unlimited.
pub fn raise_open_file_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: platform::open_files_max(limit),
        maximum: limit.maximum,
    };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => raised.current,
        Err(error) => {
            warn!(%error, "failed to raise the limit of open files; it remains {:?}", limit.current);
            limit.current
        }
    }
}

/// The division of the open file limit, which keeps connections from using the descriptors that logs need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenFileBudget {
    /// The files that logs may keep open. They use the descriptors that connections do not need, except for a margin
    /// that new connections take while files are being closed.
    pub logs: FileLimits,
    /// Log files and client connections together.
    pub total: usize,
    /// Client connections.
    pub connections: usize,
    /// Additional connections for other nodes. The same number again is left for everything else.
    pub inter_node_connections: usize,
}

impl OpenFileBudget {
    const RESERVE_MIN: usize = 64;
    const RESERVE_MAX: usize = 1024;

    pub fn from_limit(limit: Option<u64>) -> OpenFileBudget {
        let total = limit.map_or(usize::MAX, |limit| limit.try_into().unwrap_or(usize::MAX));
        let reserve = (total / 8).clamp(OpenFileBudget::RESERVE_MIN, OpenFileBudget::RESERVE_MAX);
        let rest = total.saturating_sub(reserve);
        OpenFileBudget {
            logs: FileLimits {
                shared: rest - rest / 4,
                guaranteed: rest / 4 - rest / 16,
                backlog: rest / 16,
            },
            total: rest,
            connections: rest - rest / 4,
            inter_node_connections: reserve / 2,
        }
    }
}

pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// A random seed from the operating system.
pub fn seed() -> std::io::Result<u64> {
    random_bytes().map(u64::from_le_bytes)
}

/// Random bytes from the operating system.
pub fn random_bytes<const N: usize>() -> std::io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(std::io::Error::other)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_budgets_stay_within_the_limit() {
        for limit in [64, 100, 300, 1024, 20_000, 1 << 20, u64::MAX] {
            let files = OpenFileBudget::from_limit(Some(limit));
            let allocated = (files.logs.guaranteed + files.logs.backlog)
                .checked_add(files.connections + 2 * files.inter_node_connections);
            assert!(
                allocated.is_some_and(|total| total as u64 <= limit),
                "{files:?}"
            );
        }
        let small = OpenFileBudget::from_limit(Some(300));
        assert_eq!(
            (
                small.logs.shared,
                small.connections,
                small.inter_node_connections
            ),
            (177, 177, 32)
        );
    }
}
