//! The ACLs of the value `acls`. The record lists those that the chart has created, and only they are ever deleted.

use std::collections::BTreeSet;

use milena_admin::controller;
use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_client::{Client, Error, acls};
use milena_protocol::{DeleteAclsRequest, Str};
use milena_stored_json::{or_default, to_text};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::record::{ACLS, Record};
use super::{error_text, log};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Acl {
    resource_type: ResourceType,
    name: String,
    pattern_type: PatternType,
    principal: String,
    host: String,
    operation: AclOperation,
    permission: Permission,
}

type Acls = BTreeSet<Acl>;

/// The ACLs that differ only in their operation. An entry without operations needs no other field.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct EntryJson {
    #[serde(default, deserialize_with = "or_default")]
    host: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    name: Option<String>,
    operations: Vec<String>,
    #[serde(default, deserialize_with = "or_default")]
    pattern_type: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    permission: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    principal: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    resource_type: Option<String>,
}

pub fn apply(
    client: &dyn Fn() -> Result<Client, String>,
    record: &Record,
    declared: &Value,
) -> Result<(), String> {
    let declared = parse(declared)?;
    let recorded = record.get(ACLS)?.unwrap_or_else(|| "[]".into());
    let mut owned = parse(&serde_json::from_str(&recorded).map_err(error_text)?)?;
    if declared.is_empty() && owned.is_empty() {
        return Ok(());
    }
    let missing = &declared - &milena_client::run(describe(&mut client()?)).map_err(error_text)?;
    let obsolete = &owned - &declared;
    // The record comes first, so that an interruption leaves no ACL that the chart would take for the operator's.
    owned.extend(missing.iter().cloned());
    record.set(&[(ACLS, to_json(&owned))])?;
    if !missing.is_empty() {
        milena_client::run(create(&mut client()?, &missing)).map_err(error_text)?;
    }
    if !obsolete.is_empty() {
        milena_client::run(delete(&mut client()?, &obsolete)).map_err(error_text)?;
    }
    let created = missing.len();
    let deleted = obsolete.len();
    log(format_args!("ACLs: {created} created, {deleted} deleted."));
    record.set(&[(ACLS, to_json(&(&owned - &obsolete)))])
}

/// The declaration and the record have the same format: a list of entries, each with several operations.
fn parse(entries: &Value) -> Result<Acls, String> {
    let mut acls = Acls::new();
    for entry in entries.as_array().ok_or("the ACLs are not a list")? {
        let invalid = || format!("this ACL is invalid: {entry}");
        let fields = EntryJson::deserialize(entry).map_err(|_| invalid())?;
        for operation in &fields.operations {
            acls.insert(parse_one(&fields, operation).ok_or_else(invalid)?);
        }
    }
    Ok(acls)
}

fn parse_one(entry: &EntryJson, operation: &str) -> Option<Acl> {
    Some(Acl {
        resource_type: ResourceType::from_name(entry.resource_type.as_deref()?)?,
        name: entry.name.clone()?,
        pattern_type: PatternType::from_name(entry.pattern_type.as_deref().unwrap_or("literal"))?,
        principal: entry.principal.clone()?,
        host: entry.host.as_deref().unwrap_or("*").into(),
        operation: AclOperation::from_name(operation)?,
        permission: Permission::from_name(entry.permission.as_deref().unwrap_or("allow"))?,
    })
}

fn to_json(acls: &Acls) -> String {
    let entry = |acl: &Acl| EntryJson {
        resource_type: Some(acl.resource_type.name().into()),
        name: Some(acl.name.clone()),
        pattern_type: Some(acl.pattern_type.name().into()),
        principal: Some(acl.principal.clone()),
        host: Some(acl.host.clone()),
        operations: vec![acl.operation.name().into()],
        permission: Some(acl.permission.name().into()),
    };
    to_text(&Vec::from_iter(acls.iter().map(entry)))
}

async fn describe(client: &mut Client) -> Result<Acls, Error> {
    let all = acls::describe(client, acls::any()).await?;
    let acls = all.into_iter().filter_map(|acl| {
        Some(Acl {
            resource_type: ResourceType::from_code(acl.resource_type)?,
            name: acl.resource_name.to_string(),
            pattern_type: PatternType::from_code(acl.pattern_type)?,
            principal: acl.principal.to_string(),
            host: acl.host.to_string(),
            operation: AclOperation::from_code(acl.operation)?,
            permission: Permission::from_code(acl.permission_type)?,
        })
    });
    Ok(acls.collect())
}

fn with_codes(acl: &Acl) -> acls::Acl {
    acls::Acl {
        resource_type: acl.resource_type.code(),
        resource_name: Str::copy(&acl.name),
        pattern_type: acl.pattern_type.code(),
        principal: Str::copy(&acl.principal),
        host: Str::copy(&acl.host),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
    }
}

async fn create(client: &mut Client, missing: &Acls) -> Result<(), Error> {
    let request = acls::create_request(&Vec::from_iter(missing.iter().map(with_codes)));
    controller::call(client, "createAcls", &request, acls::check_created).await
}

async fn delete(client: &mut Client, obsolete: &Acls) -> Result<(), Error> {
    let filters = Vec::from_iter(obsolete.iter().map(|acl| with_codes(acl).filter()));
    let request = DeleteAclsRequest { filters };
    controller::call(client, "deleteAcls", &request, acls::check_deleted).await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_record_holds_the_same_acls_as_their_declaration() {
        let entry = |operation: &str| {
            json!([{
                "principal": "User:a",
                "resourceType": "transactionalId",
                "name": "t",
                "operations": ["Write", operation],
            }])
        };
        let acls = parse(&entry("DescribeConfigs")).unwrap();
        assert_eq!(acls.len(), 2);
        assert_eq!(parse(&to_json(&acls).parse().unwrap()), Ok(acls));
        assert!(parse(&entry("Eat")).is_err());
    }

    #[test]
    fn the_record_keeps_the_format_of_release_0_2() {
        let text = concat!(
            r#"[{"host":"*","name":"t","operations":["READ"],"patternType":"LITERAL","permission":"ALLOW","#,
            r#""principal":"User:a","resourceType":"TOPIC"}]"#
        );
        let rewritten = |text: &str| parse(&text.parse().unwrap()).map(|acls| to_json(&acls));
        assert_eq!(rewritten(text).unwrap(), text);

        for optional in ["host", "patternType", "permission"] {
            assert_eq!(rewritten(&text.replace(optional, "other")).unwrap(), text);
        }
        for required in ["name", "operations", "principal", "resourceType"] {
            assert!(
                rewritten(&text.replace(required, "other")).is_err(),
                "{required}"
            );
        }
        assert_eq!(rewritten(r#"[{"operations":[]}]"#).unwrap(), "[]");
    }
}
