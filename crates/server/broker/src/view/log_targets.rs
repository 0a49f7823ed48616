//! Keeps log filters working that name a module by a path from before 0.5.0. A log target is a module path, and users
//! have these paths in `MILENA_LOG`.
//!
//! The table is frozen, because log targets are not stable: a module that moves gets no new row. If an existing row
//! points to that module, update the row's current path.

/// The former and the current path of each module that has moved. A row also covers the submodules, so a submodule that
/// was renamed needs a row for each former path of its parent.
#[rustfmt::skip]
const MOVED_MODULES: &[(&str, &str)] = &[
    ("milena_auth::kerberos::kept", "milena_auth::kerberos::renewer"),
    ("milena_broker::api::kept_back", "milena_broker::api::disabled_protocols"),
    ("milena_broker::api::own_keys", "milena_broker::api::milena_keys"),
    ("milena_broker::cleaner", "milena_broker::maintenance::cleaner"),
    ("milena_broker::closing", "milena_broker::partitions::closing"),
    ("milena_broker::configs", "milena_broker::view::configs"),
    ("milena_broker::controller_registration", "milena_broker::metadata::controller_registration"),
    ("milena_broker::coordinator_log", "milena_broker::coordinators::coordinator_log"),
    ("milena_broker::dirs", "milena_broker::partitions::dirs"),
    ("milena_broker::dormant", "milena_broker::partitions::unopened"),
    ("milena_broker::followers", "milena_broker::replication::followers"),
    ("milena_broker::followers::answers", "milena_broker::replication::followers::responses"),
    ("milena_broker::housekeeping", "milena_broker::maintenance::housekeeping"),
    ("milena_broker::insync", "milena_broker::replication::insync"),
    ("milena_broker::lifecycle", "milena_broker::metadata::lifecycle"),
    ("milena_broker::loggers", "milena_broker::view::loggers"),
    ("milena_broker::markers", "milena_broker::coordinators::markers"),
    ("milena_broker::metadata::health::peer_wait", "milena_broker::peers::peer_wait"),
    ("milena_broker::metadata::log_ends", "milena_broker::quorum::log_ends"),
    ("milena_broker::metadata::probes", "milena_broker::quorum::probes"),
    ("milena_broker::metadata::publisher::ahead", "milena_broker::metadata::publisher::preload"),
    ("milena_broker::metadata::publisher::first", "milena_broker::metadata::publisher::initial"),
    ("milena_broker::metadata::quorum", "milena_broker::quorum"),
    ("milena_broker::metadata::quorum::telling", "milena_broker::quorum::change_log"),
    ("milena_broker::metadata::raft_calls", "milena_broker::quorum::raft_calls"),
    ("milena_broker::metadata::reachability", "milena_broker::peers::peer_wait"),
    ("milena_broker::metadata::zookeeper", "milena_zk_migration::membership"),
    ("milena_broker::metadata::zookeeper::old_home", "milena_zk_migration::membership::old_storage"),
    ("milena_broker::monitoring::counters", "milena_broker::counters"),
    ("milena_broker::monitoring::lag", "milena_broker::lag"),
    ("milena_broker::monitoring::lag_sampler", "milena_broker::lag_sampler"),
    ("milena_broker::moves", "milena_broker::maintenance::moves"),
    ("milena_broker::moves::found", "milena_broker::maintenance::moves::recovery"),
    ("milena_broker::partitions::dormant", "milena_broker::partitions::unopened"),
    ("milena_broker::partitions::io_health", "milena_broker::partitions::watchdog"),
    ("milena_broker::partitions::make_room", "milena_broker::partitions::reclaim"),
    ("milena_broker::partitions::pace", "milena_broker::partitions::watchdog"),
    ("milena_broker::publisher", "milena_broker::metadata::publisher"),
    ("milena_broker::publisher::ahead", "milena_broker::metadata::publisher::preload"),
    ("milena_broker::publisher::first", "milena_broker::metadata::publisher::initial"),
    ("milena_broker::quorum::telling", "milena_broker::quorum::change_log"),
    ("milena_broker::remote", "milena_broker::remote_reads"),
    ("milena_broker::replication::followers::answers", "milena_broker::replication::followers::responses"),
    ("milena_broker::shares::letters", "milena_broker::shares::dead_letters"),
    ("milena_broker::tiering", "milena_broker::remote_uploads"),
    ("milena_broker::to_controller", "milena_broker::metadata::to_controller"),
    ("milena_broker::transactions", "milena_broker::coordinators::transactions"),
    ("milena_broker::unopened", "milena_broker::partitions::unopened"),
    ("milena_broker::upkeep", "milena_broker::maintenance"),
    ("milena_broker::upkeep::moves::found", "milena_broker::maintenance::moves::recovery"),
    ("milena_broker::view::rights", "milena_broker::security::acls"),
    ("milena_group::consumer::migrate", "milena_group::shard::migrate"),
    ("milena_group::share::states", "milena_group::share::state_requests"),
    ("milena_node::admission", "milena_node::connections::admission"),
    ("milena_node::aside", "milena_node::context::offload"),
    ("milena_node::certificates", "milena_node::tls::certificates"),
    ("milena_node::clients::excess", "milena_node::clients::checks"),
    ("milena_node::clock", "milena_node::os::clock"),
    ("milena_node::connection", "milena_node::clients::connection"),
    ("milena_node::connection_rates", "milena_node::connections::connection_rates"),
    ("milena_node::edge", "milena_node::context"),
    ("milena_node::errands", "milena_node::server::auth_refresh"),
    ("milena_node::excess", "milena_node::clients::checks"),
    ("milena_node::handshake", "milena_node::tls::handshake"),
    ("milena_node::host", "milena_node::os::host"),
    ("milena_node::host_names", "milena_node::connections::host_names"),
    ("milena_node::last_minute", "milena_node::context::last_minute"),
    ("milena_node::limits", "milena_node::os::limits"),
    ("milena_node::link", "milena_node::peers::link"),
    ("milena_node::listener", "milena_node::clients::listener"),
    ("milena_node::local_broker", "milena_node::server::local_broker"),
    ("milena_node::mailbox_threads", "milena_node::threads::mailbox_threads"),
    ("milena_node::memory", "milena_node::connections::memory"),
    ("milena_node::metrics", "milena_node::observe::metrics"),
    ("milena_node::network_threads", "milena_node::threads::network_threads"),
    ("milena_node::otlp", "milena_node::observe::otlp"),
    ("milena_node::process", "milena_node::os::platform"),
    ("milena_node::request_times", "milena_node::clients::request_times"),
    ("milena_node::respawn", "milena_node::threads::network_threads"),
    ("milena_node::shared_mailbox", "milena_node::context::shared_mailbox"),
    ("milena_node::standby_threads", "milena_node::threads::network_threads"),
    ("milena_node::stopping", "milena_node::server::stopping"),
    ("milena_node::tls_settings", "milena_node::tls::tls_settings"),
    ("milena_node::transmit", "milena_node::clients::transmit"),
    ("milena_node::zookeeper::entrance", "milena_node::zookeeper::join"),
    ("milena_web::renewed", "milena_web::reload"),
    ("milena_zk_migration::membership::old_home", "milena_zk_migration::membership::old_storage"),
];

