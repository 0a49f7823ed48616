//! `kafka-acls`: shows, adds and removes ACLs.

pub mod bindings;
pub mod flags;

use std::collections::BTreeSet;
use std::fmt::Display;

use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_cli::connect;
use milena_cli::options::{Options, principals};
use milena_cli::output::{self, Stop, out};
use milena_client::acls::{self, Acl, Filter};
use milena_client::{Client, Error, Target};
use milena_protocol::Str;

use bindings::{Acls, Entry, Pattern};
use flags::SPEC;

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args).map_err(Stop::Usage)?;
    flags::check(&options)?;
    let result = Action::parse(&options).and_then(|action| execute(client(&options)?, action));
    // As in Kafka, errors are on standard output, where scripts look for them.
    result.map(|()| 0).or_else(|stop| match stop {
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

enum Action {
    /// An empty filter selects all ACLs.
    List {
        patterns: BTreeSet<Pattern>,
        principals: Vec<String>,
    },
    Add(Acls),
    Remove {
        acls: Acls,
        is_confirmed: bool,
    },
}

impl Action {
    /// The options must have passed [`flags::check`].
    fn parse(options: &Options) -> Result<Action, Stop> {
        if options.has("list") {
            return Ok(Action::List {
                patterns: bindings::patterns(options)?,
                principals: principals(options, "principal")?,
            });
        }

        let pattern_type = bindings::pattern_type(options)?;
        if options.has("remove") {
            return Ok(Action::Remove {
                acls: bindings::acls(options)?,
                is_confirmed: options.has("force"),
            });
        }

        if !matches!(pattern_type, PatternType::Literal | PatternType::Prefixed) {
            return Err(Stop::Usage(format!(
                "A '--resource-pattern-type' value of '{pattern_type}' is not valid when adding acls."
            )));
        }
        let acls = bindings::acls(options)?;
        if acls.values().any(BTreeSet::is_empty) {
            let text = "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.";
            return Err(Stop::Usage(text.into()));
        }
        Ok(Action::Add(acls))
    }
}

fn execute(client: Client, action: Action) -> Result<(), Stop> {
    match action {
        Action::List {
            patterns,
            principals,
        } => list(client, patterns, principals),
        Action::Add(acls) => milena_cli::progress::run(add(client, acls)).map_err(request_failure),
        Action::Remove { acls, is_confirmed } => {
            let mut confirmed = Acls::new();
            for (pattern, entries) in acls {
                if is_confirmed || confirm_removal(&pattern, &entries)? {
                    confirmed.insert(pattern, entries);
                }
            }
            milena_cli::progress::run(remove(client, confirmed)).map_err(request_failure)
        }
    }
}

/// The ACLs of one resource, in the format of Kafka's tool.
fn lines<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> String {
    let lines: Vec<String> = entries.into_iter().map(|acl| format!("\t{acl}")).collect();
    lines.join("\n")
}

/// The entries to add for one resource pattern.
struct Addition {
    pattern: Pattern,
    existing: Vec<Entry>,
    new: BTreeSet<Entry>,
}

impl Addition {
    fn new(pattern: Pattern, mut new: BTreeSet<Entry>, mut current: Acls) -> Addition {
        let current = current.remove(&pattern).into_iter().flatten();
        let existing = current.filter(|entry| new.remove(entry)).collect();
        Addition {
            pattern,
            existing,
            new,
        }
    }

    fn acls(&self) -> Vec<Acl> {
        self.new
            .iter()
            .map(|entry| to_acl(&self.pattern, entry))
            .collect()
    }

    fn print(&self) {
        let pattern = &self.pattern;
        for entry in &self.existing {
            out(format_args!(
                "Acl (pattern={pattern}, entry={entry}) already exists.\n"
            ));
        }
        if self.new.is_empty() {
            return;
        }
        out(format_args!(
            "Adding ACLs for resource `{pattern}`: \n {}\n\n",
            lines(&self.new)
        ));
        if let Some(warning) = milena_auth::pattern_warning(pattern.pattern_type, &pattern.name) {
            output::log("WARN", warning, "kafka-acls");
        }
    }
}

/// The output ends with the first pattern that fails, except for later ones whose ACLs were created meanwhile.
async fn add(mut client: Client, acls: Acls) -> Result<(), Error> {
    let described = describe_each(&mut client, acls.keys()).await;
    let mut additions = Vec::new();
    let mut description = Ok(());
    for ((pattern, entries), current) in acls.into_iter().zip(described) {
        match current {
            Ok(current) => additions.push(Addition::new(pattern, entries, current)),
            Err(error) => {
                description = Err(error);
                break;
            }
        }
    }

    let mut sets = Vec::from_iter(additions.iter().map(Addition::acls));
    sets.retain(|set| !set.is_empty());
    let created = acls::create_each(&mut client, Target::Controller, &sets).await;
    let mut created = created.into_iter();
    let mut creation = Ok(());
    for addition in additions {
        let result = if addition.new.is_empty() {
            None
        } else {
            created.next()
        };
        if creation.is_ok() || result == Some(Ok(())) {
            addition.print();
        }
        creation = creation.and(result.unwrap_or(Ok(())));
    }
    creation.and(description)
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
    let filters = |(pattern, entries): (&Pattern, &BTreeSet<Entry>)| {
        if entries.is_empty() {
            return vec![resource_filter(pattern)];
        }
        let filters = entries.iter().map(|entry| to_acl(pattern, entry).filter());
        filters.collect()
    };
    let sets = Vec::from_iter(acls.iter().map(filters));
    let deleted = acls::delete_each(&mut client, Target::Controller, &sets).await;
    deleted.into_iter().collect()
}

fn list(client: Client, patterns: BTreeSet<Pattern>, principals: Vec<String>) -> Result<(), Stop> {
    let found = milena_cli::progress::run(find(client, patterns)).map_err(request_failure)?;
    if principals.is_empty() {
        show(&found, |_| true);
    }
    for principal in principals {
        out(format_args!("ACLs for principal `{principal}`\n"));
        show(&found, |entry| entry.principal == principal);
    }
    Ok(())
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
        return acls::describe(&mut client, acls::any())
            .await
            .map(by_pattern);
    }
    let mut found = Acls::new();
    for described in describe_each(&mut client, patterns.iter()).await {
        for (pattern, entries) in described? {
            found.entry(pattern).or_default().extend(entries);
        }
    }
    Ok(found)
}

/// The ACLs that each pattern selects.
async fn describe_each(
    client: &mut Client,
    patterns: impl Iterator<Item = &Pattern>,
) -> Vec<Result<Acls, Error>> {
    let filters = Vec::from_iter(patterns.map(resource_filter));
    let described = acls::describe_each(client, &filters).await;
    described.into_iter().map(|it| it.map(by_pattern)).collect()
}

fn by_pattern(acls: Vec<Acl>) -> Acls {
    let mut found = Acls::new();
    for acl in acls {
        if let Some(pattern) = pattern_of(&acl) {
            found.entry(pattern).or_default().extend(entry_of(&acl));
        }
    }
    found
}

fn resource_filter(pattern: &Pattern) -> Filter {
    Filter {
        resource_type_filter: pattern.resource_type.code(),
        resource_name_filter: Some(Str::copy(&pattern.name)),
        pattern_type_filter: pattern.pattern_type.code(),
        ..acls::any()
    }
}

fn to_acl(pattern: &Pattern, entry: &Entry) -> Acl {
    Acl {
        resource_type: pattern.resource_type.code(),
        resource_name: Str::copy(&pattern.name),
        pattern_type: pattern.pattern_type.code(),
        principal: Str::copy(&entry.principal),
        host: Str::copy(&entry.host),
        operation: entry.operation.code(),
        permission_type: entry.permission.code(),
    }
}

/// `None` if the type is unknown here: a later Kafka may have added it.
fn pattern_of(acl: &Acl) -> Option<Pattern> {
    Some(Pattern {
        resource_type: ResourceType::from_code(acl.resource_type)?,
        name: acl.resource_name.to_string(),
        pattern_type: PatternType::from_code(acl.pattern_type)?,
    })
}

fn entry_of(acl: &Acl) -> Option<Entry> {
    Some(Entry {
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: AclOperation::from_code(acl.operation)?,
        permission: Permission::from_code(acl.permission_type)?,
    })
}
