use crate::world::World;

fn check(folder: &str) {
    milena_testkit::check_each(folder, || {
        let mut world = World::new();
        move |line: &str| world.command(line)
    });
}

#[test]
fn single_voter_transcripts_match() {
    check("alone");
}

#[test]
fn multi_voter_transcripts_match() {
    check("quorum");
}

#[test]
fn voter_change_transcripts_match() {
    check("voters");
}
