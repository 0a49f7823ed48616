//! The names and numbers of transaction states.

use milena_txn::State;

#[test]
fn state_names_and_numbers_are_distinct() {
    for (id, state) in State::ALL.into_iter().enumerate() {
        assert_eq!(State::from_id(id as i8), Some(state));
        assert_eq!(State::from_name(&state.to_string()), Some(state));
    }
    assert_eq!(State::from_id(8), None);
    assert_eq!(State::from_id(-1), None);
    assert_eq!(State::from_name("ongoing"), None);
}
