//! Tests of `milena-log` through its public functions.

mod aborts;
mod basics;
mod cleaning;
mod copies;
mod damage;
mod deferred;
mod duplicates;
mod faults;
mod files;
mod gaps;
mod harness;
mod kept_tails;
mod log_dir;
mod model;
mod old;
mod power;
mod read_costs;
mod stored_start;
mod tail;
mod tiered;
mod wide;
