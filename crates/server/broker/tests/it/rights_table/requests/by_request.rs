//! Requests that create something: delegation tokens and auto-created topics.

use milena_protocol::*;

use super::super::{Node, Table};

/// Requests about a token that `root` created on behalf of `other`.
pub fn tokens<N: Node>(table: &mut Table<'_, N>) {
    let for_other = ask!(CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some("other".into()),
        max_lifetime_ms: -1,
    });
    let hmac = table.as_root(3, &for_other).hmac;
    let all = ask!(DescribeDelegationTokenRequest { owners: None });
    table.until(|table| table.as_root(3, &all).tokens.pop());
    table.ask("", 3, &all);
    let renewal = ask!(RenewDelegationTokenRequest {
        hmac: hmac.clone(),
        renew_period_ms: -1,
    });
    table.ask("", 2, &renewal);
    let end = ask!(ExpireDelegationTokenRequest {
        hmac: hmac,
        expiry_time_period_ms: 3_600_000,
    });
    table.ask("", 2, &end);
    table.ask(", for another user", 3, &for_other);
    // The broker has all of them once it has a later one.
    let last = table.as_root(3, &for_other).token_id;
    table.until(|table| {
        let mut known = table.as_root(3, &all).tokens.into_iter();
        known.find(|token| token.token_id == last)
    });
    table.ask(", after those for another user", 3, &all);
    let own = ask!(CreateDelegationTokenRequest {
        max_lifetime_ms: -1
    });
    table.ask("", 3, &own);
}

/// Each user requests a different new topic.
pub fn auto_creation<N: Node>(table: &mut Table<'_, N>) {
    table.ask_anew(", with auto-creation", 12, |number| {
        let topic = ask!(metadata_request::MetadataRequestTopic {
            name: Some(Str::from(format!("t-auto-{number}")))
        });
        ask!(MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: true,
        })
    });
}
