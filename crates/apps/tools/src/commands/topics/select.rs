//! Selects the topics that a command applies to.

use milena_cli::filter::{NameFilter, is_internal};
use milena_cli::options::Options;
use milena_cli::output;
use milena_client::{Client, Error};

/// The sorted names of existing topics. `--exclude-internal` omits internal topics.
async fn existing(client: &mut Client, options: &Options) -> Result<Vec<String>, Error> {
    let exclude_internal = options.has("exclude-internal");
    let metadata = client.metadata("listTopics", None).await?;
    let mut names: Vec<String> = Vec::new();
    for topic in &metadata.topics {
        let Some(name) = &topic.name else { continue };
        let internal = topic.is_internal || is_internal(name);
        if !(exclude_internal && internal) {
            names.push(name.to_string());
        }
    }
    names.sort();
    Ok(names)
}

/// The topics that `--topic` matches; all of them without it.
pub async fn matching(
    client: &mut Client,
    options: &Options,
) -> Result<Vec<String>, super::Failure> {
    let filter = options.value("topic")?.map(NameFilter::new).transpose()?;
    let mut names = existing(client, options).await?;
    names.retain(|name| filter.as_ref().is_none_or(|filter| filter.matches(name)));
    Ok(names)
}

/// The topics that a command changes. A text that could be a topic's name is not used as a pattern: `orders.eu` does not match
/// `orders-eu`, even if there is no topic `orders.eu`.
pub async fn targets(
    client: &mut Client,
    options: &Options,
) -> Result<Vec<String>, super::Failure> {
    let matches = matching(client, options).await?;
    let text = options.value("topic")?.unwrap_or_default();
    if !could_be_name(text) {
        return Ok(matches);
    }
    let (exact, others): (Vec<_>, Vec<_>) = matches.into_iter().partition(|name| name == text);
    if exact.is_empty() && !others.is_empty() {
        output::err(format_args!(
            "There is no topic {text}. As a regular expression it matches {}. To change these topics, give their names, or write '({text})'.\n",
            others.join(", ")
        ));
    }
    Ok(exact)
}

/// Whether a text has only characters that are allowed in topic names.
fn could_be_name(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    !text.is_empty() && text.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_contains_a_character_that_is_invalid_in_names() {
        assert!(could_be_name("orders.eu") && could_be_name("__a-B_9"));
        for pattern in ["orders.*", "(orders.eu)", "a|b", "a,b", "'a'", ""] {
            assert!(!could_be_name(pattern), "{pattern}");
        }
    }
}
