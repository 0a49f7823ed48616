//! Lists the stored versions that cannot be parsed, so that operators learn of them before their users do.

use crate::rules::State;

const WARNINGS_MAX: usize = 100;

/// Parsing all versions can take seconds, so it runs on a thread of its own.
pub fn start(state: State) {
    let thread = std::thread::Builder::new().name("schema-audit".into());
    if let Err(error) = thread.spawn(move || report(&state)) {
        tracing::warn!("the schema registry cannot check its stored schemas: {error}");
    }
}

fn report(state: &State) {
    let mut count = 0;
    for (version, error) in state.unparsable() {
        count += 1;
        let subject = &version.subject;
        let number = version.number;
        let id = version.schema.id;
        let message = format!(
            "the schema registry cannot parse version {number} of subject {subject} (id {id}): {error}"
        );
        if count <= WARNINGS_MAX {
            tracing::warn!("{message}");
        } else {
            tracing::debug!("{message}");
        }
    }
    if count > 0 {
        tracing::warn!(
            count,
            "the schema registry serves and finds the versions that it cannot parse, but cannot compare them with new ones"
        );
    }
}
