//! The stored form of a demotion.

use milena_base::Uuid;
use milena_metadata::Demotion;

const STORED: &str = "version=1;broker=2;epoch=17;enforced=true;cause=packet-loss;witnesses=1:3;\
                      directories=AAAAAAAAAAcAAAAAAAAABw;count=3;stopping=4";

#[test]
fn the_stored_state_is_read_back() {
    let demotion = Demotion::parse(STORED).unwrap();
    assert_eq!(demotion.directories, [Uuid::from_parts(7, 7)]);
    assert_eq!(demotion.to_string(), STORED);
    assert_eq!(Demotion::parse(&format!("{STORED};new=1")), Some(demotion));
    assert_eq!(
        Demotion::parse(&STORED.replace("version=1", "version=2")),
        None
    );
    assert_eq!(Demotion::parse(&STORED.replace("1:3", "x")), None);
}
