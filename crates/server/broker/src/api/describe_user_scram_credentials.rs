//! DescribeUserScramCredentials (KIP-554). Returns mechanisms and iteration counts from the metadata image, but never
//! secrets.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, ScramMechanism};
use milena_metadata::Image;
use milena_protocol::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use milena_protocol::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, Str,
};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeUserScramCredentialsRequest,
    _: &mut Outbox,
) -> Reply {
    let image = broker.view.image();
    // Each user, and whether it was named more than once.
    let mut users: BTreeMap<Str, bool> = BTreeMap::new();
    for user in request.users.into_iter().flatten() {
        users
            .entry(user.name)
            .and_modify(|is_duplicate| *is_duplicate = true)
            .or_insert(false);
    }
    let has_named_users = !users.is_empty();
    if !has_named_users {
        let all = image.security.scram.keys();
        users = all.map(|(_, user)| (user.clone(), false)).collect();
    }
    if let Err(code) = caller.authorize(Operation::Describe, Resource::Cluster) {
        let error_result = |_| DescribeUserScramCredentialsResult {
            error_message: None,
            error_code: code.code(),
            ..DescribeUserScramCredentialsResult::default()
        };
        let users = users.into_iter().filter(|_| has_named_users);
        return caller.respond(&DescribeUserScramCredentialsResponse {
            error_code: code.code(),
            error_message: None,
            results: users.map(error_result).collect(),
            ..DescribeUserScramCredentialsResponse::default()
        });
    }
    let results = users
        .into_iter()
        .map(|(user, is_duplicate)| describe(&image, user, is_duplicate));
    caller.respond(&DescribeUserScramCredentialsResponse {
        results: results.collect(),
        ..DescribeUserScramCredentialsResponse::default()
    })
}

fn describe(image: &Image, user: Str, is_duplicate: bool) -> DescribeUserScramCredentialsResult {
    let info = |mechanism: ScramMechanism| {
        let credential = image.security.scram.get(&(mechanism.id(), user.clone()))?;
        Some(CredentialInfo {
            mechanism: mechanism.id(),
            iterations: credential.iterations,
        })
    };
    let infos: Vec<CredentialInfo> = ScramMechanism::ALL.into_iter().filter_map(info).collect();
    let (code, reason) = match (is_duplicate, infos.is_empty()) {
        (true, _) => (
            ErrorCode::DuplicateResource,
            Some("Cannot describe SCRAM credentials for the same user twice in a single request: "),
        ),
        (false, true) => (
            ErrorCode::ResourceNotFound,
            Some("Attempt to describe a user credential that does not exist: "),
        ),
        (false, false) => (ErrorCode::None, None),
    };
    DescribeUserScramCredentialsResult {
        error_code: code.code(),
        error_message: reason.map(|reason| Str::from(format!("{reason}{user}"))),
        credential_infos: if reason.is_none() { infos } else { Vec::new() },
        user,
    }
}
