//! Names the keys in the server's messages as the container's user sets them.

use crate::variables::Image;
use crate::{configure, detect, ready};

/// The keys that a node names while it waits for its cluster, or when it gives up.
const KEYS: [&str; 7] = [
    "zookeeper.connection.timeout.ms",
    "zookeeper.connect",
    "zookeeper.controller.port",
    "zookeeper.forget.cluster",
    "zookeeper.session.timeout.ms",
    "reserved.broker.max.id",
    "broker.id",
];

/// Replaces these keys with their variables, if the entry point has configured this process from variables.
pub fn spell_keys(text: &str) -> String {
    let name = std::env::var(detect::IMAGE).unwrap_or_default();
    let image = Image::ALL.into_iter().find(|image| image.name() == name);
    match image.filter(|it| ready::is_container() && configure::uses_variables(*it) == Ok(true)) {
        Some(image) => as_variables(text, image),
        None => text.to_owned(),
    }
}

fn as_variables(text: &str, image: Image) -> String {
    let prefix = match image {
        Image::Bitnami => "KAFKA_CFG_",
        Image::Wurstmeister | Image::Apache => "KAFKA_",
    };
    KEYS.iter().fold(text.to_owned(), |text, key| {
        let name = key.to_uppercase().replace('.', "_");
        text.replace(key, &format!("{prefix}{name}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_image_reads_the_variable_that_a_message_names() {
        for (image, key) in Image::ALL
            .into_iter()
            .flat_map(|it| KEYS.map(|key| (it, key)))
        {
            let variable = as_variables(key, image);
            let name = variable.strip_prefix("KAFKA_").unwrap();
            assert_eq!(image.key(name).as_deref(), Some(key));
        }
    }
}
