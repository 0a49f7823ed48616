//! `cargo xtask soak`: creates, closes and expires all kinds of state concurrently for minutes, then checks for leaks
//! (`crates/milena/tests/it/soak`).

use crate::long_test::LongTest;

const TEST: LongTest = LongTest {
    path: "soak::transient_clients_leak_no_resources",
    numbers: &[
        ("--nodes", "MILENA_SOAK_NODES"),
        ("--minutes", "MILENA_SOAK_MINUTES"),
        ("--seed", "MILENA_SOAK_SEED"),
    ],
    failure: "something acknowledged is missing, or something stays: see above",
};

pub fn run(arguments: &[String]) -> Result<(), String> {
    TEST.run(arguments)
}
