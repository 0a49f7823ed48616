//! Recognizes the internal topics of a Kafka Streams application by their names.

/// Whether the name matches those of an application's internal topics.
pub fn is_internal(name: &str, application: &str) -> bool {
    let suffixes = [
        "-changelog",
        "-repartition",
        "-subscription-registration-topic",
        "-subscription-response-topic",
    ];
    let joins = [
        "-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-",
        "-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-",
    ];
    let numbered = |join: &str| {
        let number = name
            .rsplit_once(join)
            .and_then(|(_, rest)| rest.strip_suffix("-topic"));
        number.is_some_and(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()))
    };
    let has_prefix = name
        .strip_prefix(application)
        .is_some_and(|rest| rest.starts_with('-'));
    has_prefix
        && (suffixes.iter().any(|suffix| name.ends_with(suffix)) || joins.into_iter().any(numbered))
}
