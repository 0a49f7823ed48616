//! Copies the source's ACLs, so that applications keep their permissions when they move to the target.
//!
//! Each round compares both clusters, and creates the ACLs that the target lacks. The target can also have ACLs of its
//! own, and nothing distinguishes those from copied ones. So the mirror notes each ACL of the source in the target
//! (see `notes.rs`), and deletes only those that have a note and have disappeared from the source.

use std::collections::BTreeSet;

use milena_base::MirrorState;
use milena_base::acl::{PatternType, ResourceType};
use milena_client::acls::{self, Acl};
use milena_client::{Client, Error as ClientError, Target};

use crate::Error;
use crate::catalog::{Action, Catalog, Listed};
use crate::notes::{self, Subject};
use crate::shared::Shared;

const ACLS_PER_REQUEST: usize = 1_000;

#[derive(Debug, Default)]
pub(crate) struct AclCopier {
    /// The ACLs that have a note, once these are loaded.
    noted: Option<BTreeSet<Acl>>,
}

/// The differences among the selected ACLs.
pub(crate) struct AclChanges {
    pub missing: Vec<Acl>,
    pub revoked: Vec<Acl>,
    unnoted: Vec<Acl>,
    /// The notes of the revoked ACLs, also of those that the target no longer has.
    outdated_notes: Vec<Acl>,
}

impl AclCopier {
    /// An ACL that names a single topic or group is created or deleted only if that topic or group is selected.
    pub async fn plan(
        &mut self,
        shared: &Shared<'_>,
        catalog: &Catalog,
        (source, target): (&mut Client, &mut Client),
    ) -> Result<AclChanges, Error> {
        // The notes are read first. Otherwise, another mirror could note an ACL that is newer than the listing.
        let noted = match &mut self.noted {
            Some(noted) => noted,
            unknown => {
                let mut noted = load_noted(target, &catalog.source_cluster).await?;
                noted.extend(revoked_since_failover(shared, catalog, source).await?);
                unknown.insert(noted)
            }
        };
        let in_source = describe(source).await.map_err(Error::in_source)?;
        let in_target = describe(target).await.map_err(Error::in_target)?;

        let is_selected = |acl: &&Acl| {
            let name = &acl.resource_name;
            let selection = shared.selection();
            let action = catalog.topics.get(name).map(|(_, action)| action);
            match ResourceType::from_code(acl.resource_type) {
                _ if acl.pattern_type != PatternType::Literal.code() || *name == "*" => true,
                Some(ResourceType::Topic) => {
                    selection.has_topic(name)
                        && !matches!(
                            action,
                            Some(Action::Promoted | Action::Blocked(_) | Action::Ignore)
                        )
                }
                Some(ResourceType::Group) => selection.has_group(name),
                _ => true,
            }
        };

        let lacking = |all: &BTreeSet<Acl>, present| {
            Vec::from_iter(all.difference(present).filter(is_selected).cloned())
        };
        let outdated_notes = lacking(noted, &in_source);
        Ok(AclChanges {
            missing: lacking(&in_source, &in_target),
            revoked: outdated_notes
                .iter()
                .filter(|acl| in_target.contains(acl))
                .cloned()
                .collect(),
            unnoted: lacking(&in_source, noted),
            outdated_notes,
        })
    }

    pub async fn copy(
        &mut self,
        shared: &Shared<'_>,
        catalog: &Catalog,
        (source, target): (&mut Client, &mut Client),
    ) -> Result<(), Error> {
        let AclChanges {
            missing,
            revoked,
            unnoted,
            outdated_notes,
        } = self.plan(shared, catalog, (source, target)).await?;
        for chunk in revoked.chunks(ACLS_PER_REQUEST) {
            let filters = chunk.iter().map(Acl::filter).collect();
            let deleted = acls::delete(target, Target::Any, filters).await;
            deleted.map_err(Error::in_target)?;
        }

        // A note outlives its ACL at both ends, so that a crash leaves no copy without one.
        let subject = |acl: &Acl| Subject::Acl(catalog.source_cluster.clone(), acl.clone());
        let added = unnoted.iter().map(|acl| (subject(acl), Some(0)));
        let removed = outdated_notes.iter().map(|acl| (subject(acl), None));
        notes::store(shared.config, added.chain(removed).collect()).await?;
        let noted = self.noted.get_or_insert_default();
        noted.extend(unnoted);
        for acl in &outdated_notes {
            noted.remove(acl);
        }

        for chunk in missing.chunks(ACLS_PER_REQUEST) {
            let created = acls::create(target, Target::Any, chunk).await;
            created.map_err(Error::in_target)?;
        }
        if missing.len() + revoked.len() > 0 {
            shared.info(format!(
                "Created {} ACLs and deleted {}",
                missing.len(),
                revoked.len()
            ));
        }
        Ok(())
    }
}

/// In a failback, the source has notes of the ACLs that it once received from the target. Those that it no longer has
/// were revoked. Most sources have no notes, and reading them is optional.
async fn revoked_since_failover(
    shared: &Shared<'_>,
    catalog: &Catalog,
    source: &mut Client,
) -> Result<BTreeSet<Acl>, Error> {
    let is_failback = catalog.topics.values().any(|(topic, _)| {
        let mark = topic.source.as_ref().map(Listed::mark);
        mark.is_some_and(|mark| {
            mark.state == MirrorState::Promoted
                && mark
                    .source
                    .is_some_and(|it| it.cluster_id == catalog.target_cluster)
        })
    });
    if !is_failback {
        return Ok(BTreeSet::new());
    }

    let Ok(received) = load_noted(source, &catalog.target_cluster).await else {
        shared.warn(format!(
            "cannot read the topic {} in the source, so the ACLs that were revoked there stay in the target",
            notes::TOPIC
        ));
        return Ok(BTreeSet::new());
    };
    Ok(&received - &describe(source).await.map_err(Error::in_source)?)
}

async fn load_noted(target: &mut Client, source_cluster: &str) -> Result<BTreeSet<Acl>, Error> {
    let subjects = notes::load(target).await?.into_keys();
    let acls = subjects.filter_map(|subject| match subject {
        Subject::Acl(cluster, acl) if cluster == source_cluster => Some(acl),
        _ => None,
    });
    Ok(acls.collect())
}

async fn describe(client: &mut Client) -> Result<BTreeSet<Acl>, ClientError> {
    let all = acls::describe(client, acls::any()).await?;
    Ok(all.into_iter().collect())
}
