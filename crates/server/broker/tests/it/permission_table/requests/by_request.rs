//! Requests that create something: delegation tokens and auto-created topics.

use milena_protocol::*;

use super::super::{Node, PermissionTable};

/// Requests about a token that `root` created on behalf of `other`.
pub fn probe_tokens<N: Node>(table: &mut PermissionTable<'_, N>) {
    let create_for_other = request_with!(CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some("other".into()),
        max_lifetime_ms: -1,
    });
    let hmac = table.as_root(3, &create_for_other).hmac;
    let describe_all = request_with!(DescribeDelegationTokenRequest { owners: None });
    table.retry_until(|table| table.as_root(3, &describe_all).tokens.pop());
    table.probe("", 3, &describe_all);
    let renewal = request_with!(RenewDelegationTokenRequest {
        hmac: hmac.clone(),
        renew_period_ms: -1,
    });
    table.probe("", 2, &renewal);
    let expiry = request_with!(ExpireDelegationTokenRequest {
        hmac: hmac,
        expiry_time_period_ms: 3_600_000,
    });
    table.probe("", 2, &expiry);
    table.probe(", for another user", 3, &create_for_other);
    // The broker has all of them once it has a later one.
    let last_token_id = table.as_root(3, &create_for_other).token_id;
    table.retry_until(|table| {
        let mut tokens = table.as_root(3, &describe_all).tokens.into_iter();
        tokens.find(|token| token.token_id == last_token_id)
    });
    table.probe(", after those for another user", 3, &describe_all);
    let own_token = request_with!(CreateDelegationTokenRequest {
        max_lifetime_ms: -1
    });
    table.probe("", 3, &own_token);
}

/// Each user requests a different new topic.
pub fn probe_auto_creation<N: Node>(table: &mut PermissionTable<'_, N>) {
    table.probe_per_user(", with auto-creation", 12, |number| {
        let topic = request_with!(metadata_request::MetadataRequestTopic {
            name: Some(Str::from(format!("t-auto-{number}")))
        });
        request_with!(MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: true,
        })
    });
}
