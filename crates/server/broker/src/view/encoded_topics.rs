//! The topics of recent Metadata responses in their encoded form. Building a topic's entry takes far longer than copying
//! it, and after a disruption thousands of clients request all topics at once.
//!
//! An entry depends on the topic, the API version, the listener and the brokers' registrations. It holds nothing that
//! depends on the client, so the authorizer is consulted for every request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, RwLock, Weak};

use milena_base::Uuid;
use milena_metadata::{Cluster, Image, Topic};
use milena_protocol::{EncodeError, EncodedTopic};

/// The number of combinations of version and listener that are kept. Each takes about 40 bytes for each partition.
const ENCODINGS_MAX: usize = 8;

/// All encodings, the most recently used last.
#[derive(Default)]
pub(crate) struct EncodedTopics(Mutex<Vec<Arc<TopicEncoding>>>);

/// The topics in one version, for one listener and one set of brokers.
pub(crate) struct TopicEncoding {
    version: i16,
    listener: usize,
    cluster: Cluster,
    topics: RwLock<BTreeMap<Uuid, Entry>>,
}

struct Entry {
    /// A topic that changes gets another address, and this reference keeps the old one from being reused.
    source: Weak<Topic>,
    encoded: Arc<EncodedTopic>,
}

impl EncodedTopics {
    pub(crate) fn encoding(
        &self,
        image: &Image,
        version: i16,
        listener: usize,
    ) -> Arc<TopicEncoding> {
        let mut encodings = self.0.lock().expect("no panic while held");
        let is_same = |it: &Arc<TopicEncoding>| it.version == version && it.listener == listener;
        let previous = encodings
            .iter()
            .position(is_same)
            .map(|index| encodings.remove(index));
        let encoding = previous
            .filter(|it| it.is_usable_for(image))
            .unwrap_or_else(|| {
                Arc::new(TopicEncoding {
                    version,
                    listener,
                    cluster: image.cluster.clone(),
                    topics: RwLock::default(),
                })
            });
        if encodings.len() >= ENCODINGS_MAX {
            encodings.remove(0);
        }
        encodings.push(encoding.clone());
        encoding
    }
}

impl TopicEncoding {
    /// Whether the brokers are the same, and at most half of the entries belong to deleted topics.
    fn is_usable_for(&self, image: &Image) -> bool {
        let entries = self.topics.read().expect("no panic while held").len();
        self.cluster.brokers.ptr_eq(&image.cluster.brokers) && entries <= 2 * image.topics.len()
    }

    pub(crate) fn get_or_encode(
        &self,
        topic: &Arc<Topic>,
        encode: impl FnOnce() -> Result<EncodedTopic, EncodeError>,
    ) -> Result<Arc<EncodedTopic>, EncodeError> {
        let is_current = |entry: &&Entry| entry.source.as_ptr() == Arc::as_ptr(topic);
        if let Some(entry) = self
            .topics
            .read()
            .expect("no panic while held")
            .get(&topic.id)
            .filter(is_current)
        {
            return Ok(entry.encoded.clone());
        }
        let encoded = Arc::new(encode()?);
        let entry = Entry {
            source: Arc::downgrade(topic),
            encoded: encoded.clone(),
        };
        self.topics
            .write()
            .expect("no panic while held")
            .insert(topic.id, entry);
        Ok(encoded)
    }
}
