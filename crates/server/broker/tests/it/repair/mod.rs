//! Damaged and incomplete replicas. The node under test is broker 1, and the tests play the other two.

pub mod cluster;
mod condition;
mod in_place;
mod reads;
mod unfinished_copies;

const AS_LEADER: &[i32] = &[1, 2, 3];
const AS_FOLLOWER: &[i32] = &[2, 1, 3];
