//! The names of transaction states, which Kafka's tools print for records of `__transaction_state`.

use milena_protocol::Json;

/// The state names, indexed by their id in records.
const NAMES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// The data of a record with the state's name in place of its id.
pub(crate) fn with_state_name(mut data: Json) -> Json {
    let Json::Object(members) = &mut data else {
        return data;
    };
    for (name, value) in members {
        if let (true, Json::Int(id)) = (name == "transactionStatus", &*value) {
            let state = usize::try_from(*id).map(|id| NAMES.get(id));
            let state = state.ok().flatten().map(|state| state.to_string());
            *value = Json::Text(state.unwrap_or_else(|| id.to_string()).into());
        }
    }
    data
}
