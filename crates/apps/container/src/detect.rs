//! Decides which image a container was written for. Existing data counts most, then the user's volumes and files, and
//! then the variables.

use std::path::{Path, PathBuf};

use crate::variables::{Environment, Image};
use crate::{bitnami_volume, configure, data_dir, file, published};

/// The variable that overrides the decision.
pub const IMAGE: &str = "MILENA_IMAGE";

pub fn image(environment: &Environment) -> Result<Image, String> {
    if let Some(name) = environment.get(IMAGE).filter(|name| !name.is_empty()) {
        let image = Image::ALL.into_iter().find(|image| image.name() == name);
        let known = Image::ALL.map(Image::name).join(", ");
        return image
            .ok_or_else(|| format!("{IMAGE}={name} is invalid: it must be one of {known}"));
    }
    let guess = Image::guess(environment);
    let mounts = data_dir::mounts();
    let has_bitnami_file = !file::user_files(Image::Bitnami).is_empty();
    let uses_bitnami =
        has_bitnami_file || bitnami_volume::is_in_use(Path::new(bitnami_volume::ROOT), &mounts);
    let evidence = |image: &Image| {
        let data = PathBuf::from(image.data_dir(&data_dir::host_name(environment)));
        let has_file = !file::user_files(*image).is_empty();
        (
            data_dir::has_data(&data),
            data_dir::has_volume(&data, &mounts),
            has_file,
        )
    };
    if guess == Image::Bitnami {
        // ALLOW_PLAINTEXT_LISTENER is often copied into files for other images, whose volumes must not be left unused.
        let is_certain = uses_bitnami
            || environment
                .keys()
                .any(|name| name.starts_with("KAFKA_CFG_"));
        let others = [Image::Wurstmeister, Image::Apache].into_iter();
        let mut others =
            others.filter(|image| !is_certain && evidence(image) > (false, false, true));
        return Ok(others.next().unwrap_or(guess));
    }
    // bitnami's image can be configured by a mounted file alone, and shares its short variables with the other images.
    let is_in_use = |image| uses_log_dirs(image, environment, &mounts, has_bitnami_file);
    if uses_bitnami && !is_in_use(Image::Wurstmeister) && !is_in_use(Image::Apache) {
        return Ok(Image::Bitnami);
    }
    let has = |name: &str| environment.contains_key(name);
    if !has("KAFKA_ZOOKEEPER_CONNECT") || has("KAFKA_PROCESS_ROLES") {
        return Ok(guess);
    }
    // Files with a ZooKeeper look alike for wurstmeister's and Confluent's images. Only the former uses Docker's
    // socket.
    let has_socket = has("KAFKA_LISTENERS") && Path::new(published::SOCKET).exists();
    let guess = if has_socket {
        Image::Wurstmeister
    } else {
        guess
    };
    let rank = |image: &Image| (evidence(image), *image == guess);
    Ok(std::cmp::max_by_key(
        Image::Wurstmeister,
        Image::Apache,
        rank,
    ))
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
        if dir.starts_with(bitnami_volume::ROOT) {
            !has_bitnami_file
        } else {
            data_dir::has_data(dir) || data_dir::has_volume(dir, mounts)
        }
    })
}
