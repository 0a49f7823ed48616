//! Whose a data folder is, and so under whose rights the server runs.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

/// Who owns a folder that is new. Containers of OpenShift have any user, and group 0.
const USER: u32 = 1000;
const GROUP: u32 = 0;

/// A user and a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub user: u32,
    pub group: u32,
}

/// Whether this process may take another user's rights.
pub fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
}

/// Makes the folder where it is missing. An empty one that is root's was made by the container's own machinery: it becomes the
/// server's. `server` is its user, where an earlier folder has decided that.
pub fn take(data: &Path, server: Option<Owner>) -> io::Result<Owner> {
    let mut missing: Vec<&Path> = data.ancestors().take_while(|dir| !dir.exists()).collect();
    let there = data.ancestors().nth(missing.len()).unwrap_or(data);
    let stat = fs::metadata(there)?;
    let is_new = stat.uid() == 0 && fs::read_dir(there)?.next().is_none();
    let owner = match is_new || (stat.uid() == 0 && !missing.is_empty()) {
        true => Owner {
            user: USER,
            group: GROUP,
        },
        false => Owner {
            user: stat.uid(),
            group: stat.gid(),
        },
    };
    let owner = server.unwrap_or(owner);
    fs::create_dir_all(data)?;
    if is_new {
        missing.push(there);
    }
    for dir in missing {
        chown(dir, Some(owner.user), Some(owner.group))?;
    }
    Ok(owner)
}

/// Whether a broker has left data in this folder, or in that of an earlier container.
pub fn has_data(data: &Path) -> bool {
    is_formatted(data) || under_an_earlier_name(data) != Ok(None)
}

fn is_formatted(dir: &Path) -> bool {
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

/// A container that was made anew has another name, and its data lies under the earlier one.
///
/// # Errors
/// There are several: nobody but the user knows which counts.
pub fn under_an_earlier_name(data: &Path) -> Result<Option<PathBuf>, String> {
    let (Some(parent), false) = (data.parent(), is_formatted(data)) else {
        return Ok(None);
    };
    let prefix = "kafka-logs-";
    let beside = fs::read_dir(parent).into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = beside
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
                "{} is new, and there is data of several earlier containers: {}. Set KAFKA_LOG_DIRS to the one that counts",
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
        let home = tempfile::tempdir().expect("a directory");
        let dir = |name: &str| home.path().join(format!("kafka-logs-{name}"));
        let data = dir("new");
        assert_eq!(under_an_earlier_name(&data), Ok(None));
        for name in ["a", "b"] {
            fs::create_dir(dir(name)).expect("it is made");
        }
        assert_eq!(under_an_earlier_name(&data), Ok(None), "both are empty");
        let format = |name| fs::write(dir(name).join("meta.properties"), "");
        format("a").expect("it is written");
        assert_eq!(under_an_earlier_name(&data), Ok(Some(dir("a"))));
        format("b").expect("it is written");
        let several = under_an_earlier_name(&data).expect_err("which counts?");
        assert!(several.contains("kafka-logs-a") && several.contains("KAFKA_LOG_DIRS"));
        format("b")
            .and_then(|()| fs::create_dir(&data))
            .expect("made");
        format("new").expect("it is written");
        assert_eq!(under_an_earlier_name(&data), Ok(None), "it has its own");
    }

    #[test]
    fn only_a_volume_of_the_compose_file_counts() {
        let random = "0f".repeat(32);
        let mounts = format!(
            "1 0 0:1 / / rw\n2 1 8:1 /volumes/shop_kafka/_data /kafka rw\n3 1 8:1 /volumes/{random}/_data /var/lib/kafka/data rw"
        );
        assert!(has_volume(Path::new("/kafka/kafka-logs-a"), &mounts));
        assert!(!has_volume(Path::new("/var/lib/kafka/data"), &mounts));
    }

    #[test]
    fn a_folder_of_somebody_stays_theirs() {
        let home = tempfile::tempdir().expect("a directory");
        let data = home.path().join("data");
        fs::create_dir(&data).expect("it is made");
        fs::write(data.join("meta.properties"), "").expect("it is written");
        let own = fs::metadata(&data).expect("it is there");
        let owner = take(&data, None).expect("it is there");
        assert_eq!((owner.user, owner.group), (own.uid(), own.gid()));
        if is_root() {
            let new = take(&home.path().join("made/anew"), None).expect("it is made");
            assert_eq!(new.user, USER);
        }
    }
}