/// Translates the directives of `MILENA_LOG` to the current module paths. A directive for a former path applies to the
/// current one, and a directive for a crate or folder still covers the modules that have left it.
pub fn translate_targets(directives: &str) -> String {
    let directive_list: Vec<(&str, &str)> = directives.split(',').map(split_directive).collect();
    let renamed = directive_list
        .iter()
        .map(|(target, rest)| current_target(target) + rest);
    let inherited = MOVED_MODULES
        .iter()
        .filter_map(|(old, new)| inherited_directive(&directive_list, old, new));
    // Of two directives for one target the later one applies.
    inherited.chain(renamed).collect::<Vec<_>>().join(",")
}

/// The crate from which the code of `krate` was moved, if any.
pub(super) fn former_crate(krate: &str) -> Option<&'static str> {
    let crate_of = |path: &'static str| path.split("::").next();
    let (old, _) = MOVED_MODULES
        .iter()
        .find(|(_, new)| crate_of(new) == Some(krate))?;
    crate_of(old).filter(|old| *old != krate)
}

/// Splits a directive into its target and the rest, which has the span and the level.
fn split_directive(directive: &str) -> (&str, &str) {
    let directive = directive.trim();
    directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()))
}

/// The current path of a target. The longest former path that matches applies.
fn current_target(target: &str) -> String {
    let matching = MOVED_MODULES.iter().filter_map(|(old, new)| {
        let suffix = target.strip_prefix(old)?;
        (suffix.is_empty() || suffix.starts_with("::")).then_some((new, suffix))
    });
    let longest = matching.min_by_key(|(_, suffix)| suffix.len());
    longest.map_or_else(
        || target.to_owned(),
        |(new, suffix)| format!("{new}{suffix}"),
    )
}

