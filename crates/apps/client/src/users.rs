//! Admin requests for users' SCRAM credentials and quotas.

use milena_base::{ErrorCode, ScramMechanism};
use milena_protocol::alter_client_quotas_request::{EntityData, EntryData, OpData};
use milena_protocol::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use milena_protocol::describe_user_scram_credentials_request::UserName;
use milena_protocol::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest,
    DescribeUserScramCredentialsRequest, Str,
};

use crate::{Client, Error, Target};

/// A user with its SCRAM mechanisms and their iterations, or the error.
pub type Credentials = (String, Result<Vec<(i8, i32)>, Error>);

/// The credentials of these users, or of all users. Users without credentials are left out.
pub async fn credentials(client: &mut Client, users: &[String]) -> Result<Vec<Credentials>, Error> {
    let name = |name: &String| UserName {
        name: Str::copy(name),
    };
    let request = DescribeUserScramCredentialsRequest {
        users: Some(users.iter().map(name).collect()),
    };
    let response = client
        .call("describeUserScramCredentials", Target::Controller, &request)
        .await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    let missing = ErrorCode::ResourceNotFound.code();
    let found = response
        .results
        .iter()
        .filter(|result| result.error_code != missing);
    let described = found.map(|result| {
        let checked = Error::check(result.error_code, result.error_message.as_deref());
        let infos = result.credential_infos.iter();
        let infos = infos
            .map(|info| (info.mechanism, info.iterations))
            .collect();
        (result.user.to_string(), checked.map(|()| infos))
    });
    Ok(described.collect())
}

/// Sets and removes a user's credentials. The password is not sent. A request can name a user only once, so each mechanism
/// has its own request.
pub async fn alter_credentials(
    client: &mut Client,
    user: &str,
    set: &[(ScramMechanism, i32, String)],
    delete: &[ScramMechanism],
) -> Result<(), Error> {
    let mut requests = Vec::new();
    for (mechanism, iterations, password) in set {
        let salt = salt(client);
        let salted = mechanism.salted_password(password.as_bytes(), &salt, *iterations);
        let upsertion = ScramCredentialUpsertion {
            name: Str::copy(user),
            mechanism: mechanism.id(),
            iterations: *iterations,
            salt: salt.into(),
            salted_password: salted.into(),
        };
        requests.push(AlterUserScramCredentialsRequest {
            deletions: Vec::new(),
            upsertions: vec![upsertion],
        });
    }
    requests.extend(delete.iter().map(|mechanism| {
        let deletion = ScramCredentialDeletion {
            name: Str::copy(user),
            mechanism: mechanism.id(),
        };
        AlterUserScramCredentialsRequest {
            deletions: vec![deletion],
            upsertions: Vec::new(),
        }
    }));
    for request in requests {
        let response = client
            .call("alterUserScramCredentials", Target::Controller, &request)
            .await?;
        let mut results = response.results.iter();
        results.try_for_each(|r| Error::check(r.error_code, r.error_message.as_deref()))?;
    }
    Ok(())
}

/// A random salt of letters and digits, as in Kafka. It is not secret.
fn salt(client: &mut Client) -> Vec<u8> {
    const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let random = client.random();
    let digit = |_| DIGITS[random.below(36) as usize];
    (0..ScramMechanism::SALT_BYTES).map(digit).collect()
}

/// Sets and removes the quotas of one entity, given as pairs such as `user` and a name. An empty name means the
/// default.
pub async fn alter_quotas(
    client: &mut Client,
    entity: &[(&'static str, &str)],
    set: &[(String, f64)],
    delete: &[String],
) -> Result<(), Error> {
    let part = |(kind, name): &(&'static str, &str)| EntityData {
        entity_type: Str::from_static(kind),
        entity_name: (!name.is_empty()).then(|| Str::copy(name)),
    };
    let set = set.iter().map(|(key, value)| OpData {
        key: Str::copy(key),
        value: *value,
        remove: false,
    });
    let delete = delete.iter().map(|key| OpData {
        key: Str::copy(key),
        value: 0.0,
        remove: true,
    });
    let request = AlterClientQuotasRequest {
        entries: vec![EntryData {
            entity: entity.iter().map(part).collect(),
            ops: set.chain(delete).collect(),
        }],
        validate_only: false,
    };
    let response = client
        .call("alterClientQuotas", Target::Controller, &request)
        .await?;
    let mut entries = response.entries.iter();
    entries.try_for_each(|entry| Error::check(entry.error_code, entry.error_message.as_deref()))
}
