//! Finds the ACLs that the filters of a DeleteAcls request match, with bounded work.
//!
//! The controller handles one request at a time, so thousands of filters against thousands of ACLs would delay the
//! brokers' heartbeats. The filters are therefore indexed, and each ACL is visited once. A request is rejected as soon
//! as it exceeds a limit, and before the first ACL if its filters alone show that.

use std::collections::BTreeMap;

use milena_base::acl::PatternType;
use milena_base::{ApiError, ErrorCode, Uuid};
use milena_metadata::AclFilter;
use milena_protocol::AccessControlEntryRecord;

use crate::decision::RECORDS_PER_BATCH_MAX;

/// A request may always have this many filters, however many ACLs there are.
const UNLIMITED_FILTERS: usize = 16;
/// Limits the time for which filters that the index cannot narrow down keep the controller busy.
const COMPARISONS_MAX: usize = 4_000_000;
/// Limits the response, which lists an ACL once for each filter that matches it.
const MATCHES_MAX: usize = 10 * RECORDS_PER_BATCH_MAX;
/// The text of those matches.
const MATCHED_BYTES_MAX: usize = 16 << 20;

/// The resource name and the principal that a filter requires.
type Key<'a> = (Option<&'a str>, Option<&'a str>);

#[derive(Default)]
pub(crate) struct Found<'a> {
    pub by_filter: Vec<Vec<&'a AccessControlEntryRecord>>,
    /// The ACLs that any filter matches.
    pub ids: Vec<Uuid>,
    comparisons: usize,
    matches: usize,
    matched_bytes: usize,
}

pub(crate) fn find<'a>(
    acls: impl ExactSizeIterator<Item = &'a AccessControlEntryRecord>,
    filters: &[&AclFilter<'a>],
) -> Result<Found<'a>, ApiError> {
    let mut index: BTreeMap<Key<'a>, Vec<usize>> = BTreeMap::new();
    for (position, filter) in filters.iter().enumerate() {
        // MATCH also finds wildcards and prefixes, which have other names.
        let is_exact = filter.pattern_type != PatternType::Match;
        let name = filter.resource_name.filter(|_| is_exact);
        let key = (name, filter.principal);
        index.entry(key).or_default().push(position);
    }

    let broad = index.remove(&(None, None)).unwrap_or_default();
    let comparisons_max = COMPARISONS_MAX.max(UNLIMITED_FILTERS * acls.len());
    if broad.len() * acls.len() > comparisons_max {
        return Err(too_broad());
    }

    let mut found = Found {
        by_filter: vec![Vec::new(); filters.len()],
        ..Found::default()
    };
    for acl in acls {
        let name = Some(acl.resource_name.as_str());
        let principal = Some(acl.principal.as_str());
        let keys = [(name, principal), (name, None), (None, principal)];
        let lists = keys.iter().filter_map(|key| index.get(key));
        for positions in lists.chain([&broad]) {
            found.comparisons += positions.len();
            for &position in positions {
                if filters[position].matches(acl) {
                    found.add(position, acl)?;
                }
            }
        }
        if found.comparisons > comparisons_max {
            return Err(too_broad());
        }
    }
    Ok(found)
}

impl<'a> Found<'a> {
    fn add(&mut self, filter: usize, acl: &'a AccessControlEntryRecord) -> Result<(), ApiError> {
        self.by_filter[filter].push(acl);
        if self.ids.last() != Some(&acl.id) {
            self.ids.push(acl.id);
        }
        self.matches += 1;
        self.matched_bytes += acl.resource_name.len() + acl.principal.len() + acl.host.len();

        if self.ids.len() > RECORDS_PER_BATCH_MAX {
            let text = format!(
                "Cannot remove more than {RECORDS_PER_BATCH_MAX} acls in a single delete operation."
            );
            return Err(ApiError::new(ErrorCode::InvalidRequest, text));
        }
        if self.matches > MATCHES_MAX || self.matched_bytes > MATCHED_BYTES_MAX {
            return Err(too_broad());
        }
        Ok(())
    }
}

fn too_broad() -> ApiError {
    ApiError::new(
        ErrorCode::InvalidRequest,
        "The filters are too broad for a single delete operation. Send fewer filters per request.",
    )
}

