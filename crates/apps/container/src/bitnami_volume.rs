//! Keeps data on a volume that is mounted at `/bitnami`, as in bitnami's compose file.
//!
//! The image declares `/bitnami/kafka` as a volume, so Docker mounts an anonymous one there, on top of the user's.
//! It hides that part of the user's volume, and `compose down` discards it.

use std::fs;
use std::path::{Path, PathBuf};

use crate::data_dir::{self, Mount};
use crate::variables::Keys;

pub const ROOT: &str = "/bitnami";
const DIRECTORY_KEYS: [&str; 3] = ["log.dirs", "log.dir", "metadata.log.dir"];

/// Redirects the data directories that would be lost, and returns the warnings for the user. `root` is [`ROOT`]
/// except in tests, and `mounts` is `/proc/self/mountinfo`.
pub fn redirect(keys: &mut Keys, root: &Path, mounts: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for key in DIRECTORY_KEYS {
        let Some(value) = keys.get_mut(key) else {
            continue;
        };
        let dirs = value.split(',').map(|dir| {
            let (chosen, warning) = choose(Path::new(dir.trim()), root, mounts);
            warnings.extend(warning);
            chosen.display().to_string()
        });
        *value = dirs.collect::<Vec<_>>().join(",");
    }
    warnings
}

/// Whether the user has a volume or data at the places of bitnami's image.
pub fn is_in_use(root: &Path, mounts: &str) -> bool {
    let data = root.join("kafka/data");
    data_dir::has_volume(&data, mounts) || holds_data(&data) || holds_data(&root.join("milena"))
}

fn choose(dir: &Path, root: &Path, mounts: &str) -> (PathBuf, Option<String>) {
    let Some(substitute) = substitute(dir, root) else {
        return (dir.to_owned(), None);
    };
    let hides_volume = hides_volume(dir, root, mounts);
    let (dir_text, substitute_text, root) = (dir.display(), substitute.display(), root.display());
    if holds_data(dir) {
        let warning = if holds_data(&substitute) {
            Some(format!(
                "{dir_text} is used; the data in {substitute_text} is ignored"
            ))
        } else {
            hides_volume.then(|| format!(
                "{dir_text} is on an anonymous volume, not on the volume at {root}, so `compose down` loses it; \
                 to keep it, stop the node and move it to {substitute_text}"
            ))
        };
        return (dir.to_owned(), warning);
    }
    if !hides_volume && !holds_data(&substitute) {
        return (dir.to_owned(), None);
    }
    let mut warning = format!("data is stored in {substitute_text}, because {dir_text} is empty");
    if hides_volume {
        warning += &format!(
            " and on an anonymous volume. If the volume at {root} holds older data of bitnami/kafka, that data is \
             hidden; to use it, mount the volume's subdirectory kafka at {root}/kafka"
        );
    }
    (substitute, Some(warning))
}

/// `kafka/data` becomes `milena`, and `kafka/a/b` becomes `milena-a-b`.
fn substitute(dir: &Path, root: &Path) -> Option<PathBuf> {
    let relative = dir.strip_prefix(root.join("kafka")).ok()?;
    let mut name = "milena".to_owned();
    if relative != Path::new("data") {
        let parts: Vec<_> = relative.iter().map(|part| part.to_string_lossy()).collect();
        name = format!("{name}-{}", parts.join("-"));
    }
    Some(root.join(name))
}

/// Whether `dir` is on an anonymous volume that is mounted within a volume at `root`.
fn hides_volume(dir: &Path, root: &Path, mounts: &str) -> bool {
    let enclosing: Vec<Mount<'_>> = data_dir::enclosing_mounts(dir, mounts).collect();
    let innermost = enclosing
        .iter()
        .max_by_key(|mount| mount.mount_point.as_os_str().len());
    innermost.is_some_and(|mount| mount.is_anonymous && mount.mount_point != root)
        && enclosing.iter().any(|mount| mount.mount_point == root)
}

/// A directory that exists and cannot be listed may hold data.
fn holds_data(dir: &Path) -> bool {
    fs::read_dir(dir).map_or_else(|_| dir.exists(), |mut entries| entries.next().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Container(tempfile::TempDir);

    impl Container {
        fn new() -> Container {
            Container(tempfile::tempdir().unwrap())
        }

        fn store(&self, dir: &str) {
            let dir = self.0.path().join(dir);
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("meta.properties"), "").unwrap();
        }

        /// Returns `log.dirs` and the warnings. `volumes` are names and mount points below the root.
        fn start(&self, dir: &str, volumes: &[(&str, &str)]) -> (String, String) {
            let root = self.0.path().display().to_string();
            let mounts = volumes.iter();
            let mounts = mounts.map(|(name, mount_point)| {
                format!("2 1 8:1 /v/{name}/_data {root}{mount_point} rw")
            });
            let mounts = mounts.collect::<Vec<_>>().join("\n");
            let mut keys = Keys::from([("log.dirs".into(), format!("{root}{dir}"))]);
            let warnings = redirect(&mut keys, self.0.path(), &mounts).join("\n");
            let as_in_image = |text: &str| text.replace(&root, ROOT);
            (as_in_image(&keys["log.dirs"]), as_in_image(&warnings))
        }
    }

    const ANONYMOUS: &str = "0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f";
    const COMPOSE: &[(&str, &str)] = &[("kafka_data", ""), (ANONYMOUS, "/kafka")];

    #[test]
    fn new_data_goes_to_the_volume_at_bitnami() {
        let container = Container::new();
        let (dir, warning) = container.start("/kafka/data", COMPOSE);
        assert_eq!(dir, "/bitnami/milena");
        assert!(warning.contains("hidden") && warning.contains("kafka at /bitnami/kafka"));
        let (dir, _) = container.start("/kafka/logs", COMPOSE);
        assert_eq!(dir, "/bitnami/milena-logs");
    }

    #[test]
    fn a_directory_that_hides_no_volume_is_kept() {
        for volumes in [
            &[][..],
            &[(ANONYMOUS, "/kafka")],
            &[("kafka_data", "")],
            &[("kafka_data", ""), ("other", "/kafka")],
            &[COMPOSE[0], COMPOSE[1], ("other", "/kafka/data")],
        ] {
            let started = Container::new().start("/kafka/data", volumes);
            assert_eq!(started, ("/bitnami/kafka/data".into(), String::new()));
        }
    }

    #[test]
    fn existing_data_is_used_wherever_it_is() {
        let container = Container::new();
        container.store("kafka/data");
        let (dir, warning) = container.start("/kafka/data", COMPOSE);
        assert_eq!(dir, "/bitnami/kafka/data");
        assert!(warning.contains("compose down"), "{warning}");

        let container = Container::new();
        container.store("milena");
        assert_eq!(container.start("/kafka/data", &[]).0, "/bitnami/milena");
        container.store("kafka/data");
        let (dir, warning) = container.start("/kafka/data", &[]);
        assert_eq!(dir, "/bitnami/kafka/data");
        assert!(warning.contains("/bitnami/milena is ignored"), "{warning}");
    }
}
