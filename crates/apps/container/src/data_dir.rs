//! Finds the data directory and its owner, as whom the server runs.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, chown, lchown};
use std::path::{Path, PathBuf};

use milena_disk::OsDisk;
use milena_node_dirs::format::Unfinished;

use crate::variables::{Environment, Image, Keys, get};

/// The owner of a new directory. Containers on OpenShift run as an arbitrary user with group 0.
const USER: u32 = 1000;
const GROUP: u32 = 0;
/// Without `log.dirs`, Apache's image stores data in one of these, depending on whether it uses its default file.
const KAFKA_DIRS: [&str; 2] = ["/tmp/kafka-logs", "/tmp/kraft-combined-logs"];
/// With `true`, a node starts with empty directories although it ignores other data.
const START_EMPTY: &str = "MILENA_START_EMPTY";

/// A user and a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub user: u32,
    pub group: u32,
}

/// Whether this process runs as root.
pub fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|metadata| metadata.uid() == 0)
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

/// Returns `log.dirs`, or else the place at which the old image or an earlier container would have stored the data.
pub fn log_dirs(keys: &Keys, image: Image, environment: &Environment) -> Result<String, String> {
    let log_dir = get(keys, "log.dir");
    if let Some(dirs) = get(keys, "log.dirs").or(log_dir.filter(|dirs| any_in_use(dirs))) {
        return Ok(dirs.to_owned());
    }
    let data = image.data_dir(&host_name(environment));
    let earlier = find_earlier_data(Path::new(&data))?;
    let data = earlier.map_or(data, |dir| dir.display().to_string());
    let mut candidates = Vec::from_iter(log_dir);
    // Most images set log.dirs themselves, which overrides the user's log.dir.
    candidates.push(data.as_str());
    if log_dir.is_none() && image == Image::Apache {
        candidates.extend(KAFKA_DIRS);
    }
    Ok(choose(&candidates, &mounts()).to_owned())
}

/// Returns the first candidate with data, or else the first with a volume, or else the first.
fn choose<'a>(candidates: &[&'a str], mounts: &str) -> &'a str {
    let with_data = candidates.iter().find(|dirs| any_in_use(dirs));
    let with_volume = candidates.iter().find(|dir| has_data_volume(dir, mounts));
    with_data.or(with_volume).copied().unwrap_or(candidates[0])
}

/// Like [`has_volume`], except that a volume at `/tmp` is for temporary files.
fn has_data_volume(dir: &str, mounts: &str) -> bool {
    enclosing_mounts(Path::new(dir), mounts)
        .any(|mount| !mount.is_anonymous && mount.mount_point != Path::new("/tmp"))
}

/// Whether one of these comma-separated directories is formatted or being restored.
pub fn any_in_use(dirs: &str) -> bool {
    dirs.split(',').any(|dir| is_in_use(Path::new(dir.trim())))
}

/// Returns the warnings for data and volumes that a node with these keys does not use.
///
/// # Errors
/// The node would begin empty beside such data. Clients would then write a second history of the same topics.
pub fn check_unused(keys: &Keys, environment: &Environment) -> Result<Vec<String>, String> {
    let known = Image::ALL.map(|image| image.data_dir(&host_name(environment)));
    let known: Vec<&str> = known.iter().map(String::as_str).chain(KAFKA_DIRS).collect();
    check_among(&known, keys, environment, &mounts())
}

fn check_among(
    known: &[&str],
    keys: &Keys,
    environment: &Environment,
    mounts: &str,
) -> Result<Vec<String>, String> {
    let dirs = &keys["log.dirs"];
    let used = dirs.split(',').chain(get(keys, "metadata.log.dir"));
    let used: Vec<&str> = used.map(str::trim).collect();
    let may_ignore_data = used.iter().any(|dir| is_in_use(Path::new(dir)))
        || get(environment, START_EMPTY).is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let has_volume = used.iter().any(|dir| has_data_volume(dir, mounts));
    let mut warnings = Vec::new();
    // 0.8.0 has stored its data under these names, which differ for characters outside ASCII.
    let encoded_twice = used
        .iter()
        .map(|dir| String::from_iter(dir.bytes().map(char::from)));
    let encoded_twice = Vec::from_iter(encoded_twice);
    for dir in known
        .iter()
        .copied()
        .chain(encoded_twice.iter().map(String::as_str))
    {
        if used
            .iter()
            .any(|used_dir| Path::new(used_dir).starts_with(dir))
        {
            continue;
        }
        if is_in_use(Path::new(dir)) {
            if !may_ignore_data {
                return Err(format!(
                    "the node would start empty, because log.dirs is {dirs}, although {dir} has data. To use that data, \
                     move it or set log.dirs to {dir}. To start without it, set {START_EMPTY}=true"
                ));
            }
            warnings.push(format!(
                "the data in {dir} is ignored, because log.dirs is {dirs}"
            ));
        } else if !has_volume && has_data_volume(dir, mounts) {
            warnings.push(format!(
                "the volume for {dir} is not used, because log.dirs is {dirs}"
            ));
        }
    }
    Ok(warnings)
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

/// Gives the files in a formatted directory to the server's user. A container that ran as another user wrote them.
/// Symbolic links are not followed.
pub fn hand_over(data: &Path, owner: Owner) -> io::Result<()> {
    if !is_formatted(data) {
        return Ok(());
    }
    // The first directory decides the user, so a later one may belong to another.
    if fs::symlink_metadata(data).is_ok_and(|stat| stat.is_dir() && stat.uid() != owner.user) {
        lchown(data, Some(owner.user), None)?;
    }
    let mut dirs = vec![data.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir)? {
            let entry = entry?;
            if entry.file_name() == "lost+found" {
                continue;
            }
            let stat = entry.metadata()?;
            if stat.uid() != owner.user {
                lchown(entry.path(), Some(owner.user), None)?;
            }
            // Partitions have no subdirectories, so anything deeper is not the server's.
            if stat.is_dir() && dir == data {
                dirs.push(entry.path());
            }
        }
    }
    Ok(())
}

