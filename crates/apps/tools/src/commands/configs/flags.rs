//! The flags of `kafka-configs`: which of them can be combined, and which entities they name.

use std::net::IpAddr;

use milena_cli::options::{COMMAND_CONFIG, HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop};

/// The entity types, in Kafka's order.
pub const TYPES: [&str; 8] = [
    "broker-loggers",
    "topics",
    "clients",
    "users",
    "brokers",
    "ips",
    "client-metrics",
    "groups",
];

/// Flags for an entity of one type, in Kafka's order.
const ENTITY_FLAGS: [(&str, &str); 8] = [
    ("topic", "topics"),
    ("client", "clients"),
    ("user", "users"),
    ("broker", "brokers"),
    ("broker-logger", "broker-loggers"),
    ("ip", "ips"),
    ("client-metrics", "client-metrics"),
    ("group", "groups"),
];

const DEFAULT_FLAGS: [(&str, &str); 4] = [
    ("client-defaults", "clients"),
    ("user-defaults", "users"),
    ("broker-defaults", "brokers"),
    ("ip-defaults", "ips"),
];

pub const SPEC: Spec = Spec {
    about: "Shows and changes the configs of topics, brokers, loggers, groups, client metrics, and the quotas and credentials of users, clients and addresses.",
    flags: &[
        HELP,
        VERSION,
        value(
            "bootstrap-server",
            "server to connect to",
            "Connect to these brokers, host:port[,host:port…].",
        ),
        value(
            "bootstrap-controller",
            "controller to connect to",
            "Connect to these controllers instead of brokers, host:port[,host:port…].",
        ),
        COMMAND_CONFIG,
        switch("alter", "Change configs."),
        switch("describe", "Show the configs that were set dynamically."),
        switch(
            "all",
            "With --describe, show all configs, including defaults and those from properties files.",
        ),
        value(
            "entity-type",
            "String",
            "Apply to entities of this type: topics, clients, users, brokers, broker-loggers, ips, client-metrics or groups. Give users and clients together for a client of one user.",
        ),
        value(
            "entity-name",
            "String",
            "Apply to the entity with this name: a topic, client, user, broker, address, client metrics resource or group.",
        ),
        switch(
            "entity-default",
            "Apply to the defaults of clients, users, brokers or ips.",
        ),
        value(
            "add-config",
            "String",
            "Set these configs, k1=v1,k2=[v1,v2],k3=v3. Brackets enclose a value that has commas.",
        ),
        value(
            "add-config-file",
            "String",
            "Set the configs in this properties file.",
        ),
        value(
            "delete-config",
            "String",
            "Remove the configs with these keys, k1,k2; may be repeated.",
        ),
        value("topic", "String", "Apply to this topic."),
        value("client", "String", "Apply to this client id."),
        switch("client-defaults", "Apply to the default quotas of clients."),
        value(
            "user",
            "String",
            "Apply to the user with this principal name.",
        ),
        switch("user-defaults", "Apply to the default quotas of users."),
        value("broker", "String", "Apply to the broker with this id."),
        switch(
            "broker-defaults",
            "Apply to the default configs of brokers.",
        ),
        value(
            "broker-logger",
            "String",
            "Apply to the loggers of the broker with this id.",
        ),
        switch("ip-defaults", "Apply to the default quotas of addresses."),
        value("ip", "String", "Apply to this address."),
        value("group", "String", "Apply to this group."),
        value(
            "client-metrics",
            "String",
            "Apply to this client metrics resource.",
        ),
    ],
};

/// The entity types and names in the flags. An empty name is the default of its type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entities {
    pub types: Vec<String>,
    pub names: Vec<String>,
}

impl Entities {
    pub fn from_options(options: &Options) -> Result<Entities, String> {
        let owned = |texts: Vec<&str>| texts.into_iter().map(str::to_owned).collect::<Vec<_>>();
        let mut types = owned(options.values("entity-type"));
        let present = ENTITY_FLAGS
            .iter()
            .chain(&DEFAULT_FLAGS)
            .filter(|(flag, _)| options.has(flag));
        types.extend(present.map(|(_, kind)| kind.to_string()));
        let mut by_name = options.values("entity-name").into_iter();
        let mut names = Vec::new();
        for flag in options.order() {
            match *flag {
                "entity-name" => names.push(by_name.next().unwrap_or_default().to_owned()),
                "entity-default" => names.push(String::new()),
                _ => {}
            }
        }
        for (flag, _) in ENTITY_FLAGS.iter().filter(|(flag, _)| options.has(flag)) {
            names.push(options.value(flag)?.unwrap_or_default().to_owned());
        }
        let defaults = DEFAULT_FLAGS.iter().filter(|(flag, _)| options.has(flag));
        names.extend(defaults.map(|_| String::new()));
        Ok(Entities { types, names })
    }

    fn has(&self, kinds: &[&str]) -> bool {
        self.types.iter().any(|kind| kinds.contains(&kind.as_str()))
    }

