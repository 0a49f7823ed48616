//! Tests of the controller through its public functions: transcripts and random requests.

mod it {
    pub mod comparing;
    pub mod harness;
    pub mod invariants;
    pub mod last_known_replicas;
    pub mod min_isr_changes;
    pub mod outages;
    pub mod random;
    pub mod replaced_disks;
    pub mod restart;
    pub mod rollbacks;
    pub mod script;
    pub mod sound_leaders;
    pub mod standby;
    pub mod topic_keys;
    pub mod transcripts;
}