/// Whether a broker has left data in this directory, or in that of an earlier container.
pub fn has_data(data: &Path) -> bool {
    is_in_use(data) || find_earlier_data(data) != Ok(None)
}

/// A search must also find an unfinished restore. Otherwise an empty cluster would start in another directory.
fn is_in_use(dir: &Path) -> bool {
    is_formatted(dir) || Unfinished::Restore.is_marked(&OsDisk, dir)
}

pub fn is_formatted(dir: &Path) -> bool {
    dir.join("meta.properties").exists()
}

/// A mount of the container, other than its root.
pub struct Mount<'a> {
    pub mount_point: &'a Path,
    /// Docker created it for a `VOLUME` of the image. The name of such a volume is 64 random hexadecimal digits.
    pub is_anonymous: bool,
}

/// Returns the mounts that contain `dir`. `mounts` is `/proc/self/mountinfo`.
pub fn enclosing_mounts<'a>(dir: &'a Path, mounts: &'a str) -> impl Iterator<Item = Mount<'a>> {
    let is_random = |name: &str| name.len() == 64 && name.bytes().all(|b| b.is_ascii_hexdigit());
    mounts.lines().filter_map(move |line| {
        let mut words = line.split(' ').skip(3);
        let (source, mount_point) = words.next().zip(words.next())?;
        (mount_point != "/" && dir.starts_with(mount_point)).then(|| Mount {
            mount_point: Path::new(mount_point),
            is_anonymous: source.split('/').any(is_random),
        })
    })
}

/// Whether the compose file has a volume for this directory.
pub fn has_volume(data: &Path, mounts: &str) -> bool {
    enclosing_mounts(data, mounts).any(|mount| !mount.is_anonymous)
}

