//! Each transcript uses a new cluster.

use milena_testkit::check_each;

use super::script::Script;

#[test]
fn controller_transcripts_match() {
    check_each("", || {
        let mut script = Script::new();
        move |line| script.run_line(line)
    });
}
