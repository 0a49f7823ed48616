//! Decides which image a container was written for. Existing data counts most, then the user's volumes and files, and
//! then the variables.

use std::path::{Path, PathBuf};

use crate::variables::{Environment, Image, kafka_variables};
use crate::{configure, data_dir, evidence, file, hidden_volumes, published};

/// The variable that overrides the decision.
pub const IMAGE: &str = "MILENA_IMAGE";
/// Data, a volume or a file at an image's path counts as this many variables, so it outweighs a stray one.
const PATH_WEIGHT: usize = 2;

pub fn image(environment: &Environment) -> Result<Image, String> {
    if let Some(name) = environment.get(IMAGE).filter(|name| !name.is_empty()) {
        let image = Image::ALL.into_iter().find(|image| image.name() == name);
        let known = Image::ALL.map(Image::name).join(", ");
        return image
            .ok_or_else(|| format!("{IMAGE}={name} is invalid: it must be one of {known}"));
    }
    let mounts = data_dir::mounts();
    let has_bitnami_file = !file::user_files(Image::Bitnami).is_empty();
    let uses_bitnami = has_bitnami_file || hidden_volumes::is_bitnami_in_use(&mounts);
    let evidence = |image: Image| {
        let data = PathBuf::from(image.data_dir(&data_dir::host_name(environment)));
        let has_file = !file::user_files(image).is_empty();
        (
            data_dir::has_data(&data),
            data_dir::has_volume(&data, &mounts),
            has_file,
        )
    };
    let is_in_use = |image: Image| uses_log_dirs(image, environment, &mounts, has_bitnami_file);
    let mut image = decide(environment, uses_bitnami, evidence, is_in_use);
    if image == Image::Bitnami && !uses_bitnami {
        let rival = stronger_than_bitnami(environment, evidence);
        image = rival
            .filter(|rival| !abandons_data(*rival, environment, &mounts))
            .unwrap_or(image);
    }
    if !has_bitnami_file {
        check_access_variables(image, environment)?;
    }
    Ok(image)
}

/// `evidence` returns whether an image's paths have data, a volume and a file.
fn decide(
    environment: &Environment,
    uses_bitnami: bool,
    evidence: impl Fn(Image) -> (bool, bool, bool),
    is_in_use: impl Fn(Image) -> bool,
) -> Image {
    let guess = Image::guess(environment);
    let best_other = |preferred: Image| {
        let rank = |image: &Image| (evidence(*image), *image == preferred);
        std::cmp::max_by_key(Image::Wurstmeister, Image::Apache, rank)
    };
    if guess == Image::Bitnami {
        if uses_bitnami || has_bitnami_setup(environment) {
            return guess;
        }
        // bitnami's variables are often copied into files for other images, whose data must not be left unused.
        let other = best_other(Image::Wurstmeister);
        let (has_data, has_volume, _) = evidence(other);
        let is_other = if environment
            .keys()
            .any(|name| name.starts_with("KAFKA_CFG_"))
        {
            let keys = guess.keys(environment);
            has_data && !keys.contains_key("log.dirs") && !keys.contains_key("log.dir")
        } else {
            has_data || has_volume
        };
        return if is_other { other } else { guess };
    }
    // bitnami's image can be configured by a mounted file alone, and shares its short variables with the other images.
    if uses_bitnami && !is_in_use(Image::Wurstmeister) && !is_in_use(Image::Apache) {
        return Image::Bitnami;
    }
    let has = |name: &str| environment.contains_key(name);
    if guess == Image::Apache && (!has("KAFKA_ZOOKEEPER_CONNECT") || has("KAFKA_PROCESS_ROLES")) {
        return guess;
    }
    // Both sets of rules find the data in KAFKA_LOG_DIRS, but only wurstmeister's read this file.
    let (_, _, has_file) = evidence(Image::Wurstmeister);
    if guess == Image::Wurstmeister && has_file && has("KAFKA_LOG_DIRS") {
        return guess;
    }
    // Files with a ZooKeeper look alike for wurstmeister's and Confluent's images. Only the former uses Docker's
    // socket.
    if has("KAFKA_LISTENERS") && Path::new(published::SOCKET).exists() {
        best_other(Image::Wurstmeister)
    } else {
        best_other(guess)
    }
}

/// Returns the image of the file without bitnami's variables, if there is more evidence for it than for bitnami's.
fn stronger_than_bitnami(
    environment: &Environment,
    at_paths: impl Fn(Image) -> (bool, bool, bool),
) -> Option<Image> {
    if evidence::requires_bitnami(environment) {
        return None;
    }
    let rival = decide(
        &evidence::without_bitnami(environment),
        false,
        &at_paths,
        |_| false,
    );
    let paths = <[bool; 3]>::from(at_paths(rival))
        .into_iter()
        .filter(|found| *found);
    let weight = evidence::for_others(environment) + PATH_WEIGHT * paths.count();
    (weight > evidence::for_bitnami(environment)).then_some(rival)
}

