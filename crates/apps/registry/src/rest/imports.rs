//! Decides whose readers may also read a version that other schemas refer to, which is called an import here.
//!
//! A topic's schema is useless without its imports. But their subjects, such as `money.proto`, belong to no topic, so
//! only ACLs on the cluster cover them. The readers of a live version may therefore read the versions that it refers
//! to, directly or indirectly. The subjects of topics are exempt, because their owners have chosen their readers.

use std::collections::BTreeSet;

use super::message::Resource;
use crate::rules::{Filter, State, Version, subject};

/// The subjects of the live versions that refer to `import` without passing through the subject of a topic.
pub fn importing_subjects<'a>(state: &'a State, import: &'a Version) -> BTreeSet<&'a str> {
    let mut subjects = BTreeSet::new();
    let mut visited = BTreeSet::new();
    let mut pending = vec![import];
    while let Some(version) = pending.pop() {
        if belongs_to_topic(version) || !visited.insert(version.version_key()) {
            continue;
        }
        for referrer in state.referrers(version, Filter::All) {
            if !referrer.is_deleted {
                subjects.insert(&*referrer.subject);
            }
            pending.push(referrer);
        }
    }
    subjects
}

/// This includes the subjects in other contexts, which usually belong to the topics of another cluster.
fn belongs_to_topic(version: &Version) -> bool {
    let (_, name) = subject::split(&version.subject);
    Resource::for_subject(name) != Resource::Cluster
}
