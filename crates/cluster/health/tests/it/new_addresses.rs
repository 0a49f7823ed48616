//! The wait of a node that has just started, and the probes of such a voter.

use milena_base::{BrokerId, Instant, Uuid};
use milena_health::{PeerWait, Voters, WaitChange};

#[test]
fn a_peer_that_never_probes_is_awaited_for_a_minute() {
    let mut wait = PeerWait::NotStarted;
    let changes =
        [5000, 64_999, 65_000, 65_001].map(|ms| wait.review(&[2], Instant::from_millis(ms)));
    assert_eq!(
        changes,
        [
            Some(WaitChange::Missing),
            None,
            Some(WaitChange::Expired),
            None
        ]
    );
    assert!(wait.is_over());
}

#[test]
fn a_voter_that_registers_during_its_probe_is_probed_again() {
    let mut voters = Voters::default();
    let voter = BrokerId(2);
    let probes = |voters: &mut Voters, process, ms| {
        let registered = [(voter, Uuid([process; 16]))];
        voters.unreached(registered, Instant::from_millis(ms)).len()
    };
    assert_eq!(probes(&mut voters, 1, 0), 1);
    assert_eq!(probes(&mut voters, 2, 0), 0);
    for (ms, is_reached, expected) in [(0, true, 1), (500, false, 1), (1000, true, 0)] {
        voters.on_probed(voter, is_reached, Instant::from_millis(ms));
        assert_eq!(probes(&mut voters, 2, ms + 499), 0);
        assert_eq!(probes(&mut voters, 2, ms + 500), expected);
    }
    assert_eq!(voters.deadline(), Instant::NEVER);
}
