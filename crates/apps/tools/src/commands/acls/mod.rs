//! `kafka-acls`: shows, adds and removes ACLs.

pub mod bindings;
pub mod flags;

use std::collections::BTreeSet;
use std::fmt::Display;

use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_client::{Client, Error, Target};
use milena_protocol::create_acls_request::AclCreation;
use milena_protocol::delete_acls_request::DeleteAclsFilter;
use milena_protocol::describe_acls_response::{AclDescription, DescribeAclsResource};
use milena_protocol::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, Str};

use crate::shared::connect;
use crate::shared::options::{Options, principals};
use crate::shared::output::{self, Stop, out};
use bindings::{Acls, Entry, Pattern};
use flags::SPEC;

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args).map_err(Stop::Usage)?;
    flags::check(&options)?;
    let result = if options.has("list") {
        list(&options)
    } else {
        change(&options)
    };
    // As in Kafka, errors are on standard output, where scripts look for them.
    result.or_else(|stop| match stop {
        Stop::Message(reason) => {
            out(format_args!(
                "Error while executing ACL command: {reason}\n"
            ));
            Ok(1)
        }
        other => Err(other),
    })
}

fn request_failure(error: Error) -> Stop {
    Stop::Message(output::with_exception(&error))
}

fn client(options: &Options) -> Result<Client, Stop> {
    let mut properties = connect::properties_from_flags(options)?;
    if let Some(controllers) = options.value("bootstrap-controller")? {
        properties.remove("bootstrap.servers");
        properties.insert("bootstrap.controllers".into(), controllers.into());
    }
    connect::open(&properties)
}

fn change(options: &Options) -> Result<i32, Stop> {
    let pattern_type = bindings::pattern_type(options)?;
    let is_add = options.has("add");
    if is_add && !matches!(pattern_type, PatternType::Literal | PatternType::Prefixed) {
        return Err(Stop::Usage(format!(
            "A '--resource-pattern-type' value of '{pattern_type}' is not valid when adding acls."
        )));
    }
    let acls = bindings::acls(options)?;
    if is_add && acls.values().any(BTreeSet::is_empty) {
        let text =
            "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.";
        return Err(Stop::Usage(text.into()));
    }
    let client = client(options)?;
    if is_add {
        crate::shared::progress::run(add(client, acls)).map_err(request_failure)?;
    } else {
        let confirmed = acls.into_iter().map(|(pattern, entries)| {
            let is_confirmed = options.has("force") || confirm_removal(&pattern, &entries)?;
            Ok(is_confirmed.then_some((pattern, entries)))
        });
        let confirmed: Result<Vec<_>, Stop> = confirmed.collect();
        let confirmed = confirmed?.into_iter().flatten().collect();
        crate::shared::progress::run(remove(client, confirmed)).map_err(request_failure)?;
    }
    Ok(0)
}

/// The ACLs of one resource, in the format of Kafka's tool.
fn lines<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> String {
    let lines: Vec<String> = entries.into_iter().map(|acl| format!("\t{acl}")).collect();
    lines.join("\n")
}

async fn add(mut client: Client, acls: Acls) -> Result<(), Error> {
    for (pattern, mut entries) in acls {
        let existing = describe(&mut client, Some(&pattern)).await?;
        for entry in existing.get(&pattern).into_iter().flatten() {
            if entries.remove(entry) {
                out(format_args!(
                    "Acl (pattern={pattern}, entry={entry}) already exists.\n"
                ));
            }
        }
        if entries.is_empty() {
            continue;
        }
        out(format_args!(
            "Adding ACLs for resource `{pattern}`: \n {}\n\n",
            lines(&entries)
        ));
        if let Some(warning) = milena_auth::pattern_warning(pattern.pattern_type, &pattern.name) {
            output::log("WARN", warning, "kafka-acls");
        }
        let creation = |entry: &Entry| AclCreation {
            resource_type: pattern.resource_type.code(),
            resource_name: Str::copy(&pattern.name),
            resource_pattern_type: pattern.pattern_type.code(),
            principal: Str::copy(&entry.principal),
            host: Str::copy(&entry.host),
            operation: entry.operation.code(),
            permission_type: entry.permission.code(),
        };
        let request = CreateAclsRequest {
            creations: entries.iter().map(creation).collect(),
        };
        let response = client
            .call("createAcls", Target::Controller, &request)
            .await?;
        for result in response.results {
            Error::check(result.error_code, result.error_message.as_deref())?;
        }
    }
    Ok(())
}

