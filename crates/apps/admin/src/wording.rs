//! Counts and lists of names in messages.

/// `1 broker`, `2 brokers`.
pub fn pluralize(count: usize, singular: &str, plural: &str) -> String {
    format!("{count} {}", if count == 1 { singular } else { plural })
}

/// Whether a topic or partition is named like those of the brokers and the schema registry.
pub(crate) fn has_internal_name(name: &str) -> bool {
    name.starts_with('_')
}

/// The first few names, and the number of the others. Internal topics and partitions come last, because there are many
/// of them, and they would hide the users' own.
pub fn abbreviated<T: ToString>(names: impl IntoIterator<Item = T>) -> String {
    const SHOWN: usize = 3;
    let mut names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    names.sort_by_key(|name| has_internal_name(name));
    if names.len() > SHOWN + 1 {
        format!(
            "{} and {} more",
            names[..SHOWN].join(", "),
            names.len() - SHOWN
        )
    } else {
        names.join(", ")
    }
}
