//! A typed constant for each key, which `build.rs` generates from `keys/*.tsv`. The broker keys are at the top level:
//! `num.network.threads` is [`NUM_NETWORK_THREADS`].

include!(concat!(env!("OUT_DIR"), "/broker.rs"));

pub mod topic {
    include!(concat!(env!("OUT_DIR"), "/topic.rs"));
}

pub mod group {
    include!(concat!(env!("OUT_DIR"), "/group.rs"));
}
