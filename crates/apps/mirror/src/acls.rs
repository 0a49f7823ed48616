//! Copies the source's ACLs, so that applications keep their permissions when they move to the target.
//!
//! Each round compares both clusters, and creates the ACLs that the target lacks. The target can also have ACLs of its
//! own, and nothing distinguishes those from copied ones. So an ACL is deleted there only if this process has seen it
//! disappear from the source.

use std::collections::BTreeSet;

use milena_base::acl::{PatternType, ResourceType};
use milena_client::acls::{self, Acl};
use milena_client::{Client, Error as ClientError, Target};

use crate::Error;
use crate::catalog::{Action, Catalog};
use crate::shared::Shared;

const ACLS_PER_REQUEST: usize = 1_000;

#[derive(Debug, Default)]
pub(crate) struct AclCopier {
    /// The source's ACLs in the last round.
    known: BTreeSet<Acl>,
}

impl AclCopier {
    /// Returns the ACLs to create, those to delete, and all of the source's. An ACL that names a single topic or group
    /// is created or deleted only if that topic or group is selected.
    pub async fn plan(
        &self,
        shared: &Shared<'_>,
        catalog: &Catalog,
        (source, target): (&mut Client, &mut Client),
    ) -> Result<(Vec<Acl>, Vec<Acl>, BTreeSet<Acl>), Error> {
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

        let missing = in_source
            .difference(&in_target)
            .filter(is_selected)
            .cloned()
            .collect();
        let revoked = self
            .known
            .difference(&in_source)
            .filter(|acl| in_target.contains(acl));
        let revoked = revoked.filter(is_selected).cloned().collect();
        Ok((missing, revoked, in_source))
    }

    pub async fn copy(
        &mut self,
        shared: &Shared<'_>,
        catalog: &Catalog,
        (source, target): (&mut Client, &mut Client),
    ) -> Result<(), Error> {
        let (missing, revoked, in_source) = self.plan(shared, catalog, (source, target)).await?;
        for chunk in revoked.chunks(ACLS_PER_REQUEST) {
            let filters = chunk.iter().map(Acl::filter).collect();
            let deleted = acls::delete(target, Target::Any, filters).await;
            deleted.map_err(Error::in_target)?;
        }
        self.known = in_source;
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

async fn describe(client: &mut Client) -> Result<BTreeSet<Acl>, ClientError> {
    let all = acls::describe(client, acls::any()).await?;
    Ok(all.into_iter().collect())
}
