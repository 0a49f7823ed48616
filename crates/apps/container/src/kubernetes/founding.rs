//! Decides whether a pod founds the quorum, joins it, or already belongs to it.
//!
//! An empty volume does not show whether the cluster is new, so only the volume that created the cluster's record may
//! found the quorum. The first controller writes a random cluster id to its volume as a claim, and proposes that id
//! for the record. It founds the quorum if the record and the claim agree. After a crash the claim is still there, and
//! the pod continues. A replacement volume has no such claim, and so its pod joins.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use milena_disk::OsDisk;
use milena_node_dirs::format::check_no_leftovers;
use milena_tools::settings;

use super::{FORMAT_VERSION, check_format};

/// What a pod can find out about its cluster.
pub trait Cluster {
    /// The id in the record, if there is one.
    fn recorded_id(&self) -> Result<Option<String>, String>;
    /// Creates the record unless it exists, and returns the id that it holds.
    fn propose(&self, id: &str) -> Result<String, String>;
    /// The id that a running node reports.
    fn running_id(&self) -> Result<Option<String>, String>;
}

#[derive(Debug, PartialEq, Eq)]
pub enum Start {
    /// The volume is formatted for this cluster.
    Resume,
    Found(String),
    /// The node starts as an observer. A controller then replaces its old voter entry, if there is one.
    Join(String),
}

pub struct Volume<'a> {
    pub data_dir: &'a Path,
}

impl Volume<'_> {
    /// A key of `meta.properties`, or `None` if the volume is not formatted.
    pub fn meta(&self, key: &str) -> Result<Option<String>, String> {
        let path = self.data_dir.join("meta.properties");
        let failed = |cause: String| format!("{}: {cause}", path.display());
        if !fs::exists(&path).map_err(|error| failed(error.to_string()))? {
            return Ok(None);
        }
        let value = settings::read(&path)?.get(key).map(str::to_owned);
        let value = value.ok_or_else(|| failed(format!("{key} is missing")))?;
        Ok(Some(value))
    }

    fn claim_path(&self) -> PathBuf {
        self.data_dir.with_file_name("founder")
    }

    /// The file has one line, `VERSION CLUSTER_ID`. An incomplete line was never proposed, so it is ignored.
    fn claim(&self) -> Result<Option<String>, String> {
        let path = self.claim_path();
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| self.claim_error(&error))?,
        };
        let line = text.strip_suffix('\n');
        let Some((version, id)) = line.and_then(|line| line.split_once(' ')) else {
            return Ok(None);
        };
        check_format(&path.display().to_string(), Some(version))?;
        Ok(Some(id.to_owned()))
    }

    fn write_claim(&self, id: &str) -> Result<(), String> {
        let written = File::create(self.claim_path()).and_then(|mut file| {
            writeln!(file, "{FORMAT_VERSION} {id}")?;
            file.sync_all()
        });
        self.sync_claim(written)
    }

    /// This must precede the node's first start. Otherwise it could found the quorum again if its data is deleted.
    pub fn remove_claim(&self) -> Result<(), String> {
        match fs::remove_file(self.claim_path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => self.sync_claim(removed),
        }
    }

    fn sync_claim(&self, changed: io::Result<()>) -> Result<(), String> {
        let parent = self.data_dir.parent().unwrap_or(self.data_dir);
        let synced = changed.and_then(|()| File::open(parent)?.sync_all());
        synced.map_err(|error| self.claim_error(&error))
    }

    fn claim_error(&self, error: &io::Error) -> String {
        format!("{}: {error}", self.claim_path().display())
    }
}

/// `new_id` is a random id on the first controller, and `None` on all other nodes. An error can be retried.
pub fn decide(
    cluster: &dyn Cluster,
    volume: &Volume,
    new_id: Option<&str>,
) -> Result<Start, String> {
    if let Some(volume_id) = volume.meta("cluster.id")? {
        // This restores a record that was deleted.
        let recorded = cluster.propose(&volume_id)?;
        if recorded != volume_id {
            return Err(format!(
                "this volume belongs to cluster {volume_id}, but the cluster's ConfigMap names {recorded}"
            ));
        }
        return Ok(Start::Resume);
    }
    // Formatting would refuse too, but the record would then already name a new cluster.
    let dir = volume.data_dir;
    check_no_leftovers(&OsDisk, &[dir.to_owned()], dir).map_err(|error| error.to_string())?;
    let id = match cluster.recorded_id()? {
        Some(id) => id,
        None => create_record(cluster, volume, new_id)?,
    };
    if volume.claim()?.as_ref() == Some(&id) {
        Ok(Start::Found(id))
    } else {
        Ok(Start::Join(id))
    }
}

