//! The pages, each in a file of its own. Those with a name stand in the navigation, in this order.

mod cluster;
mod group;
mod group_offsets;
mod groups;
pub mod login;
mod new_topic;
mod problems;
mod queue;
mod queues;
mod quotas;
mod records;
mod rights;
mod schemas;
mod topic;
mod topic_configuration;
mod topic_deletion;
mod topics;
mod users;
mod work;

use crate::visit::Page;

/// A new page gets a line here. Groups and queues stand behind topics; users, rights and quotas behind those; long work comes last.
pub const PAGES: &[&Page] = &[
    &cluster::PAGE,
    &topics::PAGE,
    &new_topic::PAGE,
    &topic::PAGE,
    &records::PAGE,
    &records::file::PAGE,
    &records::produce::PAGE,
    &topic_configuration::PAGE,
    &topic_deletion::PAGE,
    &schemas::LIST,
    &schemas::SUBJECT,
    &groups::PAGE,
    &group::PAGE,
    &group_offsets::PAGE,
    &queues::PAGE,
    &queue::PAGE,
    &users::PAGE,
    &rights::PAGE,
    &quotas::PAGE,
    &work::PAGE,
];

/// The page at an address, and what stands for the braces in its path.
pub fn find(parts: &[String]) -> Option<(&'static Page, Vec<String>)> {
    PAGES
        .iter()
        .find_map(|page| Some((*page, names(page.path, parts)?)))
}

fn names(path: &str, parts: &[String]) -> Option<Vec<String>> {
    let wanted: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let fits = |(wanted, part): (&&str, &String)| *wanted == "{}" || *wanted == part;
    if wanted.len() != parts.len() || !wanted.iter().zip(parts).all(fits) {
        return None;
    }
    let named = wanted
        .iter()
        .zip(parts)
        .filter(|(wanted, _)| **wanted == "{}");
    Some(named.map(|(_, part)| part.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_gives_its_names() {
        let found = |path, asked: &str| {
            let parts: Vec<String> = asked.split(' ').map(str::to_owned).collect();
            names(path, &parts)
        };
        assert_eq!(
            found("/topics/{}/records", "topics a/b records"),
            Some(vec!["a/b".into()])
        );
        assert_eq!(found("/topics/{}", "topics a records"), None);
        assert_eq!(found("/topics", "groups"), None);
    }
}