/// A directive that gives `new` the level that `old` had, unless the given directives already decide its level. As in
/// `tracing`, a target matches every path that begins with it, and the longest match applies.
fn inherited_directive(directive_list: &[(&str, &str)], old: &str, new: &str) -> Option<String> {
    let spanless_directives = || {
        directive_list
            .iter()
            .filter(|(_, rest)| !rest.starts_with('['))
    };
    let matches_new_path = |target: &str| new.starts_with(&current_target(target));
    if spanless_directives().any(|(target, _)| matches_new_path(target) && !old.starts_with(target))
    {
        return None;
    }
    let matching = spanless_directives().filter(|(target, _)| old.starts_with(target));
    let (target, level) = matching.max_by_key(|(target, _)| target.len())?;
    (!matches_new_path(target)).then(|| format!("{new}{level}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The level that `tracing` chooses for a module.
    fn level(directives: &str, module: &str) -> Option<String> {
        let translated = translate_targets(directives);
        let all = translated.split(',').map(split_directive);
        let matching = all.filter(|(target, _)| module.starts_with(target));
        let (_, level) = matching.max_by_key(|(target, _)| target.len())?;
        level.strip_prefix('=').map(str::to_owned)
    }

    #[test]
    fn every_former_path_and_each_of_its_parents_covers_the_module() {
        for (old, new) in MOVED_MODULES {
            let parents = old.match_indices("::").map(|(end, _)| &old[..end]);
            for target in parents.chain([*old, *new]) {
                let found = level(&format!("milena=warn,{target}=debug"), new);
                assert_eq!(found.as_deref(), Some("debug"), "{target} for {new}");
            }
        }
    }

    #[test]
    fn every_current_path_exists() {
        let crates = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for (_, new) in MOVED_MODULES {
            let (krate, module) = new.split_once("::").unwrap();
            let krate = krate.trim_start_matches("milena_").replace('_', "-");
            let path = format!("{krate}/src/{}", module.replace("::", "/"));
            let groups = std::fs::read_dir(&crates).unwrap();
            let mut paths = groups.map(|group| group.unwrap().path().join(&path));
            let exists = paths.any(|path| path.is_dir() || path.with_extension("rs").is_file());
            assert!(exists, "{new}");
        }
    }

    #[test]
    fn submodules_spans_and_levels_are_kept() {
        let old = "info,milena_broker::publisher::logs=debug,milena_broker::moves,milena_node::link[a]=warn";
        let new = "info,milena_broker::metadata::publisher::logs=debug,milena_broker::maintenance::moves,\
                   milena_node::peers::link[a]=warn";
        assert_eq!(translate_targets(old), new);
        assert_eq!(translate_targets(new), new);
    }

    #[test]
    fn a_renamed_submodule_is_found_under_every_path_of_its_parent() {
        let module = "milena_broker::maintenance::moves::recovery";
        for parent in ["milena_broker::moves", "milena_broker::upkeep::moves"] {
            let directives = format!("{parent}::found=trace,{parent}=warn");
            assert_eq!(level(&directives, module).as_deref(), Some("trace"));
            let directives = format!("{parent}=warn,milena_broker::upkeep=debug");
            assert_eq!(level(&directives, module).as_deref(), Some("warn"));
        }
    }

    #[test]
    fn a_former_path_does_not_cover_a_new_module_that_begins_with_it() {
        let level = |module| level("milena_broker::remote=debug", module);
        assert!(level("milena_broker::remote_reads::reads").is_some());
        assert_eq!(level("milena_broker::remote_uploads::jobs"), None);
    }

    #[test]
    fn the_most_specific_directive_applies() {
        let module = "milena_zk_migration::membership::mirror";
        for (directives, expected) in [
            ("milena_broker::metadata=debug,milena_broker=warn", "debug"),
            ("milena_broker=debug,milena_broker=off", "off"),
            ("milena_zk_migration=warn,milena_broker=debug", "warn"),
            (
                "milena_broker::metadata::zookeeper::mirror=trace,milena_broker=warn",
                "trace",
            ),
        ] {
            assert_eq!(
                level(directives, module).as_deref(),
                Some(expected),
                "{directives}"
            );
        }
    }
}
