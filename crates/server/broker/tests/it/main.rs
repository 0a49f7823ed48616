mod acls;
mod addresses;
mod audit;
mod authorization;
mod bounded_steps;
mod catch_up;
mod cleaner_panic;
mod cold_reads;
mod demotion;
mod disks;
mod failed_loads;
mod first_batches;
mod follower_reads;
mod full_disk;
mod group_acls;
mod group_commit;
mod hung_directories;
mod ignored_case;
mod keys;
mod lag_sampler;
mod large_requests;
mod leader_changes;
mod memory;
mod metadata_cache;
mod metrics;
mod older_releases;
mod peer_links;
mod permission_matrix;
/// `interop` checks Apache Kafka against the same table, and uses more of this module.
#[allow(dead_code, unused_imports)]
mod permission_table;
mod permissions;
mod power;
mod publisher;
mod quorum;
mod quotas;
/// That of `storage`: some tests here begin with what a controller has written.
#[allow(dead_code)]
#[path = "../../../../cluster/node-dirs/tests/it/replica.rs"]
mod replica;
mod shards;
mod shares;
mod stalled_disks;
mod start;
mod streams;
mod test_node;
mod topic_policy;
mod wakeups;
