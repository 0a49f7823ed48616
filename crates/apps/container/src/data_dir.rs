//! Finds the data directory and its owner, as whom the server runs.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use crate::variables::{Environment, Image, Keys};

/// The owner of a new directory. Containers on OpenShift run as an arbitrary user with group 0.
const USER: u32 = 1000;
const GROUP: u32 = 0;

/// A user and a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub user: u32,
    pub group: u32,
}

/// Whether this process may switch to another user.
pub fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
}

/// Returns the content of `/proc/self/mountinfo`.
pub fn mounts() -> String {
    fs::read_to_string("/proc/self/mountinfo").unwrap_or_default()
}

/// Returns the container's host name.
pub fn host_name(environment: &Environment) -> String {
    environment.get("HOSTNAME").cloned().unwrap_or_else(|| {
        let name = fs::read_to_string("/proc/sys/kernel/hostname");
        name.unwrap_or_default().trim().to_owned()
    })
}

/// Returns the directories that the keys name, or else that of an earlier container, or else the image's.
pub fn log_dirs(keys: &Keys, image: Image, environment: &Environment) -> Result<String, String> {
    let set = keys.get("log.dirs").or_else(|| keys.get("log.dir"));
    if let Some(dirs) = set.filter(|dirs| !dirs.is_empty()) {
        return Ok(dirs.clone());
    }
    let data = image.data_dir(&host_name(environment));
    let earlier = of_earlier_container(Path::new(&data))?;
    Ok(earlier.map_or(data, |dir| dir.display().to_string()))
}

/// Creates the directory if it is missing, and returns its owner. An empty directory of root was created by the
/// container runtime, so it is handed to the server's user. `server` is that user, if an earlier directory decided it.
pub fn claim(data: &Path, server: Option<Owner>) -> io::Result<Owner> {
    let mut missing: Vec<&Path> = data.ancestors().take_while(|dir| !dir.exists()).collect();
    let existing = data.ancestors().nth(missing.len()).unwrap_or(data);
    let stat = fs::metadata(existing)?;
    // The image's own volume is visible in /var/lib/kafka.
    let is_empty = || {
        let mut entries = fs::read_dir(existing)?.flatten();
        io::Result::Ok(entries.all(|entry| missing.is_empty() && entry.file_name() == "data"))
    };
    let is_new = stat.uid() == 0 && is_empty()?;
    let (user, group) = if is_new || (stat.uid() == 0 && !missing.is_empty()) {
        (USER, GROUP)
    } else {
        (stat.uid(), stat.gid())
    };
    let owner = server.unwrap_or(Owner { user, group });
    fs::create_dir_all(data)?;
    if is_new {
        missing.push(existing);
    }
    for dir in missing {
        chown(dir, Some(owner.user), Some(owner.group))?;
    }
    Ok(owner)
}

/// Whether a broker has left data in this directory, or in that of an earlier container.
pub fn has_data(data: &Path) -> bool {
    is_formatted(data) || of_earlier_container(data) != Ok(None)
}

pub fn is_formatted(dir: &Path) -> bool {
    dir.join("meta.properties").exists()
}

/// A mount of the container, other than its root.
pub struct Mount<'a> {
    pub at: &'a Path,
    /// Docker created it for a `VOLUME` of the image. The name of such a volume is 64 random hexadecimal digits.
    pub is_anonymous: bool,
}

/// Returns the mounts that contain `dir`. `mounts` is `/proc/self/mountinfo`.
pub fn mounts_around<'a>(dir: &'a Path, mounts: &'a str) -> impl Iterator<Item = Mount<'a>> {
    let is_random = |name: &str| name.len() == 64 && name.bytes().all(|b| b.is_ascii_hexdigit());
    mounts.lines().filter_map(move |line| {
        let mut words = line.split(' ').skip(3);
        let (source, at) = words.next().zip(words.next())?;
        (at != "/" && dir.starts_with(at)).then(|| Mount {
            at: Path::new(at),
            is_anonymous: source.split('/').any(is_random),
        })
    })
}

/// Whether the compose file has a volume for this directory.
pub fn has_volume(data: &Path, mounts: &str) -> bool {
    mounts_around(data, mounts).any(|mount| !mount.is_anonymous)
}

/// Returns the data of an earlier container. A recreated container has a new host name, which is part of the path.
///
/// # Errors
/// There are several such directories, so the user must choose.
pub fn of_earlier_container(data: &Path) -> Result<Option<PathBuf>, String> {
    let (Some(parent), false) = (data.parent(), is_formatted(data)) else {
        return Ok(None);
    };
    let prefix = "kafka-logs-";
    let siblings = fs::read_dir(parent).into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = siblings
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix))
        .map(|entry| entry.path())
        .filter(|dir| is_formatted(dir))
        .collect();
    found.sort();
    match found.len() {
        0 | 1 => Ok(found.pop()),
        _ => {
            let names: Vec<String> = found.iter().map(|dir| dir.display().to_string()).collect();
            Err(format!(
                "{} is new, and several earlier containers left data: {}. Set KAFKA_LOG_DIRS to the one to use",
                data.display(),
                names.join(", ")
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_of_an_earlier_container_is_found() {
        let home = tempfile::tempdir().unwrap();
        let dir = |name: &str| home.path().join(format!("kafka-logs-{name}"));
        let data = dir("new");
        assert_eq!(of_earlier_container(&data), Ok(None));
        for name in ["a", "b"] {
            fs::create_dir(dir(name)).unwrap();
        }
        assert_eq!(of_earlier_container(&data), Ok(None), "both are empty");
        let format = |name| fs::write(dir(name).join("meta.properties"), "");
        format("a").unwrap();
        assert_eq!(of_earlier_container(&data), Ok(Some(dir("a"))));
        format("b").unwrap();
        let several = of_earlier_container(&data).unwrap_err();
        assert!(several.contains("kafka-logs-a") && several.contains("KAFKA_LOG_DIRS"));
        format("b").and_then(|()| fs::create_dir(&data)).unwrap();
        format("new").unwrap();
        assert_eq!(
            of_earlier_container(&data),
            Ok(None),
            "the new container has its own data"
        );
    }

    #[test]
    fn an_anonymous_volume_is_not_a_volume_of_the_user() {
        let random = "0f".repeat(32);
        let mounts = format!(
            "1 0 0:1 / / rw\n2 1 8:1 /volumes/shop_kafka/_data /kafka rw\n3 1 8:1 /volumes/{random}/_data /var/lib/kafka/data rw"
        );
        assert!(has_volume(Path::new("/kafka/kafka-logs-a"), &mounts));
        assert!(!has_volume(Path::new("/var/lib/kafka/data"), &mounts));
    }

    #[test]
    fn an_existing_directory_keeps_its_owner() {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("data");
        fs::create_dir(&data).unwrap();
        fs::write(data.join("meta.properties"), "").unwrap();
        let own = fs::metadata(&data).unwrap();
        let owner = claim(&data, None).unwrap();
        assert_eq!((owner.user, owner.group), (own.uid(), own.gid()));
        if is_root() {
            let new = claim(&home.path().join("new/data"), None).unwrap();
            assert_eq!(new.user, USER);
            let parent = home.path().join("kafka");
            fs::create_dir_all(parent.join("data")).unwrap();
            assert_eq!(claim(&parent, None).unwrap().user, USER);
        }
    }
}