/// Whether the variables name directories that are in use under bitnami's rules, and that `rival` would not open as
/// the same node. Earlier releases chose bitnami's rules for any file with one of its variables.
fn abandons_data(rival: Image, environment: &Environment, mounts: &str) -> bool {
    let identity = |image: Image| {
        let keys = configure::user_keys(image, environment).unwrap_or_default();
        let node = keys.get("node.id").or(keys.get("broker.id")).cloned();
        let dirs = data_dir::log_dirs(&keys, image, environment);
        (dirs, keys.get("metadata.log.dir").cloned(), node)
    };
    let as_bitnami = identity(Image::Bitnami);
    let as_rival = identity(rival);
    let has_data = as_bitnami
        .0
        .as_ref()
        .is_ok_and(|dirs| data_dir::any_in_use(dirs));
    let has_volume = || uses_log_dirs(Image::Bitnami, environment, mounts, true);
    (has_data && as_bitnami != as_rival) || (as_bitnami.0 != as_rival.0 && has_volume())
}

/// Whether the listeners or the mode are set in a spelling that only bitnami's image reads.
fn has_bitnami_setup(environment: &Environment) -> bool {
    let names = [
        "ADVERTISED_LISTENERS",
        "LISTENERS",
        "PROCESS_ROLES",
        "ZOOKEEPER_CONNECT",
    ];
    names
        .iter()
        .any(|name| environment.contains_key(&format!("KAFKA_CFG_{name}")))
}

/// Fails if the rules that were guessed would drop an authorizer or client authentication, because a wrong guess must
/// not open the node.
fn check_access_variables(image: Image, environment: &Environment) -> Result<(), String> {
    if image == Image::Bitnami && has_bitnami_setup(environment) {
        return Ok(());
    }
    for (variable, name, value) in kafka_variables(environment) {
        let restricts = (name.ends_with("AUTHORIZER_CLASS_NAME") && !value.is_empty())
            || (name.ends_with("SSL_CLIENT_AUTH") && value.eq_ignore_ascii_case("required"));
        let (is_read, other_spelling) = match name.strip_prefix("CFG_") {
            Some(short) => (image == Image::Bitnami, format!("KAFKA_{short}")),
            None => (image != Image::Bitnami, format!("KAFKA_CFG_{name}")),
        };
        if restricts && !is_read && !environment.contains_key(&other_spelling) {
            return Err(format!(
                "{variable} would be ignored, because the file appears to be written for {}. Rename it to \
                 {other_spelling}, or set {IMAGE} to the image whose rules apply",
                image.name()
            ));
        }
    }
    Ok(())
}

