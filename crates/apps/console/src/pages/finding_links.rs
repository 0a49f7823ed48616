//! Links the topics, partitions and groups that a finding names, so that a check needs to supply only its text.
//!
//! A topic can be named like an ordinary word. A word is therefore linked only where a name is expected: after "topic" or
//! "group", a colon, an opening parenthesis or another name. A name with a digit or punctuation is linked anywhere.

use std::collections::BTreeSet;

use maud::{Html, html};
use milena_admin::Snapshot;
use milena_web::path;

pub struct Names<'a> {
    pub snapshot: Option<&'a Snapshot>,
    pub groups: BTreeSet<&'a str>,
}

impl Names<'_> {
    pub fn with_links(&self, message: &str) -> Html {
        let is_topic = |name: &str| self.snapshot.is_some_and(|it| it.topics.contains_key(name));
        with_links(message, is_topic, |name| self.groups.contains(name))
    }
}

fn with_links(
    message: &str,
    is_topic: impl Fn(&str) -> bool,
    is_group: impl Fn(&str) -> bool,
) -> Html {
    let mut pieces = Vec::new();
    let mut expects_name = false;
    let mut is_about_groups = false;
    for word in message.split_inclusive(' ') {
        let rest = word.trim_start_matches('(');
        let name = rest.trim_end_matches([' ', ',', '.', ':', ';', ')']);
        let before = &word[..word.len() - rest.len()];
        let after = &rest[name.len()..];
        let is_distinct =
            name.contains(char::is_alphabetic) && !name.chars().all(char::is_alphabetic);
        let partition = name
            .rsplit_once('-')
            .filter(|(_, index)| index.parse::<u32>().is_ok());
        let topic = [Some(name), partition.map(|(topic, _)| topic)]
            .into_iter()
            .flatten()
            .find(|it| is_topic(it));
        let target = match topic {
            _ if !(expects_name || is_distinct || !before.is_empty()) => None,
            _ if is_group(name) && (is_about_groups || topic.is_none()) => {
                Some(path(&["groups", name]))
            }
            topic => topic.map(|topic| path(&["topics", topic])),
        };

        let noun = name.to_lowercase();
        let is_noun = target.is_none() && matches!(noun.trim_end_matches('s'), "topic" | "group");
        if is_noun {
            is_about_groups = noun.starts_with("group");
        }
        expects_name =
            is_noun || after.starts_with(':') || target.is_some() && after.starts_with(',');
        pieces.push(html! { @if let Some(target) = target { (before) a href=(target) { (name) } (after) } @else { (word) } });
    }
    html! { @for piece in pieces { (piece) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_linked_and_ordinary_words_are_not() {
        let is_topic = |name: &str| ["orders", "leader", "billing"].contains(&name);
        let linked =
            |message| with_links(message, is_topic, |name| name == "billing").into_string();
        assert_eq!(
            linked("1 partition (orders-0) has no leader."),
            r#"1 partition (<a href="/topics/orders">orders-0</a>) has no leader."#
        );
        assert_eq!(
            linked("Group billing is late."),
            r#"Group <a href="/groups/billing">billing</a> is late."#
        );
        assert_eq!(
            linked("Topics billing, leader").matches("/topics/").count(),
            2
        );
    }
}
