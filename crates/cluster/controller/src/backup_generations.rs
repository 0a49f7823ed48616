//! Lets only the first of several brokers begin the next generation of backups.
//!
//! A *generation* identifies one history of a cluster, and has its own backups in the object store. A restore, for
//! example, begins a new one, which names the previous one as its *parent*. Brokers store it in a cluster-wide config.
//!
//! If the controller is slow, several brokers may each request a new generation. If the last request won, the backups
//! of the replaced generation would look like those of another cluster. So a change is accepted only if its parent is
//! the current generation.

use milena_base::{ApiError, ErrorCode};
use milena_config::alter::{ConfigChanges, ConfigValues};
use milena_metadata::{GENERATION, Generation, Origin};

/// Refuses a generation that does not continue the current one. Its broker finds the current one in the metadata.
pub(crate) fn check(current: &ConfigValues, changes: &ConfigChanges) -> Result<(), ApiError> {
    let change = changes.iter().find(|(key, _)| key == GENERATION);
    let new = change.and_then(|(_, value)| Generation::fields(value.as_ref()?));
    let current = current
        .get(GENERATION)
        .and_then(|value| Generation::fields(value));
    let Some(([id, origin, parent, _], [current_id, ..])) = new.zip(current) else {
        return Ok(());
    };

    // A second writer is another cluster that uses the same store. The request of a broker that has found one also
    // disables deletions, so it must not fail.
    if id == current_id || parent == current_id || origin == Origin::SecondWriter.name() {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::InvalidConfig,
        format!("Generation {id} does not continue the current generation {current_id}."),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_successor_replaces_a_generation() {
        const FIRST: &str = "000000000000000a.founded.none.1";
        const RIVAL: &str = "000000000000000b.founded.none.2";
        const CHILD: &str = "000000000000000c.truncated.000000000000000a.3";
        const SIBLING: &str = "000000000000000d.truncated.000000000000000a.4";
        const SPLIT: &str = "000000000000000e.second-writer.000000000000000a.5";
        for (current, new, is_accepted) in [
            (None, Some(FIRST), true),
            (Some("invalid"), Some(FIRST), true),
            (Some(FIRST), Some(FIRST), true),
            (Some(FIRST), None, true),
            (Some(FIRST), Some(RIVAL), false),
            (Some(FIRST), Some(CHILD), true),
            (Some(CHILD), Some(SIBLING), false),
            (Some(CHILD), Some(FIRST), false),
            (Some(CHILD), Some(SPLIT), true),
        ] {
            let values = ConfigValues::from_iter(current.map(|it| (GENERATION.into(), it.into())));
            let changes = vec![(GENERATION.to_owned(), new.map(str::to_owned))];
            let result = check(&values, &changes);
            assert_eq!(result.is_ok(), is_accepted, "{current:?} to {new:?}");
        }
    }
}
