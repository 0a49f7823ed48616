//! Hunting planted bugs: each has to break a promise.

use milena_base::Plant;

use crate::plan::Plan;
use crate::world::Failure;
use crate::{Transcript, run};

/// Seeds within which a planted bug has to show.
pub const SEEDS_MAX: u64 = 1000;

/// How a hunt ended.
#[derive(Debug)]
pub enum Hunted {
    /// The first seed at which the bug shows, and how.
    Found(u64, Failure),
    /// It was in none of [`SEEDS_MAX`] seeds.
    Escaped,
    /// The time was over after so many seeds: that says nothing.
    GivenUp(u64),
}

/// Looks for a planted bug from the first seed on. A seed that does not hold without it counts for nothing.
pub fn hunt(plant: Plant, is_over: impl Fn() -> bool) -> Hunted {
    for seed in 1..=SEEDS_MAX {
        if is_over() {
            return Hunted::GivenUp(seed - 1);
        }
        let sound = Plan::of_seed(seed);
        let planted = Plan {
            plant: Some(plant),
            ..sound.clone()
        };
        let Some(failure) = run(&planted, Transcript::default()).failure else {
            continue;
        };
        if run(&sound, Transcript::default()).failure.is_none() {
            return Hunted::Found(seed, failure);
        }
    }
    Hunted::Escaped
}
