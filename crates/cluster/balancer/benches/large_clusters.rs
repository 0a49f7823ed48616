//! How long planning takes for large synthetic clusters: `cargo bench --package milena-balancer`.
#![allow(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

#[path = "../tests/it/synthetic.rs"]
mod synthetic;

use std::time::Instant;

use milena_balancer::{Request, plan};
use milena_base::{BrokerId, Prng};
use synthetic::Shape;

fn main() {
    for (brokers, partitions) in [(100, 100_000), (1000, 1_000_000)] {
        let loaded = brokers * 9 / 10;
        let shape = Shape {
            brokers,
            loaded,
            racks: 3,
            partitions,
            topic_partitions_max: 200,
            factor: 3,
        };
        let cluster = shape.generate(&mut Prng::new(1));
        let fill = Request {
            rebalance: true,
            ..Request::default()
        };
        let drain = Request {
            drain: (0..brokers as i32 / 10).map(BrokerId).collect(),
            ..Request::default()
        };
        for (name, request) in [("fill", fill), ("drain", drain)] {
            let started = Instant::now();
            let moves = plan(&cluster, &request)
                .expect("the request is possible")
                .moves
                .len();
            let elapsed = started.elapsed();
            println!(
                "{partitions} partitions, {name} a tenth of {brokers} brokers: {moves} moves in {elapsed:.2?}"
            );
        }
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    if let Some(peak) = status.lines().find_map(|line| line.strip_prefix("VmHWM:")) {
        println!("peak memory: {}", peak.trim());
    }
}
