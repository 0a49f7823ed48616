//! The proofs with which a log gives up records after its uploads or its tiering were disabled (KIP-950).

use milena_config::TopicSettings;
use milena_log::{DisablingProof, RetentionProof};

use crate::storage::Access;

/// The topic's config records that tiering was switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TieringDisabled(());

impl DisablingProof for TieringDisabled {}

impl TieringDisabled {
    /// `stored` is the value of `remote.storage.enable` in the topic's own config. The controller accepts the change to
    /// `false` only with `remote.log.delete.on.disable`, so either key is a record of it. A missing key is not.
    pub fn prove(topic: &TopicSettings, stored: Option<&str>) -> Option<TieringDisabled> {
        let is_false = stored.is_some_and(|value| value.trim().eq_ignore_ascii_case("false"));
        let is_recorded = is_false || topic.remote_log_delete_on_disable;
        (is_recorded && !topic.remote_storage_enable).then_some(TieringDisabled(()))
    }
}

/// The topic's `retention.*` applies to local segments: none of them will be uploaded, and deletion is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalRetention(());

impl RetentionProof for LocalRetention {}

impl LocalRetention {
    pub fn prove(topic: &TopicSettings, access: Access) -> Option<LocalRetention> {
        let is_uploading = topic.remote_storage_enable && !topic.remote_log_copy_disable;
        (access == Access::Full && !is_uploading).then_some(LocalRetention(()))
    }
}