fn create_record(
    cluster: &dyn Cluster,
    volume: &Volume,
    new_id: Option<&str>,
) -> Result<String, String> {
    // No node starts before the record exists. If one is running, the record was deleted.
    if let Some(id) = cluster.running_id()? {
        return cluster.propose(&id);
    }
    let new_id = new_id.ok_or("the first controller has not founded the cluster yet")?;
    // An earlier proposal that timed out can still arrive, so its claim is kept.
    let claim = volume.claim()?;
    if claim.is_none() {
        volume.write_claim(new_id)?;
    }
    cluster.propose(claim.as_deref().unwrap_or(new_id))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[derive(Default)]
    struct Fake {
        record: RefCell<Option<String>>,
        running: Option<String>,
        loses_responses: bool,
    }

    impl Cluster for Fake {
        fn recorded_id(&self) -> Result<Option<String>, String> {
            Ok(self.record.borrow().clone())
        }

        fn propose(&self, id: &str) -> Result<String, String> {
            let id = self.record.borrow_mut().get_or_insert(id.into()).clone();
            if self.loses_responses {
                Err("timeout".into())
            } else {
                Ok(id)
            }
        }

        fn running_id(&self) -> Result<Option<String>, String> {
            Ok(self.running.clone())
        }
    }

    fn start(cluster: &Fake, temp: &Path, new_id: Option<&str>) -> Result<Start, String> {
        let data_dir = &temp.join("data");
        decide(cluster, &Volume { data_dir }, new_id)
    }

    fn empty() -> tempfile::TempDir {
        tempfile::tempdir().unwrap()
    }

    fn formatted(meta: &str) -> tempfile::TempDir {
        let temp = empty();
        fs::create_dir(temp.path().join("data")).unwrap();
        fs::write(temp.path().join("data/meta.properties"), meta).unwrap();
        temp
    }

    #[test]
    fn only_the_first_volume_of_the_first_controller_founds_the_quorum() {
        let cluster = Fake::default();
        let first = empty();
        assert!(start(&cluster, empty().path(), None).is_err());
        let found = Ok(Start::Found("a".into()));
        let join = Ok(Start::Join("a".into()));
        assert_eq!(start(&cluster, first.path(), Some("a")), found);
        assert_eq!(start(&cluster, empty().path(), None), join);
        assert_eq!(start(&cluster, empty().path(), Some("b")), join);

        let data_dir = &first.path().join("data");
        Volume { data_dir }.remove_claim().unwrap();
        assert_eq!(start(&cluster, first.path(), Some("c")), join);
    }

    #[test]
    fn a_half_restored_volume_does_not_name_a_new_cluster() {
        let cluster = Fake::default();
        let temp = empty();
        fs::create_dir_all(temp.path().join("data/orders-0")).unwrap();
        let error = start(&cluster, temp.path(), Some("a")).unwrap_err();
        assert!(error.contains("orders-0"), "{error}");
        assert_eq!(cluster.recorded_id(), Ok(None));
    }

    #[test]
    fn an_interrupted_founder_continues() {
        let mut cluster = Fake::default();
        let temp = empty();
        // The first crash leaves an incomplete claim.
        fs::write(temp.path().join("founder"), "1 x").unwrap();
        cluster.loses_responses = true;
        assert!(start(&cluster, temp.path(), Some("a")).is_err());
        cluster.loses_responses = false;
        let found = Ok(Start::Found("a".into()));
        assert_eq!(start(&cluster, temp.path(), Some("b")), found);
    }

    #[test]
    fn a_claim_of_another_version_is_rejected() {
        let cluster = Fake::default();
        let temp = empty();
        fs::write(temp.path().join("founder"), "2 a\n").unwrap();
        let error = start(&cluster, temp.path(), Some("b")).unwrap_err();
        assert!(error.contains("format version 2"), "{error}");
        assert_eq!(cluster.recorded_id(), Ok(None));
    }

    #[test]
    fn a_deleted_record_is_restored_from_a_running_node_or_a_volume() {
        let running = Fake {
            running: Some("a".into()),
            ..Fake::default()
        };
        let join = Ok(Start::Join("a".into()));
        assert_eq!(start(&running, empty().path(), Some("b")), join);

        let stopped = Fake::default();
        let temp = formatted("cluster.id=a");
        assert_eq!(start(&stopped, temp.path(), None), Ok(Start::Resume));
        assert_eq!(start(&stopped, empty().path(), Some("b")), join);
    }

    #[test]
    fn a_foreign_or_damaged_volume_does_not_start() {
        let cluster = Fake::default();
        cluster.propose("a").unwrap();
        for (meta, cause) in [("cluster.id=b", "belongs to cluster b"), ("", "is missing")] {
            let error = start(&cluster, formatted(meta).path(), Some("c")).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
