//! Selects the topics that a command applies to.

use milena_cli::filter::{NameFilter, is_internal};
use milena_cli::options::Options;
use milena_cli::output;
use milena_client::{Client, Error};

pub struct Selection<'a> {
    /// The value of `--topic`, or empty.
    text: &'a str,
    filter: Option<NameFilter>,
    excludes_internal: bool,
    may_be_missing: bool,
}

impl<'a> Selection<'a> {
    pub fn parse(options: &'a Options) -> Result<Selection<'a>, String> {
        let text = options.value("topic")?;
        Ok(Selection {
            text: text.unwrap_or_default(),
            filter: text.map(NameFilter::new).transpose()?,
            excludes_internal: options.has("exclude-internal"),
            may_be_missing: options.has("if-exists"),
        })
    }

    /// The sorted names of the topics that `--topic` matches; all of them without it.
    pub async fn matching(&self, client: &mut Client) -> Result<Vec<String>, Error> {
        let metadata = client.metadata("listTopics", None).await?;
        let mut names: Vec<String> = Vec::new();
        for topic in &metadata.topics {
            let Some(name) = &topic.name else { continue };
            let is_excluded = self.excludes_internal && (topic.is_internal || is_internal(name));
            if !is_excluded
                && self
                    .filter
                    .as_ref()
                    .is_none_or(|filter| filter.matches(name))
            {
                names.push(name.to_string());
            }
        }
        names.sort();
        Ok(names)
    }

    /// The topics that a command changes. A text that could be a topic's name is not used as a pattern: `orders.eu` does
    /// not match `orders-eu`, even if there is no topic `orders.eu`.
    pub async fn targets(&self, client: &mut Client) -> Result<Vec<String>, Error> {
        let matches = self.matching(client).await?;
        let text = self.text;
        if !could_be_name(text) {
            return Ok(matches);
        }

        let (exact, others): (Vec<_>, Vec<_>) = matches.into_iter().partition(|name| name == text);
        if exact.is_empty() && !others.is_empty() {
            output::err(format_args!(
                "There is no topic {text}. As a regular expression it matches {}. To change these topics, give their \
                 names, or write '({text})'.\n",
                others.join(", ")
            ));
        }
        Ok(exact)
    }

    pub fn require_exists(&self, found: &[String]) -> Result<(), String> {
        if self.text.is_empty() || !found.is_empty() || self.may_be_missing {
            Ok(())
        } else {
            Err(format!("Topic '{}' does not exist as expected", self.text))
        }
    }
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
