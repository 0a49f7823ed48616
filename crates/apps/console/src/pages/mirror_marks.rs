//! Marks the topics that `milena mirror` writes.

use std::collections::BTreeMap;

use maud::{Markup, html};
use milena_client::{Client, Target};
use milena_config::{MIRROR_PROMOTED, MIRROR_SOURCE, MIRROR_STARTED, MirrorMark, MirrorSource};
use milena_protocol::describe_configs_request::DescribeConfigsResource;
use milena_protocol::describe_configs_response::DescribeConfigsResult;
use milena_protocol::{DescribeConfigsRequest, Str};

const TOPIC: i8 = 2;

/// The sources of the topics that are mirrors and not promoted.
pub type Mirrors = BTreeMap<Str, MirrorSource>;

/// A topic is omitted if the user may not describe its configs.
pub async fn fetch(client: &mut Client, names: Vec<Str>) -> Mirrors {
    let keys = [MIRROR_SOURCE, MIRROR_STARTED, MIRROR_PROMOTED];
    let resource = |resource_name| DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name,
        configuration_keys: Some(keys.map(Str::from).to_vec()),
    };
    let request = DescribeConfigsRequest {
        resources: names.into_iter().map(resource).collect(),
        ..DescribeConfigsRequest::default()
    };
    let response = client.call("describeConfigs", Target::Any, &request).await;
    let results = response.unwrap_or_default().results;
    results.iter().filter_map(read_only_mirror).collect()
}

fn read_only_mirror(result: &DescribeConfigsResult) -> Option<(Str, MirrorSource)> {
    let mark = MirrorMark::read(|key| {
        let config = result.configs.iter().find(|it| it.name.as_str() == key);
        config?.value.as_deref()
    });
    let source = mark.source.filter(|_| mark.state.is_read_only())?;
    Some((result.resource_name.clone(), source))
}

/// Follows a topic's name in a list.
pub fn badge(mirrors: &Mirrors, topic: &Str) -> Markup {
    html! { @if mirrors.contains_key(topic) { " " span.badge { "mirror" } } }
}

/// Explains why a topic rejects producers, if it is a mirror.
pub async fn notice(client: &mut Client, topic: &str) -> Markup {
    let mirrors = fetch(client, vec![Str::copy(topic)]).await;
    html! {
        @for source in mirrors.values() {
            p {
                span.badge { "mirror" }
                " This topic is a copy of " (source.topic) " in cluster " (source.cluster_id) ". It is read-only until "
                code { "milena mirror --promote" } " has run."
            }
        }
    }
}
