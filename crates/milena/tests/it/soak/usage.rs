//! Samples a node's resource usage.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::nodes::Nodes;

/// Memory in KiB, bytes on disk, and counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    pub memory: u64,
    pub open_files: u64,
    threads: u64,
    disk: u64,
    pub files: u64,
}

impl Sample {
    pub fn of_all(nodes: &Nodes) -> BTreeMap<i32, Sample> {
        let node_dirs = nodes.node_dirs().into_iter();
        let samples = node_dirs.map(|(id, node_dir)| {
            (
                id,
                Sample::of_process(nodes.node(id).pid(), &node_dir.data()),
            )
        });
        samples.collect()
    }

    fn of_process(pid: u32, data: &Path) -> Sample {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
        let number = |key: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(key));
            let word = line.and_then(|line| line.split_whitespace().next());
            word.and_then(|word| word.parse().ok()).expect("a number")
        };
        let open = fs::read_dir(format!("/proc/{pid}/fd")).expect("it runs");
        let (files, disk) = on_disk(data);
        Sample {
            // The binary's pages do not count, because the kernel can evict and reload tens of megabytes of them.
            memory: number("RssAnon:") + number("VmSwap:"),
            open_files: open.count() as u64,
            threads: number("Threads:"),
            disk,
            files,
        }
    }

    /// Describes anything that grew by more than a fifth, beyond normal fluctuation.
    pub fn grown_since(&self, before: &Sample) -> Option<String> {
        let all = [
            ("memory in KiB", self.memory, before.memory, 10_000),
            ("open files", self.open_files, before.open_files, 20),
            ("threads", self.threads, before.threads, 4),
            ("bytes on disk", self.disk, before.disk, 4 << 20),
            ("files", self.files, before.files, 20),
        ];
        let grown = all
            .into_iter()
            .filter(|(_, now, before, slack)| *now > before + before / 5 + slack);
        let grown =
            grown.map(|(resource, now, before, _)| format!("{before} {resource} became {now}"));
        let grown: Vec<String> = grown.collect();
        (!grown.is_empty()).then(|| grown.join(", "))
    }
}

/// The number and total size of files. As in Kafka, logs of topics deleted while the node was down remain.
fn on_disk(dir: &Path) -> (u64, u64) {
    let (mut files, mut bytes) = (0, 0);
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    for entry in entries {
        // Ignore a file that was deleted in the meantime.
        let Ok(stat) = entry.metadata() else { continue };
        if !stat.is_dir() {
            use std::os::unix::fs::MetadataExt;
            (files, bytes) = (files + 1, bytes + stat.blocks() * 512);
        } else if !entry.file_name().to_string_lossy().ends_with("-stray") {
            let (more_files, more_bytes) = on_disk(&entry.path());
            (files, bytes) = (files + more_files, bytes + more_bytes);
        }
    }
    (files, bytes)
}