#[cfg(test)]
mod tests {
    use milena_base::acl::{AclOperation, Permission, ResourceType};

    use super::*;

    fn acls(count: u32) -> Vec<AccessControlEntryRecord> {
        let acl = |number: u32| AccessControlEntryRecord {
            id: Uuid(u128::from(number).to_be_bytes()),
            resource_name: format!("t{}", number / 2).into(),
            pattern_type: PatternType::Prefixed.code(),
            principal: format!("User:{}", number % 7).into(),
            ..AccessControlEntryRecord::default()
        };
        (0..count).map(acl).collect()
    }

    fn filter<'a>(name: Option<&'a str>, principal: Option<&'a str>) -> AclFilter<'a> {
        AclFilter {
            resource_type: ResourceType::Any,
            resource_name: name,
            pattern_type: PatternType::Any,
            principal,
            host: None,
            operation: AclOperation::Any,
            permission: Permission::Any,
        }
    }

    /// Whether this many copies of a filter are accepted, and how many ACLs were visited.
    fn search(
        acls: &[AccessControlEntryRecord],
        filter: &AclFilter<'_>,
        copies: usize,
    ) -> (bool, usize) {
        let mut visited = 0;
        let acls = acls.iter().inspect(|_| visited += 1);
        let is_accepted = find(acls, &vec![filter; copies]).is_ok();
        (is_accepted, visited)
    }

    #[test]
    fn the_index_finds_the_same_acls_as_a_scan() {
        let acls = acls(100);
        let mut filters = Vec::new();
        for pattern_type in [PatternType::Any, PatternType::Match, PatternType::Prefixed] {
            for name in [None, Some("t1"), Some("t12"), Some("t123")] {
                for principal in [None, Some("User:3"), Some("User:9")] {
                    filters.push(AclFilter {
                        pattern_type,
                        ..filter(name, principal)
                    });
                }
            }
        }
        let found = find(acls.iter(), &Vec::from_iter(&filters)).ok().unwrap();
        for (filter, matches) in filters.iter().zip(found.by_filter) {
            let scanned = Vec::from_iter(acls.iter().filter(|acl| filter.matches(acl)));
            assert_eq!(matches, scanned);
        }
        assert_eq!(found.ids.len(), 100);
    }

    #[test]
    fn a_filter_for_each_resource_compares_each_acl_once() {
        let acls = acls(10_000);
        let names = acls.chunks(2).map(|pair| pair[0].resource_name.as_str());
        let filters = Vec::from_iter(names.map(|name| filter(Some(name), None)));
        let found = find(acls.iter(), &Vec::from_iter(&filters)).ok().unwrap();
        assert_eq!([found.comparisons, found.ids.len()], [10_000; 2]);
    }

    #[test]
    fn too_many_broad_filters_are_rejected_before_the_first_acl() {
        let no_match = AclFilter {
            resource_type: ResourceType::Group,
            ..filter(None, None)
        };
        for (count, filters_max) in [(10_000, 400), (COMPARISONS_MAX / 16 + 1, 16)] {
            let acls = acls(count as _);
            assert_eq!(search(&acls, &no_match, filters_max), (true, count));
            assert_eq!(search(&acls, &no_match, filters_max + 1), (false, 0));
        }
    }

    #[test]
    fn a_search_ends_at_the_first_limit() {
        let acls = acls(20_000);
        let all = filter(None, None);
        assert_eq!(search(&acls, &all, 1), (false, RECORDS_PER_BATCH_MAX + 1));
        assert_eq!(search(&acls, &all, 100), (false, MATCHES_MAX / 100 + 1));

        let no_match = AclFilter {
            resource_type: ResourceType::Group,
            ..filter(None, Some("User:3"))
        };
        let (is_accepted, visited) = search(&acls, &no_match, 10_000);
        assert!(!is_accepted && visited < acls.len());
    }

    #[test]
    fn repeated_matches_of_a_long_acl_are_rejected() {
        let acls = [AccessControlEntryRecord {
            resource_name: "x".repeat(16 << 10).into(),
            ..AccessControlEntryRecord::default()
        }];
        assert_eq!(search(&acls, &filter(None, None), 1024), (true, 1));
        assert_eq!(search(&acls, &filter(None, None), 1025), (false, 1));
    }
}
