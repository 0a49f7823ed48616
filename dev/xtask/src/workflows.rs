//! Tests that the jobs on GitHub cover `.ci/run`.

use std::collections::BTreeSet;

use milena_xtask::files::root;

#[test]
fn each_section_of_ci_has_a_job() {
    let read = |path| std::fs::read_to_string(root().join(path)).unwrap();
    let script = read(".ci/run");
    let sections = script
        .lines()
        .filter_map(|line| line.strip_prefix("section ")?.split(' ').next());

    let workflow = read(".github/workflows/ci.yml");
    let jobs = workflow
        .lines()
        .filter_map(|line| line.split_once("sections: ")?.1.strip_suffix(" }"));
    let in_jobs = jobs.flat_map(str::split_whitespace).chain(["packages"]);
    assert_eq!(BTreeSet::from_iter(in_jobs), BTreeSet::from_iter(sections));
}
