//! Finds the memory budget: the smallest of `MILENA_MEMORY_BYTES`, the limits of the process's control groups, and the
//! machine's memory.

use std::fs;
use std::path::Path;

use milena_broker::settings::MemoryBudget;
use milena_config::NodeConfig;
use tracing::{info, warn};

use super::platform;

const VARIABLE: &str = "MILENA_MEMORY_BYTES";
/// The pools have minimum sizes, which an idle node and a smaller budget cannot hold.
const BUDGET_BYTES_MIN: u64 = 64 << 20;
/// glibc keeps up to this much freed memory in each arena. By default, every busy thread has its own.
const RETAINED_BYTES_PER_ARENA: u64 = 64 << 20;
const DEFAULT_ARENAS_PER_CORE: u64 = 8;
const ARENAS_MIN: u64 = 2;

/// Returns the budget, or the reason why the variable is invalid.
pub fn budget(config: &NodeConfig) -> Result<MemoryBudget, String> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let container = control_group_limit(Path::new("/sys/fs/cgroup"), &groups);
    let sources = [
        (configured_bytes()?, VARIABLE),
        (container, "the limit of the control group"),
        (physical_bytes(), "the machine's memory"),
    ];
    let known = sources.into_iter();
    let known = known.filter_map(|(bytes, source)| Some((bytes?, source)));
    let Some((bytes, source)) = known.min_by_key(|(bytes, _)| *bytes) else {
        return Ok(MemoryBudget::UNLIMITED);
    };
    info!("the memory budget is {} MiB, from {source}", bytes >> 20);
    let budget = MemoryBudget(bytes);
    if bytes < BUDGET_BYTES_MIN {
        warn!("{source} is {bytes} bytes, but the node needs about {BUDGET_BYTES_MIN} under load");
    } else if let Some(requests) = budget.request_bytes(config).filter(|it| *it >= bytes) {
        warn!(
            "queued.max.request.bytes={requests} lets requests exceed the memory budget of {bytes} bytes"
        );
    }
    Ok(budget)
}

/// Makes the allocator return freed memory sooner if it could otherwise keep more than a quarter of the budget. That
/// costs page faults for large requests.
pub fn tune_allocator(budget: MemoryBudget, threads: usize) {
    if !is_allocator_configured() && threads as u64 * RETAINED_BYTES_PER_ARENA > budget.0 / 4 {
        platform::return_freed_memory_early();
    }
}

/// Limits the allocator's arenas. Request buffers move between threads, and each arena stays at its own peak, because
/// small allocations lie between the freed buffers. This must be called before the node starts its threads.
pub fn limit_arenas(budget: MemoryBudget, cores: usize) {
    let is_configured = is_allocator_configured() || std::env::var_os("MALLOC_ARENA_MAX").is_some();
    if let Some(arenas) = arenas_max(budget, cores).filter(|_| !is_configured) {
        platform::limit_arenas(arenas);
    }
}

/// Returns `None` if glibc's own limit is low enough.
fn arenas_max(budget: MemoryBudget, cores: usize) -> Option<i32> {
    let arenas = (budget.0 / 4 / RETAINED_BYTES_PER_ARENA).max(ARENAS_MIN);
    (arenas < cores as u64 * DEFAULT_ARENAS_PER_CORE).then_some(arenas as i32)
}

fn is_allocator_configured() -> bool {
    std::env::var("GLIBC_TUNABLES").is_ok_and(|it| it.contains("glibc.malloc"))
}

fn configured_bytes() -> Result<Option<u64>, String> {
    let Some(text) = std::env::var_os(VARIABLE).filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    match text.to_string_lossy().trim().parse() {
        // Kubernetes passes 0 for a container without a memory request.
        Ok(0) => Ok(None),
        Ok(bytes) => Ok(Some(bytes)),
        Err(_) => Err(format!(
            "{VARIABLE}={}: must be a number of bytes",
            text.display()
        )),
    }
}

fn physical_bytes() -> Option<u64> {
    // SAFETY: `sysconf` has no preconditions. It returns -1 if it fails.
    let read = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok();
    read(libc::_SC_PHYS_PAGES)?.checked_mul(read(libc::_SC_PAGESIZE)?)
}

/// The lowest limit of the groups in `/proc/self/cgroup` and of their parents. A container may see its own group at
/// the root, although the file names the path on the host.
fn control_group_limit(root: &Path, groups: &str) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (mount, files) = match controllers {
            "" => (root.to_owned(), &["memory.max", "memory.high"][..]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (root.join("memory"), &["memory.limit_in_bytes"][..])
            }
            _ => return None,
        };
        let dirs = Path::new(path.trim_start_matches('/')).ancestors();
        let paths = dirs.flat_map(|dir| files.iter().map(move |file| dir.join(file)));
        let texts = paths.filter_map(|path| fs::read_to_string(mount.join(path)).ok());
        texts
            .filter_map(|text| text.trim().parse::<u64>().ok())
            .min()
    };
    groups.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arenas_keep_at_most_a_quarter_of_the_budget() {
        let arenas =
            [64 << 20, 512 << 20, 2 << 30, 4 << 30].map(|it| arenas_max(MemoryBudget(it), 2));
        assert_eq!(arenas, [Some(2), Some(2), Some(8), None]);
        assert_eq!(arenas_max(MemoryBudget::UNLIMITED, 256), None);
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_parents_applies() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("pod/node/memory.max", "max\n"),
            ("pod/memory.max", "500\n"),
            ("unit/memory.max", "900\n"),
            ("unit/memory.high", "700\n"),
            ("memory/memory.limit_in_bytes", "300\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let limit = |groups| control_group_limit(root.path(), groups);
        assert_eq!(limit("0::/pod/node\n"), Some(500));
        assert_eq!(limit("0::/unit\n"), Some(700));
        assert_eq!(limit("5:cpu:/pod\n4:memory:/docker/1\n0::/\n"), Some(300));
        assert_eq!(limit("0::/\n"), None);
        assert!(physical_bytes() > Some(1 << 20));
    }
}
