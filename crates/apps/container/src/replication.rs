//! Replication factors of the internal topics. With Kafka's default of 3, a smaller cluster can run neither consumer
//! groups nor transactions.

use crate::listeners::list;
use crate::variables::{Image, Keys, get};

const KAFKA_DEFAULT: usize = 3;
const OFFSETS: &str = "offsets.topic.replication.factor";
/// The factor of each internal topic, and its minimum of in-sync replicas if it has its own.
const TOPICS: [(&str, Option<&str>); 3] = [
    (OFFSETS, None),
    (
        "transaction.state.log.replication.factor",
        Some("transaction.state.log.min.isr"),
    ),
    (
        "share.coordinator.state.topic.replication.factor",
        Some("share.coordinator.state.topic.min.isr"),
    ),
];

fn number(keys: &Keys, key: &str) -> Option<usize> {
    get(keys, key)?.trim().parse().ok()
}

/// Returns the number of brokers that the keys require.
fn required_brokers(keys: &Keys) -> usize {
    let internal = TOPICS
        .iter()
        .flat_map(|(factor, min_isr)| [Some(*factor), *min_isr])
        .flatten();
    let counts = internal.chain(["default.replication.factor", "min.insync.replicas"]);
    // The other voters of a combined node are usually combined nodes too.
    let is_combined = list(keys, "process.roles").len() == 2;
    let quorum = [
        "controller.quorum.voters",
        "controller.quorum.bootstrap.servers",
    ];
    let peers = quorum
        .iter()
        .filter(|_| is_combined)
        .map(|key| list(keys, key).len());
    counts
        .filter_map(|key| number(keys, key))
        .chain(peers)
        .fold(1, usize::max)
}

/// Whether anything in the keys indicates a cluster of several nodes.
pub fn indicates_cluster(keys: &Keys) -> bool {
    // Generated ids begin at 1001.
    let id = number(keys, "node.id").or(number(keys, "broker.id"));
    let is_broker_only = list(keys, "process.roles") == ["BROKER"];
    required_brokers(keys) > 1
        || id.is_some_and(|id| (2..=1000).contains(&id))
        || is_broker_only
        || list(keys, "zookeeper.connect").len() > 1
}

/// Sets the factors that the user has not set, and returns a warning if other brokers could join a lowered one.
///
/// The images of wurstmeister and bitnami default to one replica, so their files rely on it; they get as many replicas
/// as the keys require brokers. Other files keep Kafka's defaults, unless they describe a single node.
pub fn set_factors(keys: &mut Keys, image: Image, is_standalone: bool) -> Option<String> {
    let brokers = match image {
        _ if is_standalone => 1,
        _ if list(keys, "process.roles") == ["CONTROLLER"] => return None,
        Image::Wurstmeister | Image::Bitnami => required_brokers(keys),
        Image::Apache if number(keys, OFFSETS) == Some(1) && !indicates_cluster(keys) => 1,
        Image::Apache => return None,
    };
    let mut lowered = Vec::new();
    for (factor, min_isr) in TOPICS {
        if brokers < KAFKA_DEFAULT && !keys.contains_key(factor) {
            keys.insert(factor.into(), brokers.to_string());
            lowered.push(factor);
        }
        let is_low = number(keys, factor).is_some_and(|factor| factor < KAFKA_DEFAULT);
        if let Some(min_isr) = min_isr.filter(|_| is_low) {
            keys.entry(min_isr.into()).or_insert_with(|| "1".into());
        }
    }
    (!is_standalone && !lowered.is_empty()).then(|| {
        let keys = lowered.join(", ");
        format!("using {brokers} instead of {KAFKA_DEFAULT} for {keys}; set them if the cluster has more brokers")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    #[test]
    fn a_factor_is_never_lower_than_the_file_requires() {
        let voters = "process.roles=broker,controller controller.quorum.voters";
        for (image, text, expected) in [
            (Image::Wurstmeister, String::new(), Some(1)),
            (
                Image::Wurstmeister,
                "default.replication.factor=2".into(),
                Some(2),
            ),
            (
                Image::Wurstmeister,
                "default.replication.factor=3".into(),
                None,
            ),
            (Image::Bitnami, format!("{voters}=1@a:1"), Some(1)),
            (Image::Bitnami, format!("{voters}=1@a:1,2@b:1,3@c:1"), None),
            (Image::Apache, String::new(), None),
            (Image::Apache, format!("{OFFSETS}=1"), Some(1)),
            (Image::Apache, format!("{OFFSETS}=1 broker.id=2"), None),
            (
                Image::Apache,
                format!("{OFFSETS}=1 zookeeper.connect=a,b,c"),
                None,
            ),
            (
                Image::Apache,
                format!("{OFFSETS}=1 min.insync.replicas=2"),
                None,
            ),
        ] {
            let mut keys = pairs(&text);
            let warning = set_factors(&mut keys, image, false);
            assert_eq!(number(&keys, TOPICS[1].0), expected, "{image:?} {text}");
            assert_eq!(warning.is_some(), expected.is_some(), "{image:?} {text}");
        }
    }
}
