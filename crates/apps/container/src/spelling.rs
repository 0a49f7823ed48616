//! Names the keys in the server's messages as the container's user sets them.

use crate::variables::Image;
use crate::{configure, detect, ready};

/// The keys that a node names while it waits for its cluster, or when it gives up. A key precedes those that it
/// contains.
const KEYS: [&str; 10] = [
    "broker.id.generation.enable",
    "initial.broker.registration.timeout.ms",
    "reserved.broker.max.id",
    "broker.id",
    "super.users",
    "zookeeper.connection.timeout.ms",
    "zookeeper.connect",
    "zookeeper.controller.port",
    "zookeeper.forget.cluster",
    "zookeeper.session.timeout.ms",
];

/// How the variables of an image spell keys.
#[derive(Clone, Copy)]
pub struct KeySpelling(Image);

impl KeySpelling {
    /// `None` unless the entry point has configured this process from variables.
    pub fn of_this_process() -> Option<KeySpelling> {
        let name = std::env::var(detect::IMAGE).ok()?;
        let image = Image::ALL.into_iter().find(|image| image.name() == name)?;
        let applies = ready::is_container() && configure::uses_variables(image) == Ok(true);
        applies.then_some(KeySpelling(image))
    }

    /// Replaces the keys in a message with their variables.
    pub fn apply(self, text: &str) -> String {
        let prefix = match self.0 {
            Image::Bitnami => "KAFKA_CFG_",
            Image::Wurstmeister | Image::Apache => "KAFKA_",
        };
        let named = KEYS.iter().filter(|key| text.contains(**key));
        named.fold(text.to_owned(), |text, key| {
            let name = key.to_uppercase().replace('.', "_");
            text.replace(key, &format!("{prefix}{name}"))
        })
    }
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
            let variable = KeySpelling(image).apply(key);
            let name = variable.strip_prefix("KAFKA_").unwrap();
            assert_eq!(image.key(name).as_deref(), Some(key));
        }
    }
}
