//! AlterUserScramCredentials, which sets and deletes the passwords of SASL/SCRAM users (KIP-554, Kafka's
//! `ScramControlManager`).
//!
//! The client sends a salted hash of the password. That hash is enough to log in, and every node has a copy of the
//! metadata log, so it is not stored. The record has only the two derived keys with which a server verifies a login and
//! proves its own identity (RFC 5802).
//!
//! The response has one result for each user, so a request may change each user only once.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::{ApiError, ErrorCode, ScramMechanism};
use milena_protocol::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use milena_protocol::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use milena_protocol::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    RemoveUserScramCredentialRecord, Str, UserScramCredentialRecord,
};

use crate::Controller;
use crate::decision::{Decision, RecordList};
use crate::error_text::error_fields;

/// The change of one user, or the reason for refusing it.
enum UserChange<'a> {
    Delete(&'a ScramCredentialDeletion),
    Upsert(&'a ScramCredentialUpsertion),
    Rejected(ApiError),
}

fn validate_user(user: &str, mechanism: i8) -> Result<ScramMechanism, ApiError> {
    if user.is_empty() {
        let text = "Username must not be empty";
        return Err(ApiError::new(ErrorCode::UnacceptableCredential, text));
    }
    let unknown = || {
        ApiError::new(
            ErrorCode::UnsupportedSaslMechanism,
            "Unknown SCRAM mechanism",
        )
    };
    ScramMechanism::from_id(mechanism).ok_or_else(unknown)
}

impl Controller {
    pub(crate) fn alter_scram(&self, request: &AlterUserScramCredentialsRequest) -> Decision {
        let mut changes: BTreeMap<&Str, UserChange> = BTreeMap::new();
        for deletion in &request.deletions {
            let change = self.checked(self.check_deletion(deletion), UserChange::Delete(deletion));
            add(&mut changes, &deletion.name, change);
        }
        for upsertion in &request.upsertions {
            let change = self.checked(check_upsertion(upsertion), UserChange::Upsert(upsertion));
            add(&mut changes, &upsertion.name, change);
        }

        let mut records = RecordList::default();
        let mut results = Vec::with_capacity(changes.len());
        for (user, change) in changes {
            let result = match change {
                UserChange::Rejected(error) => Err(error),
                UserChange::Delete(deletion) => {
                    let record = RemoveUserScramCredentialRecord {
                        name: deletion.name.clone(),
                        mechanism: deletion.mechanism,
                    };
                    records.push(record, 0);
                    Ok(())
                }
                UserChange::Upsert(upsertion) => {
                    records.push(credential(upsertion), 0);
                    Ok(())
                }
            };
            results.push(result_of(user, &result));
        }

        let response = AlterUserScramCredentialsResponse {
            results,
            ..AlterUserScramCredentialsResponse::default()
        };
        Decision::records(records).with_response(response).atomic()
    }

    fn checked<'a>(&self, check: Result<(), ApiError>, change: UserChange<'a>) -> UserChange<'a> {
        if !self.state.image.metadata_version().supports_scram() {
            let text = "The current metadata.version does not support SCRAM";
            return UserChange::Rejected(ApiError::new(ErrorCode::UnsupportedVersion, text));
        }
        match check {
            Ok(()) => change,
            Err(error) => UserChange::Rejected(error),
        }
    }

    fn check_deletion(&self, deletion: &ScramCredentialDeletion) -> Result<(), ApiError> {
        validate_user(&deletion.name, deletion.mechanism)?;
        let key = (deletion.mechanism, deletion.name.clone());
        if self.state.image.security.scram.contains_key(&key) {
            Ok(())
        } else {
            let text = "Attempt to delete a user credential that does not exist";
            Err(ApiError::new(ErrorCode::ResourceNotFound, text))
        }
    }
}

fn check_upsertion(upsertion: &ScramCredentialUpsertion) -> Result<(), ApiError> {
    /// Every node keeps the salt in memory, and sends it to any client that names the user.
    const SALT_BYTES_MAX: usize = 1024;

    validate_user(&upsertion.name, upsertion.mechanism)?;
    let text = match upsertion.iterations {
        few if few < ScramMechanism::ITERATIONS_MIN => "Too few iterations",
        many if many > ScramMechanism::ITERATIONS_MAX => "Too many iterations",
        _ if upsertion.salt.len() > SALT_BYTES_MAX => "The salt is longer than 1024 bytes",
        _ => return Ok(()),
    };
    Err(ApiError::new(ErrorCode::UnacceptableCredential, text))
}

/// Adds a user's change. A request may change each user only once, and the first error is kept.
fn add<'a>(changes: &mut BTreeMap<&'a Str, UserChange<'a>>, user: &'a Str, change: UserChange<'a>) {
    match changes.get_mut(user) {
        None => drop(changes.insert(user, change)),
        Some(UserChange::Rejected(_)) => {}
        Some(earlier) => {
            let text = "A user credential cannot be altered twice in the same request";
            *earlier = UserChange::Rejected(ApiError::new(ErrorCode::DuplicateResource, text));
        }
    }
}

fn credential(upsertion: &ScramCredentialUpsertion) -> UserScramCredentialRecord {
    let mechanism = ScramMechanism::from_id(upsertion.mechanism).expect("it was checked");
    let salted = &upsertion.salted_password;
    UserScramCredentialRecord {
        name: upsertion.name.clone(),
        mechanism: upsertion.mechanism,
        salt: upsertion.salt.clone(),
        stored_key: Bytes::from(mechanism.stored_key(salted)),
        server_key: Bytes::from(mechanism.server_key(salted)),
        iterations: upsertion.iterations,
    }
}

fn result_of(user: &Str, result: &Result<(), ApiError>) -> AlterUserScramCredentialsResult {
    let (error_code, error_message) = error_fields(result);
    AlterUserScramCredentialsResult {
        user: user.clone(),
        error_code,
        error_message,
    }
}

/// The response if the whole request is rejected, with each user once.
pub(crate) fn error_response(
    request: &AlterUserScramCredentialsRequest,
    error: &ApiError,
) -> AlterUserScramCredentialsResponse {
    let deletions = request.deletions.iter().map(|d| &d.name);
    let users: std::collections::BTreeSet<&Str> = deletions
        .chain(request.upsertions.iter().map(|u| &u.name))
        .collect();
    let error = Err(error.clone());
    AlterUserScramCredentialsResponse {
        results: users
            .into_iter()
            .map(|user| result_of(user, &error))
            .collect(),
        ..AlterUserScramCredentialsResponse::default()
    }
}
