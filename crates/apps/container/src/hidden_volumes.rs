//! Keeps data on a volume that is mounted above a path that the image declares, such as `/bitnami` or `/var/lib/kafka`.
//!
//! The container runtime mounts an anonymous volume at each declared path, on top of the user's. It hides that part of
//! the user's volume. `compose down` discards it, and so does Kubernetes at each restart.

use std::fs;
use std::path::{Path, PathBuf};

use crate::data_dir::{self, Mount};
use crate::variables::Keys;

pub const BITNAMI: &str = "/bitnami";
const DIRECTORY_KEYS: [&str; 3] = ["log.dirs", "log.dir", "metadata.log.dir"];

/// A `VOLUME` of the image. `/kafka` is omitted, because no volume can be above it.
struct Declared {
    /// The directory above it, relative to the root.
    parent: &'static str,
    name: &'static str,
    /// The default data directory, relative to the volume; `None` for a volume with the user's files.
    data: Option<&'static str>,
}

const DECLARED: [Declared; 4] = [
    Declared::new("bitnami", "kafka", Some("data")),
    Declared::new("var/lib/kafka", "data", Some("")),
    Declared::new("etc/kafka", "secrets", None),
    Declared::new("mnt/shared", "config", None),
];

/// Redirects the data directories that would be lost, and returns the warnings for the user. `root` is `/` except in
/// tests, and `mounts` is `/proc/self/mountinfo`.
pub fn redirect(keys: &mut Keys, root: &Path, mounts: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for key in DIRECTORY_KEYS {
        let Some(value) = keys.get_mut(key) else {
            continue;
        };
        let dirs = value.split(',').map(|dir| {
            let dir = Path::new(dir.trim());
            let chosen = DECLARED.iter().find_map(|it| it.choose(dir, root, mounts));
            let (chosen, warning) = chosen.unwrap_or((dir.to_owned(), None));
            warnings.extend(warning);
            chosen.display().to_string()
        });
        *value = dirs.collect::<Vec<_>>().join(",");
    }
    let with_files = DECLARED.iter().filter(|it| it.data.is_none());
    warnings.extend(with_files.filter_map(|it| it.hidden_files_warning(root, mounts)));
    warnings
}

/// Whether the user has a volume or data at the places of bitnami's image.
pub fn is_bitnami_in_use(mounts: &str) -> bool {
    let root = Path::new(BITNAMI);
    let data = root.join("kafka/data");
    data_dir::has_volume(&data, mounts) || holds_data(&data) || holds_data(&root.join("milena"))
}

impl Declared {
    const fn new(parent: &'static str, name: &'static str, data: Option<&'static str>) -> Declared {
        Declared { parent, name, data }
    }

    fn path(&self, root: &Path) -> PathBuf {
        root.join(self.parent).join(self.name)
    }

    /// The directory to use for `dir`, and a warning. `None` if `dir` is not on this volume.
    fn choose(&self, dir: &Path, root: &Path, mounts: &str) -> Option<(PathBuf, Option<String>)> {
        let volume = self.path(root);
        let substitute = self.substitute(dir.strip_prefix(&volume).ok()?);
        let substitute = root.join(self.parent).join(substitute);
        let hidden = hidden_mount(dir, &volume, mounts);
        let dir_text = dir.display();
        let substitute_text = substitute.display();
        if holds_data(dir) {
            let warning = if holds_data(&substitute) {
                Some(format!(
                    "{dir_text} is used; the data in {substitute_text} is ignored"
                ))
            } else {
                hidden.map(|hidden| format!(
                    "{dir_text} is on an anonymous volume, not on the volume at {}, so `compose down` loses it; \
                     to keep it, stop the node and move it to {substitute_text}",
                    hidden.display()
                ))
            };
            return Some((dir.to_owned(), warning));
        }
        if hidden.is_none() && !holds_data(&substitute) {
            return Some((dir.to_owned(), None));
        }
        let mut warning =
            format!("data is stored in {substitute_text}, because {dir_text} is empty");
        if let Some(hidden) = hidden {
            warning += &format!(
                " and on an anonymous volume. If the volume at {} holds older data of another image, that data is \
                 hidden; to use it, {}",
                hidden.display(),
                remedy(&volume, hidden)
            );
        }
        Some((substitute, Some(warning)))
    }

