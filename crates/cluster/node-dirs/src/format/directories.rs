//! Checks the `meta.properties` files of all log directories together: they have to name the same cluster and the same
//! node, and each directory needs its own id. Kafka class: `MetaPropertiesEnsemble`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use milena_base::{BrokerId, Uuid};
use milena_disk::{Disk, read_all};
use milena_log::PartitionDir;
use milena_log::meta_properties::{self, MetaProperties};
use milena_log::names::{DirectoryKind, parse_directory};
use milena_raft::Fault;

/// The largest size of a `meta.properties` file.
pub const BYTES_MAX: u64 = 1 << 20;

/// The log directories, with and without `meta.properties`.
#[derive(Clone, Debug, Default)]
pub struct Ensemble {
    pub formatted: Vec<(PathBuf, MetaProperties)>,
    /// Directories without `meta.properties`, or that do not exist.
    pub empty: Vec<PathBuf>,
}

impl Ensemble {
    /// Reads the file of each directory. It fails if a file cannot be read, since its content is then unknown.
    pub fn load(disk: &dyn Disk, directories: &[PathBuf]) -> Result<Ensemble, Fault> {
        let mut ensemble = Ensemble::default();
        for dir in directories {
            let path = dir.join(meta_properties::FILE);
            match read(disk, &path).map_err(|error| Fault::io(path.display().to_string(), error))? {
                Some(meta) => ensemble.formatted.push((dir.clone(), meta)),
                None => ensemble.empty.push(dir.clone()),
            }
        }
        Ok(ensemble)
    }

    /// Whether one of the directories has this id.
    pub fn has_directory_id(&self, id: Uuid) -> bool {
        self.formatted
            .iter()
            .any(|(_, meta)| meta.directory_id == Some(id))
    }

    /// The id of the cluster that the directories belong to.
    pub fn cluster_id(&self) -> Option<&str> {
        self.formatted
            .iter()
            .find_map(|(_, meta)| meta.cluster_id.as_deref())
    }

    /// The partitions' directories of one kind, in all directories that are formatted.
    pub fn partitions(
        &self,
        disk: &dyn Disk,
        kind: DirectoryKind,
    ) -> Result<Vec<PartitionDir>, Fault> {
        let mut found = Vec::new();
        for (dir, _) in &self.formatted {
            let entries = disk.list(dir);
            let entries = entries.map_err(|error| Fault::io(dir.display().to_string(), error))?;
            let dirs = entries
                .iter()
                .filter(|entry| entry.is_dir)
                .filter_map(|entry| {
                    let (partition, kind) = parse_directory(&entry.name)?;
                    let path = dir.join(&entry.name);
                    Some(PartitionDir {
                        partition,
                        kind,
                        path,
                    })
                });
            found.extend(dirs.filter(|dir| dir.kind == kind));
        }
        Ok(found)
    }
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<Option<MetaProperties>> {
    let invalid = |text: String| io::Error::new(io::ErrorKind::InvalidData, text);
    let Some(bytes) = read_all(disk, path, BYTES_MAX)? else {
        return Ok(None);
    };
    let text = String::from_utf8(bytes).map_err(|_| invalid("not UTF-8".to_owned()))?;
    let meta = MetaProperties::parse(&text).map_err(|error| invalid(error.to_string()))?;
    Ok(Some(meta))
}

/// Checks that the formatted directories agree with each other and with the expected ids. The error text says what is
/// different.
pub fn verify(
    ensemble: &Ensemble,
    cluster: Option<&str>,
    node: Option<BrokerId>,
) -> Result<(), String> {
    let mut cluster = cluster.map(str::to_owned);
    let mut node = node;
    let mut ids: BTreeMap<Uuid, &Path> = BTreeMap::new();
    for (dir, meta) in &ensemble.formatted {
        let path = dir.join(meta_properties::FILE);
        let path = path.display();
        match (&meta.cluster_id, &cluster) {
            (None, _) if meta.version >= 1 => {
                return Err(format!(
                    "cluster.id was not specified in the v1 file: {path}"
                ));
            }
            (Some(read), Some(expected)) if read != expected => {
                return Err(format!(
                    "Invalid cluster.id in: {path}. Expected {expected}, but read {read}"
                ));
            }
            (read, _) => cluster = cluster.or_else(|| read.clone()),
        }
        match (meta.node_id, node) {
            (None, _) if meta.version >= 1 => {
                return Err(format!("node.id was not specified in {path}"));
            }
            (Some(read), Some(expected)) if read != expected => {
                return Err(format!(
                    "Stored node id {read} doesn't match previous node id {expected} in {path}. If you moved your data, make \
                     sure your configured node id matches. If you intend to create a new node, you should remove all data in \
                     your data directories."
                ));
            }
            (read, _) => node = node.or(read),
        }
        if let Some(id) = meta.directory_id
            && let Some(other) = ids.insert(id, dir)
        {
            return Err(format!(
                "Duplicate directory ID {id} found. It was the ID of {}, but also of {}",
                other.display(),
                dir.display()
            ));
        }
    }
    Ok(())
}

/// Creates a directory, and makes it durable together with all parents that were created.
pub(super) fn make_durable(disk: &dyn Disk, dir: &Path) -> Result<(), Fault> {
    let make = || -> io::Result<()> {
        let mut parents = Vec::new();
        let mut current = dir;
        while let Some(parent) = current.parent() {
            parents.push(parent);
            if disk.stat(parent)?.is_some() {
                break;
            }
            current = parent;
        }
        disk.create_dir_all(dir)?;
        parents
            .into_iter()
            .try_for_each(|parent| disk.sync_dir(parent))
    };
    make().map_err(|error| Fault::io(dir.display().to_string(), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta(cluster: &str, node: i32, directory: u64) -> MetaProperties {
        MetaProperties {
            version: 1,
            cluster_id: Some(cluster.to_owned()),
            node_id: Some(BrokerId(node)),
            directory_id: Some(Uuid::from_parts(5, directory)),
        }
    }

    #[test]
    fn formatted_directories_have_to_name_the_same_cluster_and_node() {
        let with = |second: MetaProperties| Ensemble {
            formatted: vec![("/a".into(), meta("c", 1, 1)), ("/b".into(), second)],
            empty: Vec::new(),
        };
        assert_eq!(
            verify(&with(meta("c", 1, 2)), Some("c"), Some(BrokerId(1))),
            Ok(())
        );
        assert_eq!(verify(&with(meta("c", 1, 2)), None, None), Ok(()));
        for (second, word) in [
            (meta("d", 1, 2), "cluster.id"),
            (meta("c", 2, 2), "node id"),
            (meta("c", 1, 1), "Duplicate"),
        ] {
            let error = verify(&with(second), None, None).unwrap_err();
            assert!(error.contains(word), "{error}");
        }
        let error = verify(&with(meta("c", 1, 2)), Some("x"), None).unwrap_err();
        assert!(error.contains("Expected x, but read c"), "{error}");
    }
}