/// Whether there is data or a volume where the node would store its logs under the rules of `image`.
fn uses_log_dirs(
    image: Image,
    environment: &Environment,
    mounts: &str,
    has_bitnami_file: bool,
) -> bool {
    let keys = configure::user_keys(image, environment).unwrap_or_default();
    let Ok(dirs) = data_dir::log_dirs(&keys, image, environment) else {
        return true;
    };
    dirs.split(',').map(|dir| Path::new(dir.trim())).any(|dir| {
        if dir.starts_with(hidden_volumes::BITNAMI) {
            !has_bitnami_file
        } else {
            data_dir::has_data(dir) || data_dir::has_volume(dir, mounts)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    const DATA: (bool, bool, bool) = (true, true, false);
    const VOLUME: (bool, bool, bool) = (false, true, false);
    const FILE: (bool, bool, bool) = (false, false, true);
    const NOTHING: (bool, bool, bool) = (false, false, false);

    #[test]
    fn a_stray_variable_does_not_hide_the_data_of_another_image() {
        for (variables, at_apache, expected) in [
            ("KAFKA_CFG_NUM_PARTITIONS=3", DATA, Image::Apache),
            ("KAFKA_CFG_NUM_PARTITIONS=3", VOLUME, Image::Bitnami),
            (
                "KAFKA_CFG_NUM_PARTITIONS=3 KAFKA_LOG_DIRS=/var/lib/kafka/data",
                DATA,
                Image::Bitnami,
            ),
            ("KAFKA_CFG_PROCESS_ROLES=broker", DATA, Image::Bitnami),
            ("ALLOW_PLAINTEXT_LISTENER=yes", VOLUME, Image::Apache),
            ("ALLOW_PLAINTEXT_LISTENER=yes", FILE, Image::Bitnami),
            ("KAFKA_CREATE_TOPICS=a:1:1", DATA, Image::Apache),
            ("KAFKA_CREATE_TOPICS=a:1:1", FILE, Image::Apache),
            ("KAFKA_CREATE_TOPICS=a:1:1", NOTHING, Image::Wurstmeister),
        ] {
            let evidence = |image: Image| match image {
                Image::Apache => at_apache,
                _ => NOTHING,
            };
            let image = decide(&pairs(variables), false, evidence, |_| false);
            assert_eq!(image, expected, "{variables} {at_apache:?}");
        }
    }

    #[test]
    fn the_stronger_evidence_decides_between_the_spellings() {
        use Image::{Apache, Wurstmeister};
        let confluent = "CLUSTER_ID=a KAFKA_PROCESS_ROLES=broker KAFKA_LISTENERS=A://:1 KAFKA_LOG_RETENTION_MS=-1";
        let classic = "KAFKA_ADVERTISED_HOST_NAME=a KAFKA_ZOOKEEPER_CONNECT=z";
        let shared = "KAFKA_BROKER_ID=1 KAFKA_ZOOKEEPER_CONNECT=z KAFKA_CREATE_TOPICS=a:1:1";
        for (file, extra, at_apache, expected) in [
            (
                confluent,
                "ALLOW_PLAINTEXT_LISTENER=yes",
                NOTHING,
                Some(Apache),
            ),
            (confluent, "KAFKA_ENABLE_KRAFT=yes", NOTHING, Some(Apache)),
            (
                confluent,
                "KAFKA_CFG_NUM_PARTITIONS=3",
                NOTHING,
                Some(Apache),
            ),
            (
                confluent,
                "KAFKA_CFG_ZOOKEEPER_CONNECT=z",
                NOTHING,
                Some(Apache),
            ),
            (
                confluent,
                "KAFKA_CFG_ADVERTISED_LISTENERS=A://a:1",
                NOTHING,
                None,
            ),
            (
                confluent,
                "KAFKA_CFG_AUTHORIZER_CLASS_NAME=A",
                NOTHING,
                None,
            ),
            (
                confluent,
                "KAFKA_CFG_A=1 KAFKA_CLIENT_PASSWORDS=a",
                NOTHING,
                None,
            ),
            (
                classic,
                "ALLOW_PLAINTEXT_LISTENER=yes",
                NOTHING,
                Some(Wurstmeister),
            ),
            (shared, "ALLOW_PLAINTEXT_LISTENER=yes", NOTHING, None),
            (shared, "KAFKA_CFG_NUM_PARTITIONS=3", VOLUME, Some(Apache)),
            ("", "ALLOW_PLAINTEXT_LISTENER=yes", FILE, Some(Apache)),
        ] {
            let at_paths = |image: Image| if image == Apache { at_apache } else { NOTHING };
            let image = stronger_than_bitnami(&pairs(&format!("{file} {extra}")), at_paths);
            assert_eq!(image, expected, "{file} {extra}");
        }
    }

    #[test]
    fn data_that_was_written_under_bitnamis_rules_is_not_abandoned() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().display();
        let abandons = |text: String| abandons_data(Image::Apache, &pairs(&text), "");
        assert!(!abandons(format!("KAFKA_CFG_LOG_DIRS={dir}")));
        std::fs::write(temp.path().join("meta.properties"), "").unwrap();
        assert!(abandons(format!("KAFKA_CFG_LOG_DIRS={dir}")));
        assert!(abandons(format!(
            "KAFKA_LOG_DIRS={dir} KAFKA_CFG_NODE_ID=5"
        )));
        assert!(abandons(format!(
            "KAFKA_LOG_DIRS={dir} KAFKA_METADATA_LOG_DIR=/other"
        )));
        assert!(!abandons(format!(
            "KAFKA_LOG_DIRS={dir} KAFKA_CFG_NUM_PARTITIONS=3"
        )));
    }

    #[test]
    fn a_guess_does_not_drop_an_authorizer_or_client_authentication() {
        let starts = |image: Image, text: &str| check_access_variables(image, &pairs(text)).is_ok();
        let short = "KAFKA_AUTHORIZER_CLASS_NAME=A";
        let long = "KAFKA_CFG_AUTHORIZER_CLASS_NAME=A";
        assert!(starts(Image::Apache, short) && starts(Image::Bitnami, long));
        assert!(!starts(Image::Bitnami, short) && !starts(Image::Apache, long));
        assert!(starts(Image::Bitnami, &format!("{short} {long}")));
        assert!(starts(
            Image::Bitnami,
            &format!("{short} KAFKA_CFG_LISTENERS=A://:1")
        ));
        assert!(!starts(Image::Bitnami, "KAFKA_SSL_CLIENT_AUTH=required"));
        assert!(starts(Image::Bitnami, "KAFKA_SSL_CLIENT_AUTH=none"));
    }

    #[test]
    fn a_volume_at_the_named_directory_does_not_hide_wurstmeisters_file() {
        let environment = pairs(
            "KAFKA_ADVERTISED_HOST_NAME=a KAFKA_ZOOKEEPER_CONNECT=z KAFKA_LOG_DIRS=/var/lib/kafka/data",
        );
        let evidence = |image: Image| match image {
            Image::Wurstmeister => FILE,
            _ => DATA,
        };
        assert_eq!(
            decide(&environment, false, evidence, |_| false),
            Image::Wurstmeister
        );
    }
}
