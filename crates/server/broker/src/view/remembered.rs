//! A per-name cache of values derived from the metadata, computed once per metadata offset.

use std::collections::BTreeMap;
use std::sync::Mutex;

use milena_base::Offset;
use milena_protocol::Str;

use super::View;

/// The maximum number of cached names.
const NAMES_MAX: usize = 10_000;

/// The cached values by name, each with the metadata offset that it was derived from.
pub(crate) struct MetadataMemo<T>(Mutex<BTreeMap<Str, (Offset, T)>>);

impl<T> Default for MetadataMemo<T> {
    fn default() -> MetadataMemo<T> {
        MetadataMemo(Mutex::default())
    }
}

impl<T: Clone> MetadataMemo<T> {
    /// Returns the current value, calling `work_out` if the metadata has changed.
    pub fn of(&self, view: &View, name: &str, work_out: impl FnOnce() -> T) -> T {
        let upto = view.published();
        let mut known = self.0.lock().expect("no panic while held");
        if let Some((_, found)) = known.get(name).filter(|(of, _)| *of == upto) {
            return found.clone();
        }
        if known.len() >= NAMES_MAX {
            known.clear();
        }
        let found = work_out();
        known.insert(Str::copy(name), (upto, found.clone()));
        found
    }
}
