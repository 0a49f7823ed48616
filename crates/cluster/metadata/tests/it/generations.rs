//! The text of a backup generation.

use milena_base::Timestamp;
use milena_metadata::{Generation, Origin};

#[test]
fn a_generation_is_read_back_and_cannot_name_another_path() {
    for (origin, parent) in Origin::ALL.into_iter().zip([None, Some("v1")].repeat(3)) {
        let generation = Generation::new(7, origin, parent, Timestamp(5));
        assert_eq!(Generation::parse(&generation.to_string()), Some(generation));
    }
    for text in ["", "v1.founded.none.5", "0000000/00000007.founded.none.5"] {
        assert_eq!(Generation::parse(text), None);
    }
}