/// Prompts for confirmation. Nothing is removed without it.
fn confirm_removal(pattern: &Pattern, entries: &BTreeSet<Entry>) -> Result<bool, Stop> {
    let prompt: &dyn Display = if entries.is_empty() {
        &format!("Are you sure you want to delete all ACLs for resource filter `{pattern}`?")
    } else {
        &format!(
            "Are you sure you want to remove ACLs: \n {}\n from resource filter `{pattern}`?",
            lines(entries)
        )
    };
    out(format_args!("{prompt} (y/n)\n"));
    let mut input = String::new();
    match std::io::stdin().read_line(&mut input) {
        Ok(1..) => Ok(input.trim().eq_ignore_ascii_case("y")),
        _ => Err(Stop::Message(
            "no confirmation was given, so nothing was removed; use --force to skip the prompt"
                .into(),
        )),
    }
}

async fn remove(mut client: Client, acls: Acls) -> Result<(), Error> {
    for (pattern, entries) in acls {
        let filter = |entry: Option<&Entry>| DeleteAclsFilter {
            resource_type_filter: pattern.resource_type.code(),
            resource_name_filter: Some(Str::copy(&pattern.name)),
            pattern_type_filter: pattern.pattern_type.code(),
            principal_filter: entry.map(|entry| Str::copy(&entry.principal)),
            host_filter: entry.map(|entry| Str::copy(&entry.host)),
            operation: entry
                .map_or(AclOperation::Any, |entry| entry.operation)
                .code(),
            permission_type: entry
                .map_or(Permission::Any, |entry| entry.permission)
                .code(),
        };
        let filters = if entries.is_empty() {
            vec![filter(None)]
        } else {
            entries.iter().map(|entry| filter(Some(entry))).collect()
        };
        let request = DeleteAclsRequest { filters };
        let response = client
            .call("deleteAcls", Target::Controller, &request)
            .await?;
        for result in response.filter_results {
            Error::check(result.error_code, result.error_message.as_deref())?;
            for acl in result.matching_acls {
                Error::check(acl.error_code, acl.error_message.as_deref())?;
            }
        }
    }
    Ok(())
}

fn list(options: &Options) -> Result<i32, Stop> {
    let patterns = bindings::patterns(options)?;
    let principals = principals(options, "principal")?;
    let client = client(options)?;
    let found = crate::shared::progress::run(find(client, patterns)).map_err(request_failure)?;
    if principals.is_empty() {
        show(&found, |_| true);
    }
    for principal in principals {
        out(format_args!("ACLs for principal `{principal}`\n"));
        show(&found, |entry| entry.principal == principal);
    }
    Ok(0)
}

fn show(acls: &Acls, include: impl Fn(&Entry) -> bool) {
    for (pattern, entries) in acls {
        let mut entries = entries.iter().filter(|entry| include(entry)).peekable();
        if entries.peek().is_some() {
            out(format_args!(
                "Current ACLs for resource `{pattern}`:\n{}\n\n",
                lines(entries)
            ));
        }
    }
}

/// The ACLs of these resource patterns, or all.
async fn find(mut client: Client, patterns: BTreeSet<Pattern>) -> Result<Acls, Error> {
    if patterns.is_empty() {
        return describe(&mut client, None).await;
    }
    let mut found = Acls::new();
    for pattern in &patterns {
        for (pattern, entries) in describe(&mut client, Some(pattern)).await? {
            found.entry(pattern).or_default().extend(entries);
        }
    }
    Ok(found)
}

async fn describe(client: &mut Client, pattern: Option<&Pattern>) -> Result<Acls, Error> {
    let request = DescribeAclsRequest {
        resource_type_filter: pattern
            .map_or(ResourceType::Any, |p| p.resource_type)
            .code(),
        resource_name_filter: pattern.map(|pattern| Str::copy(&pattern.name)),
        pattern_type_filter: pattern.map_or(PatternType::Any, |p| p.pattern_type).code(),
        principal_filter: None,
        host_filter: None,
        operation: AclOperation::Any.code(),
        permission_type: Permission::Any.code(),
    };
    let response = client.call("describeAcls", Target::Any, &request).await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    let mut found = Acls::new();
    for resource in response.resources {
        if let Some(pattern) = pattern_of(&resource) {
            let entries = resource.acls.iter().filter_map(entry_of);
            found.insert(pattern, entries.collect());
        }
    }
    Ok(found)
}

/// `None` if the type is unknown here: a later Kafka may have added it.
fn pattern_of(resource: &DescribeAclsResource) -> Option<Pattern> {
    Some(Pattern {
        resource_type: ResourceType::from_code(resource.resource_type)?,
        name: resource.resource_name.to_string(),
        pattern_type: PatternType::from_code(resource.pattern_type)?,
    })
}

fn entry_of(acl: &AclDescription) -> Option<Entry> {
    Some(Entry {
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: AclOperation::from_code(acl.operation)?,
        permission: Permission::from_code(acl.permission_type)?,
    })
}
