//! The exit status of `milena-sim`.

use std::process::Command;

#[test]
fn a_command_fails_if_it_does_not_run_what_was_requested() {
    for (arguments, status, message) in [
        ("--seeds 5..5", 1, "no seed was run"),
        ("--seeds 1..9 --tiered", 1, "no seed was run"),
        (
            "--scene stale-isr-proposal --seeds 1..2 --twice 2",
            1,
            "only 1 of 2 seeds",
        ),
        ("--seed 1 --twice 1", 2, "only to a series"),
        ("--seed 1 --seeds 1..9", 2, "--seed excludes"),
        ("--plants all --minutes 2", 2, "only to a series"),
        ("--seed 1 --update", 2, "--update needs"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_milena-sim"));
        let output = command.args(arguments.split(' ')).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(status), "{arguments}: {errors}");
        assert!(errors.contains(message), "{arguments}: {errors}");
    }
}