    fn type_list(&self) -> String {
        self.types.join(",")
    }
}

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    if options.is_empty() {
        return Err(Stop::Usage(SPEC.about.to_string()));
    }
    output::help_or_version(options)?;
    if options.count_of(&["alter", "describe"]) != 1 {
        let text = "Command must include exactly one action: --describe, --alter";
        return Err(Stop::Usage(text.into()));
    }
    options
        .exclude("describe", &["add-config", "delete-config"])
        .map_err(Stop::Usage)?;
    let entities = Entities::from_options(options)?;
    check_types(options, &entities)?;
    check_names(options, &entities)?;
    if options.has("describe") {
        check_describe(options, &entities)?;
    }
    if options.has("alter") {
        check_alter(options, &entities)?;
    }
    Ok(())
}

fn check_types(options: &Options, entities: &Entities) -> Result<(), String> {
    let types = &entities.types;
    let duplicates = types
        .iter()
        .enumerate()
        .filter(|(at, kind)| types[..*at].contains(kind));
    let duplicates: Vec<&str> = duplicates.map(|(_, kind)| kind.as_str()).collect();
    if !duplicates.is_empty() {
        return Err(format!(
            "Duplicate entity type(s) specified: {}",
            duplicates.join(",")
        ));
    }
    if options.count_of(&["bootstrap-server", "bootstrap-controller"]) == 0 {
        let text = "Either --bootstrap-server or --bootstrap-controller must be specified.";
        return Err(text.into());
    }
    if let Some(unknown) = types.iter().find(|kind| !TYPES.contains(&kind.as_str())) {
        return Err(format!(
            "Invalid entity type {unknown}, the entity type must be one of {} with a --bootstrap-server or --bootstrap-controller argument",
            TYPES.join(", ")
        ));
    }
    if types.is_empty() {
        return Err("At least one entity type must be specified".into());
    }
    let pair = types.len() == 2 && entities.has(&["users"]) && entities.has(&["clients"]);
    if types.len() > 1 && !pair {
        let text = "Only 'users' and 'clients' entity types may be specified together";
        return Err(text.into());
    }
    Ok(())
}

fn check_names(options: &Options, entities: &Entities) -> Result<(), String> {
    let general = options.count_of(&["entity-name", "entity-type", "entity-default"]) > 0;
    let special = ENTITY_FLAGS
        .iter()
        .chain(&DEFAULT_FLAGS)
        .any(|(flag, _)| options.has(flag));
    if general && special {
        let text = "--entity-{type,name,default} should not be used in conjunction with specific entity flags";
        return Err(text.into());
    }
    if options.count_of(&["bootstrap-server", "bootstrap-controller"]) == 2 {
        let text = "Only one of --bootstrap-server or --bootstrap-controller can be specified";
        return Err(text.into());
    }
    let types = entities.type_list();
    for name in entities.names.iter().filter(|name| !name.is_empty()) {
        if entities.has(&["brokers", "broker-loggers"]) && name.parse::<i32>().is_err() {
            return Err(format!(
                "The entity name for {types} must be a valid integer broker id, but it is: {name}"
            ));
        }
        // Connections are counted by IP address, so a host name would have to be resolved repeatedly. A quota that was
        // stored for a host name can still be described and deleted.
        let adds_configs = options.count_of(&["add-config", "add-config-file"]) > 0;
        if entities.has(&["ips"]) && adds_configs && name.parse::<IpAddr>().is_err() {
            return Err(format!(
                "The entity name for {types} must be a valid IP address, but it is: {name}"
            ));
        }
    }
    Ok(())
}

fn check_describe(options: &Options, entities: &Entities) -> Result<(), String> {
    let types = entities.type_list();
    let with_defaults = entities.has(&["users", "clients", "brokers", "ips"]);
    if !with_defaults && options.has("entity-default") {
        return Err(format!(
            "--entity-default must not be specified with --describe of {types}"
        ));
    }
    let has_name = entities.names.iter().any(|name| !name.is_empty());
    if entities.has(&["broker-loggers"]) && !has_name {
        return Err(format!(
            "An entity name must be specified with --describe of {types}"
        ));
    }
    Ok(())
}

fn check_alter(options: &Options, entities: &Entities) -> Result<(), String> {
    let has_name = entities.names.iter().any(|name| !name.is_empty());
    if entities.has(&["users", "clients", "brokers", "ips"]) {
        if entities.names.is_empty() {
            let text = "An entity-name or default entity must be specified with --alter of users, clients, brokers or ips";
            return Err(text.into());
        }
    } else if !has_name {
        let types = entities.type_list();
        return Err(format!(
            "An entity name must be specified with --alter of {types}"
        ));
    }
    if options.count_of(&["add-config", "add-config-file"]) == 2 {
        return Err("Only one of --add-config or --add-config-file must be specified".into());
    }
    if options.count_of(&["add-config", "add-config-file", "delete-config"]) == 0 {
        let text = "At least one of --add-config, --add-config-file, or --delete-config must be specified with --alter";
        return Err(text.into());
    }
    Ok(())
}
