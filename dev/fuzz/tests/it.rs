//! Replays the seeds and the regression inputs of every target, without libFuzzer.

use std::collections::BTreeSet;
use std::path::Path;

use milena_fuzz::{MemoryLimit, Target, targets};

fn file_stems(dir: &str) -> BTreeSet<String> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join(dir);
    let paths = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths
        .map(|path| path.file_stem().unwrap().display().to_string())
        .collect()
}

#[test]
fn seeds_and_regression_inputs_pass() {
    for target in targets::ALL {
        for seed in target.warm_up() {
            target.run(&seed);
            target.run(&seed[..seed.len() / 2]);
        }
        for path in target.regressions() {
            println!("{}", path.display());
            target.run(&std::fs::read(path).unwrap());
        }
    }
}

#[test]
fn entry_points_and_regression_folders_match_the_table() {
    let names = BTreeSet::from_iter(targets::ALL.iter().map(|target| target.name.to_owned()));

    assert_eq!(file_stems("src/bin"), names);
    assert!(file_stems("regressions").is_subset(&names));
}

const WASTEFUL: Target = Target {
    name: "wasteful",
    seeds: || vec![b"seed".to_vec()],
    parse: |input| std::hint::black_box(input.repeat(100)).is_empty(),
    memory: MemoryLimit {
        fixed_bytes: 100,
        bytes_per_input_byte: 2,
    },
};

#[test]
#[should_panic(expected = "allocated 400 bytes")]
fn memory_amplification_is_a_failure() {
    WASTEFUL.run(b"four");
}

#[test]
#[should_panic(expected = "accepts none of its seeds")]
fn a_target_that_rejects_all_seeds_is_a_failure() {
    WASTEFUL.warm_up();
}
