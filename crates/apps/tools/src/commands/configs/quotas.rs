//! Describes and alters the quotas of users, clients and IP addresses.

use milena_client::{Client, Error, Target, users};
use milena_protocol::describe_client_quotas_request::ComponentData;
use milena_protocol::describe_client_quotas_response;
use milena_protocol::{DescribeClientQuotasRequest, Str};

use super::flags::Entities;
use super::pairs::Added;

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_SPECIFIED: i8 = 2;

/// The name of an entity type in requests.
fn wire_name(entity_type: &str) -> &'static str {
    match entity_type {
        "users" => "user",
        "clients" => "client-id",
        _ => "ip",
    }
}

/// The quotas of exactly these entity types.
pub async fn describe(
    client: &mut Client,
    entities: &Entities,
) -> Result<Vec<describe_client_quotas_response::EntryData>, Error> {
    if entities.names.len() > entities.types.len() {
        return Err(Error::Config(
            "More entity names specified than entity types".into(),
        ));
    }
    let component = |(at, kind): (usize, &String)| {
        let name = entities.names.get(at);
        ComponentData {
            entity_type: Str::from_static(wire_name(kind)),
            match_type: match name {
                None => MATCH_SPECIFIED,
                Some(name) if name.is_empty() => MATCH_DEFAULT,
                Some(_) => MATCH_EXACT,
            },
            r#match: name
                .filter(|name| !name.is_empty())
                .map(|name| Str::copy(name)),
        }
    };
    let request = DescribeClientQuotasRequest {
        components: entities.types.iter().enumerate().map(component).collect(),
        strict: true,
    };
    let response = client
        .call("describeClientQuotas", Target::Any, &request)
        .await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    Ok(response.entries.unwrap_or_default())
}

/// Sets and removes quotas of one entity.
pub async fn alter(
    client: &mut Client,
    entities: &Entities,
    set: &[(String, f64)],
    delete: &[String],
) -> Result<(), Error> {
    let parts = entities.types.iter().zip(&entities.names);
    let entity: Vec<_> = parts
        .map(|(kind, name)| (wire_name(kind), name.as_str()))
        .collect();
    users::alter_quotas(client, &entity, set, delete).await
}

/// Quotas as numbers.
pub fn numbers(added: &Added) -> Result<Vec<(String, f64)>, String> {
    let number =
        |(key, text): (&String, &String)| Ok((key.clone(), super::pairs::quota(key, text)?));
    added.iter().map(number).collect()
}
