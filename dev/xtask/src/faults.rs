//! `cargo xtask faults`: runs three local nodes under seeded faults (`crates/milena/tests/it/history/faults.rs`).

use crate::long_test::LongTest;

const TEST: LongTest = LongTest {
    path: "history::many_faults",
    numbers: &[
        ("--seed", "MILENA_FAULTS_SEED"),
        ("--faults", "MILENA_FAULTS"),
        ("--records", "MILENA_FAULTS_RECORDS"),
    ],
    failure: "records were lost, doubled or stuck: see above",
};

pub fn run(arguments: &[String]) -> Result<(), String> {
    TEST.run(arguments)
}
