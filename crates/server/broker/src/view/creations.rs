//! Topics whose creation was asked for and not yet seen.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use milena_base::{Instant, Now};
use milena_protocol::Str;

/// A creation that was asked for is not asked for again within this time.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(1);
const TOPICS_MAX: usize = 10_000;

/// The topics whose creation was asked for and not yet seen.
#[derive(Default)]
pub(crate) struct Creations {
    asked: Mutex<BTreeMap<Str, Instant>>,
    /// Why a topic that the broker itself or a streams group needs could not be made.
    refused: Mutex<BTreeMap<Str, String>>,
}

impl Creations {
    /// Notes that a topic is asked for now; false where it was just before.
    pub fn begin(&self, name: &Str, now: Now) -> bool {
        let mut all = self.asked.lock().expect("no panic while held");
        if all.len() >= TOPICS_MAX || all.contains_key(name) {
            return false;
        }
        all.insert(name.detached(), now.mono);
        true
    }

    /// Forgets creations that were asked for long ago: they may be asked for again.
    pub fn forget(&self, now: Now) {
        let mut all = self.asked.lock().expect("no panic while held");
        all.retain(|_, asked_at| now.mono.since(*asked_at) < ASK_AGAIN_AFTER);
    }

    /// Notes why a topic could not be made; whether that is news.
    pub fn refuse(&self, name: &Str, why: &str) -> bool {
        let mut refused = self.refused.lock().expect("no panic while held");
        if refused.len() >= TOPICS_MAX {
            refused.clear();
        }
        let before = refused.insert(name.detached(), why.to_owned());
        before.as_deref() != Some(why)
    }

    /// The topic was made after all.
    pub fn allow(&self, name: &str) {
        let mut refused = self.refused.lock().expect("no panic while held");
        refused.remove(name);
    }

    pub fn refusal(&self, name: &str) -> Option<String> {
        let refused = self.refused.lock().expect("no panic while held");
        refused.get(name).cloned()
    }
}
