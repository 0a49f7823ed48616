//! Checks of the command line. The messages are Kafka's, and list flags in the order in which the caller passes them.

use milena_cli::options::Options;
use milena_cli::output::Stop;

/// `action` needs at least one of these flags.
pub fn require_any(options: &Options, action: &str, flags: &[&str]) -> Result<(), String> {
    if options.count_of(flags) > 0 {
        return Ok(());
    }
    let flags = flags.join("], [");
    Err(format!(
        "Option [{action}] takes one of these options: [{flags}]"
    ))
}

/// `--describe` needs one of the flags in `groups`, and accepts at most one of those in `views`.
pub fn check_describe(options: &Options, groups: &[&str], views: &[&str]) -> Result<(), String> {
    require_any(options, "describe", groups)?;
    if options.count_of(views) <= 1 {
        return Ok(());
    }
    let views = views.join("], [");
    Err(format!(
        "Option [describe] takes at most one of these options: [{views}]"
    ))
}

/// With `--describe`, `--state` selects a view and has no value.
pub fn reject_state_value(state: Option<&str>) -> Result<(), String> {
    match state {
        Some(_) => Err("Option [describe] does not take a value for [state]".into()),
        None => Ok(()),
    }
}

pub fn require_execute_or_dry_run(options: &Options) -> Result<(), String> {
    match options.count_of(&["dry-run", "execute"]) {
        0 => Err("Option [reset-offsets] takes the option: [execute] or [dry-run]".into()),
        1 => Ok(()),
        _ => Err("Option [reset-offsets] only accepts one of [execute] and [dry-run]".into()),
    }
}

/// Converts the value of `--state` or `--type` to Kafka's names.
pub fn parse_names(options: &Options, flag: &str, known: &[&str]) -> Result<Vec<String>, Stop> {
    let Some(text) = options.value(flag)?.filter(|text| !text.is_empty()) else {
        return Ok(Vec::new());
    };
    let name = |part: &str| {
        let found = known
            .iter()
            .find(|name| name.eq_ignore_ascii_case(part.trim()));
        found.map(|name| name.to_string())
    };
    let found: Option<Vec<String>> = text.split(',').map(name).collect();
    found.ok_or_else(|| {
        let list = if flag == "type" { "types" } else { flag };
        let known = known.join(", ");
        Stop::Usage(format!(
            "Invalid {list} list '{text}'. Valid {flag}s are: {known}"
        ))
    })
}
