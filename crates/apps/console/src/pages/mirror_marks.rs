//! Marks the topics that `milena mirror` writes.

use std::collections::BTreeMap;

use maud::{Html, html};
use milena_base::ErrorCode;
use milena_client::configs::{self, Detail};
use milena_client::{Client, Error};
use milena_config::{MIRROR_PROMOTED, MIRROR_SOURCE, MIRROR_STARTED, MirrorMark, MirrorSource};
use milena_protocol::Str;
use milena_protocol::describe_configs_response::DescribeConfigsResult;

use crate::page_error::explain;

/// What is known about the marks of some topics.
#[derive(Default)]
pub struct Mirrors {
    /// The mirrors that are not promoted. The source is `None` if the mark has an unknown format.
    sources: BTreeMap<Str, Option<MirrorSource>>,
    /// Why the configs of a topic could not be read.
    failure: Option<Error>,
}

impl Mirrors {
    /// Sends one request for all topics, and none if there are no topics.
    pub async fn fetch(client: &mut Client, names: Vec<Str>) -> Mirrors {
        if names.is_empty() {
            return Mirrors::default();
        }
        let keys = [MIRROR_SOURCE, MIRROR_STARTED, MIRROR_PROMOTED];
        let results = configs::describe_topics(client, &names, Some(&keys), Detail::Value).await;
        Mirrors::from_results(results)
    }

    fn from_results(results: Result<Vec<DescribeConfigsResult>, Error>) -> Mirrors {
        let sources = results.iter().flatten().filter_map(read_only_mirror);
        let sources = sources.collect();
        let checked = results.and_then(|results| {
            let mut codes = results.iter().map(|result| result.error_code);
            codes.try_for_each(|code| Error::check(code, None))
        });
        Mirrors {
            sources,
            failure: checked.err(),
        }
    }

    pub fn contains(&self, topic: &str) -> bool {
        self.sources.contains_key(topic)
    }

    /// Follows a topic's name in a list.
    pub fn badge(&self, topic: &str) -> Html {
        html! { @if self.contains(topic) { " " span.badge { "mirror" } } }
    }

    /// Explains why a topic rejects producers, if it is a mirror.
    pub fn notice(&self, topic: &str) -> Html {
        html! {
            @if let Some(source) = self.sources.get(topic) {
                p {
                    span.badge { "mirror" }
                    @if let Some(source) = source { " This topic is a copy of " (source.topic) " in cluster " (source.cluster_id) "." }
                    " It is read-only until " code { "milena mirror --promote" } " has run."
                }
            }
        }
    }

    /// Says that a topic without a badge may still be a mirror.
    pub fn failure_notice(&self) -> Html {
        html! {
            @match &self.failure {
                None => {},
                Some(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => p.soft { "A topic's retention, and whether it is a mirror, need DESCRIBE_CONFIGS on it." },
                Some(error) => p.soft { "A topic is not marked as a mirror if its configs cannot be read. " (explain(error)) },
            }
        }
    }
}

fn read_only_mirror(result: &DescribeConfigsResult) -> Option<(Str, Option<MirrorSource>)> {
    let mark = MirrorMark::read(|key| {
        let config = result.configs.iter().find(|it| it.name.as_str() == key);
        config?.value.as_deref()
    });
    let is_read_only = mark.state.is_read_only();
    is_read_only.then(|| (result.resource_name.clone(), mark.source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_to_read_the_marks_is_shown() {
        let notice = |results| {
            Mirrors::from_results(results)
                .failure_notice()
                .into_string()
        };
        let result = |code: ErrorCode| DescribeConfigsResult {
            error_code: code.code(),
            ..DescribeConfigsResult::default()
        };
        assert_eq!(notice(Ok(vec![result(ErrorCode::None)])), "");
        let denied = vec![
            result(ErrorCode::None),
            result(ErrorCode::TopicAuthorizationFailed),
        ];
        assert!(notice(Ok(denied)).contains("need DESCRIBE_CONFIGS"));
        assert!(notice(Err(Error::NotKnown("no broker".into()))).contains("no broker"));
    }
}