/// Returns the data of an earlier container. A recreated container has a new host name, which is part of the path.
///
/// # Errors
/// There are several such directories, so the user must choose.
pub fn find_earlier_data(data: &Path) -> Result<Option<PathBuf>, String> {
    if is_in_use(data) {
        return Ok(None);
    }
    let Some(parent) = data.parent() else {
        return Ok(None);
    };
    let prefix = "kafka-logs-";
    let siblings = fs::read_dir(parent).into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = siblings
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix))
        .map(|entry| entry.path())
        .filter(|dir| is_in_use(dir))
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
    use crate::variables::pairs;

    fn unused_among(known: &[&str], dirs: &str, mounts: &str) -> Vec<String> {
        let keys = pairs(&format!("log.dirs={dirs}"));
        check_among(known, &keys, &Environment::new(), mounts).unwrap()
    }

    #[test]
    fn the_data_of_an_earlier_container_is_found() {
        let temp = tempfile::tempdir().unwrap();
        let dir = |name: &str| temp.path().join(format!("kafka-logs-{name}"));
        let data = dir("new");
        assert_eq!(find_earlier_data(&data), Ok(None));
        for name in ["a", "b"] {
            fs::create_dir(dir(name)).unwrap();
        }
        assert_eq!(find_earlier_data(&data), Ok(None), "both are empty");
        let format = |name| fs::write(dir(name).join("meta.properties"), "");
        format("a").unwrap();
        assert_eq!(find_earlier_data(&data), Ok(Some(dir("a"))));
        format("b").unwrap();
        let error = find_earlier_data(&data).unwrap_err();
        assert!(error.contains("kafka-logs-a") && error.contains("KAFKA_LOG_DIRS"));
        format("b").and_then(|()| fs::create_dir(&data)).unwrap();
        format("new").unwrap();
        assert_eq!(
            find_earlier_data(&data),
            Ok(None),
            "the new container has its own data"
        );
    }

    #[test]
    fn an_unfinished_restore_is_not_passed_over() {
        let temp = tempfile::tempdir().unwrap();
        let [new, restored] =
            ["kafka-logs-new", "kafka-logs-old"].map(|name| temp.path().join(name));
        fs::create_dir(&restored).unwrap();
        Unfinished::Restore.mark(&OsDisk, &restored, "").unwrap();
        let candidates = [&new, &restored].map(|dir| dir.to_str().unwrap());
        assert_eq!(choose(&candidates, ""), candidates[1]);
        assert_eq!(find_earlier_data(&new), Ok(Some(restored)));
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
        let temp = tempfile::tempdir().unwrap();
        let data = temp.path().join("data");
        fs::create_dir(&data).unwrap();
        fs::write(data.join("meta.properties"), "").unwrap();
        let metadata = fs::metadata(&data).unwrap();
        let owner = claim(&data, None).unwrap();
        assert_eq!((owner.user, owner.group), (metadata.uid(), metadata.gid()));
        if is_root() {
            let new = claim(&temp.path().join("new/data"), None).unwrap();
            assert_eq!(new.user, USER);
            let parent = temp.path().join("kafka");
            fs::create_dir_all(parent.join("data")).unwrap();
            assert_eq!(claim(&parent, None).unwrap().user, USER);
        }
    }

    #[test]
    fn data_that_root_wrote_is_handed_over_but_not_the_target_of_a_link() {
        if !is_root() {
            return;
        }
        let temp = tempfile::tempdir().unwrap();
        let data = temp.path().join("data");
        let other = temp.path().join("other");
        fs::create_dir_all(data.join("t-0")).unwrap();
        for path in [
            data.join("meta.properties"),
            data.join("t-0/0.log"),
            other.clone(),
        ] {
            fs::write(path, "").unwrap();
        }
        std::os::unix::fs::symlink(&other, data.join("link")).unwrap();
        let user = USER;
        let group = GROUP;
        hand_over(&data, Owner { user, group }).unwrap();
        let paths = [data.join("t-0/0.log"), data, other];
        let owners = paths.map(|it| fs::metadata(it).unwrap().uid());
        assert_eq!(owners, [USER, USER, 0]);
    }

    #[test]
    fn data_and_then_a_volume_choose_the_directory() {
        let temp = tempfile::tempdir().unwrap();
        let [first, second] = ["a", "b"].map(|name| temp.path().join(name).display().to_string());
        let candidates = [first.as_str(), second.as_str()];
        let volume_at = |mount_point: &str| format!("2 1 8:1 /volumes/shop/_data {mount_point} rw");
        assert_eq!(choose(&candidates, ""), first);
        assert_eq!(choose(&candidates, &volume_at(&second)), second);
        assert!(!has_data_volume(KAFKA_DIRS[0], &volume_at("/tmp")));
        fs::create_dir(&second).unwrap();
        fs::write(Path::new(&second).join("meta.properties"), "").unwrap();
        assert_eq!(choose(&candidates, &volume_at(&first)), second);
    }

    #[test]
    fn a_node_starts_empty_beside_data_only_on_request() {
        let temp = tempfile::tempdir().unwrap();
        let [old, new] = ["a", "b"].map(|name| temp.path().join(name).display().to_string());
        let format = |dir: &str| {
            fs::create_dir(dir).unwrap();
            fs::write(Path::new(dir).join("meta.properties"), "").unwrap();
        };
        let check =
            |keys: &str, variables| check_among(&[&old], &pairs(keys), &pairs(variables), "");
        let keys = &format!("log.dirs={new}");
        assert_eq!(check(keys, ""), Ok(vec![]));

        format(&old);
        assert!(check(keys, "").unwrap_err().contains(START_EMPTY));
        assert_eq!(check(&format!("log.dirs={old}"), ""), Ok(vec![]));
        assert_eq!(
            check(&format!("{keys} metadata.log.dir={old}"), ""),
            Ok(vec![])
        );
        let warning = format!("the data in {old} is ignored, because log.dirs is {new}");
        assert_eq!(
            check(keys, "MILENA_START_EMPTY=true"),
            Ok(vec![warning.clone()])
        );

        // A node that has its own data restarts without the variable.
        format(&new);
        assert_eq!(check(keys, ""), Ok(vec![warning]));
    }

    #[test]
    fn a_node_does_not_start_empty_beside_its_name_in_the_earlier_encoding() {
        let temp = tempfile::tempdir().unwrap();
        fs::create_dir(temp.path().join("Ã©")).unwrap();
        fs::write(temp.path().join("Ã©/meta.properties"), "").unwrap();
        let keys = pairs(&format!("log.dirs={}/é", temp.path().display()));
        let error = check_among(&[], &keys, &pairs(""), "").unwrap_err();
        assert!(error.contains("Ã© has data"), "{error}");
    }

    #[test]
    fn an_unused_volume_is_reported() {
        let known = ["/missing/kafka/data"];
        let mount = "2 1 8:1 /volumes/shop/_data /missing/kafka rw";
        assert_eq!(unused_among(&known, known[0], mount), [""; 0]);
        assert_eq!(unused_among(&known, "/missing/kafka/logs", mount), [""; 0]);
        assert!(unused_among(&known, "/other", mount)[0].contains("is not used"));
    }
}
