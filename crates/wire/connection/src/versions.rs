//! The API versions that a peer supports.

use std::collections::BTreeMap;

use milena_protocol::{ApiKey, ApiVersionsResponse};

/// A peer's ApiVersions response.
#[derive(Debug)]
pub struct PeerVersions {
    pub response: ApiVersionsResponse,
    /// The lowest and the highest version, by API key.
    ranges: BTreeMap<i16, (i16, i16)>,
}

impl PeerVersions {
    pub fn new(response: ApiVersionsResponse) -> PeerVersions {
        let supported = response.api_keys.iter();
        let ranges = supported.map(|api| (api.api_key, (api.min_version, api.max_version)));
        PeerVersions {
            ranges: ranges.collect(),
            response,
        }
    }

    /// The highest version of an API up to `version_max` that both sides support, if any.
    pub fn negotiate(&self, api: ApiKey, version_max: i16) -> Option<i16> {
        let &(min, max) = self.ranges.get(&api.code())?;
        let version = max.min(api.max_version()).min(version_max);
        (version >= min.max(api.min_version())).then_some(version)
    }
}
