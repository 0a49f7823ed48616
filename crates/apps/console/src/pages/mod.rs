//! The pages, one per file.

mod access_check;
mod acl_removal;
mod acls;
mod balance;
mod broker;
mod broker_damage;
mod brokers;
mod clients;
mod dashboard;
mod finding_links;
mod group;
mod group_deletion;
mod group_next_record;
mod group_offsets;
mod groups;
pub mod login;
mod mirror_marks;
mod names;
mod new_topic;
mod queue;
mod queues;
mod quotas;
mod reassignment_cancel;
mod reassignments;
mod rebalances;
mod records;
mod schemas;
mod topic;
mod topic_configuration;
mod topic_deletion;
mod topic_emptying;
mod topic_groups;
mod topic_partitions;
mod topic_policy;
mod topic_retention;
mod topics;
mod user;
mod user_deletion;
mod users;

use crate::page::Page;

/// All pages. Those with a name appear in the navigation bar, in this order.
pub const PAGES: &[&Page] = &[
    &dashboard::PAGE,
    &brokers::PAGE,
    &broker::PAGE,
    &topics::PAGE,
    &new_topic::PAGE,
    &topic::PAGE,
    &records::PAGE,
    &records::single::PAGE,
    &records::file::PAGE,
    &records::produce::PAGE,
    &topic_configuration::PAGE,
    &topic_partitions::PAGE,
    &topic_emptying::PAGE,
    &topic_deletion::PAGE,
    &schemas::LIST_PAGE,
    &schemas::SUBJECT_PAGE,
    &schemas::register::NEW_SUBJECT_PAGE,
    &schemas::register::NEW_VERSION_PAGE,
    &schemas::deletion::PAGE,
    &groups::PAGE,
    &group::PAGE,
    &group_next_record::PAGE,
    &group_offsets::PAGE,
    &group_deletion::PAGE,
    &queues::PAGE,
    &queue::PAGE,
    &clients::PAGE,
    &users::PAGE,
    &user::PAGE,
    &user_deletion::PAGE,
    &acls::PAGE,
    &acl_removal::PAGE,
    &quotas::PAGE,
    &balance::PAGE,
    &reassignments::PAGE,
    &reassignment_cancel::PAGE,
    &names::PAGE,
];

/// The page at a path, and the segments that match its braces.
pub fn find(parts: &[String]) -> Option<(&'static Page, Vec<String>)> {
    PAGES
        .iter()
        .find_map(|page| Some((*page, match_path(page.path, parts)?)))
}

fn match_path(path: &str, parts: &[String]) -> Option<Vec<String>> {
    let pattern: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let matches = |(pattern, part): (&&str, &String)| *pattern == "{}" || *pattern == part;
    if pattern.len() != parts.len() || !pattern.iter().zip(parts).all(matches) {
        return None;
    }
    let params = pattern
        .iter()
        .zip(parts)
        .filter(|(pattern, _)| **pattern == "{}");
    Some(params.map(|(_, part)| part.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn braces_match_one_segment() {
        let found = |path, requested: &str| {
            let parts: Vec<String> = requested.split(' ').map(str::to_owned).collect();
            match_path(path, &parts)
        };
        assert_eq!(
            found("/topics/{}/records", "topics a/b records"),
            Some(vec!["a/b".into()])
        );
        assert_eq!(found("/topics/{}", "topics a records"), None);
        assert_eq!(found("/topics", "groups"), None);
    }
}
