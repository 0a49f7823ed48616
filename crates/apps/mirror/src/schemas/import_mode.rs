//! Ends the mode `IMPORT`, in which a subject rejects the schemas of producers.
//!
//! A mirror that is killed during an import leaves the subject in that mode. The next mirror ends it when it copies
//! that subject. After a failover there is no next mirror, so the forced promotion looks for such subjects.

use std::collections::BTreeSet;

use milena_base::percent;
use milena_http_client::Method;
use milena_protocol::Str;

use super::Registry;
use crate::Error;

fn mode_path(subject: &str) -> String {
    format!("/mode/{}", percent::encode(subject))
}

impl Registry {
    /// Removes the subject's mode if that is `IMPORT`.
    pub(super) async fn end_import(&self, subject: &str) -> Result<(), Error> {
        let path = mode_path(subject);
        let mode = self.get(&path).await?.unwrap_or_default();
        if mode["mode"] == "IMPORT" {
            self.call(Method::DELETE, &path, None).await?;
        }
        Ok(())
    }

    /// Does that for the default subjects of `topics`, which are not listed before their first version, and with
    /// `includes_listed` for all others. Returns the subjects that it has changed.
    pub(crate) async fn end_imports(
        &self,
        topics: &[Str],
        includes_listed: bool,
    ) -> Result<Vec<String>, Error> {
        let default_subjects = |topic| [format!("{topic}-key"), format!("{topic}-value")];
        let mut subjects: BTreeSet<String> = topics.iter().flat_map(default_subjects).collect();
        if includes_listed {
            subjects.extend(self.subjects().await?);
        }

        let paths = subjects.iter().map(|subject| mode_path(subject));
        let modes = self.get_all(paths.collect(), |mode| mode).await?;
        let mut changed = Vec::new();
        for (subject, mode) in subjects.into_iter().zip(modes) {
            if mode.is_some_and(|mode| mode["mode"] == "IMPORT") {
                self.call(Method::DELETE, &mode_path(&subject), None)
                    .await?;
                changed.push(subject);
            }
        }
        Ok(changed)
    }
}