    /// The default data directory becomes `milena`, and `a/b` in the volume becomes `milena-a-b`.
    fn substitute(&self, relative: &Path) -> String {
        if self.data.map(Path::new) == Some(relative) {
            return "milena".into();
        }
        let parts: Vec<_> = relative.iter().map(|part| part.to_string_lossy()).collect();
        format!("milena-{}", parts.join("-"))
    }

    fn hidden_files_warning(&self, root: &Path, mounts: &str) -> Option<String> {
        let volume = self.path(root);
        let hidden = hidden_mount(&volume, &volume, mounts)?;
        (Some(hidden) == volume.parent() && !holds_data(&volume)).then(|| {
            format!(
                "{} is an empty anonymous volume. If the volume at {} has files there, they are hidden; to use \
                 them, {}",
                volume.display(),
                hidden.display(),
                remedy(&volume, hidden)
            )
        })
    }
}

fn remedy(volume: &Path, hidden: &Path) -> String {
    let subdirectory = volume.strip_prefix(hidden).unwrap_or(volume).display();
    format!(
        "mount the volume's subdirectory {subdirectory} at {}",
        volume.display()
    )
}

/// The mount point of the volume that is hidden at `dir`, if `dir` is on the anonymous volume at `volume`.
fn hidden_mount<'a>(dir: &'a Path, volume: &Path, mounts: &'a str) -> Option<&'a Path> {
    let mut enclosing: Vec<Mount<'_>> = data_dir::enclosing_mounts(dir, mounts).collect();
    enclosing.sort_by_key(|mount| mount.mount_point.as_os_str().len());
    let innermost = enclosing.pop()?;
    let mut above = enclosing.iter().map(|mount| mount.mount_point);
    let hidden = above.rfind(|mount_point| *mount_point != volume);
    hidden.filter(|_| innermost.is_anonymous && innermost.mount_point == volume)
}

/// A directory that exists and cannot be listed may hold data.
fn holds_data(dir: &Path) -> bool {
    fs::read_dir(dir).map_or_else(|_| dir.exists(), |mut entries| entries.next().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Container {
        root: tempfile::TempDir,
        /// The directory below the root to which the paths of a test are relative.
        base: &'static str,
    }

    impl Container {
        fn new() -> Container {
            Container::with_base("bitnami")
        }

        fn with_base(base: &'static str) -> Container {
            let root = tempfile::tempdir().unwrap();
            Container { root, base }
        }

        fn store(&self, dir: &str) {
            let dir = self.root.path().join(self.base).join(dir);
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("meta.properties"), "").unwrap();
        }

        /// Returns `log.dirs` and the warnings. `volumes` are names and mount points below the root.
        fn start(&self, dir: &str, volumes: &[(&str, &str)]) -> (String, String) {
            let root = self.root.path().join(self.base).display().to_string();
            let mounts = volumes.iter();
            let mounts = mounts.map(|(name, mount_point)| {
                format!("2 1 8:1 /v/{name}/_data {root}{mount_point} rw")
            });
            let mounts = mounts.collect::<Vec<_>>().join("\n");
            let mut keys = Keys::from([("log.dirs".into(), format!("{root}{dir}"))]);
            let warnings = redirect(&mut keys, self.root.path(), &mounts).join("\n");
            let as_in_image = |text: &str| text.replace(&root, &format!("/{}", self.base));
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
    fn every_declared_path_is_treated_alike() {
        let container = Container::with_base("var/lib/kafka");
        let volumes = [("claim", ""), (ANONYMOUS, "/data")];
        let (dir, warning) = container.start("/data", &volumes);
        assert_eq!(dir, "/var/lib/kafka/milena");
        assert!(warning.contains("data at /var/lib/kafka/data"), "{warning}");
        assert_eq!(
            container.start("/data/a", &volumes).0,
            "/var/lib/kafka/milena-a"
        );
        assert_eq!(container.start("/logs", &volumes).0, "/var/lib/kafka/logs");
        container.store("data");
        assert_eq!(container.start("/data", &volumes).0, "/var/lib/kafka/data");

        let container = Container::with_base("mnt/shared");
        let (_, warning) = container.start("/logs", &[("files", ""), (ANONYMOUS, "/config")]);
        assert!(warning.contains("they are hidden"), "{warning}");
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
