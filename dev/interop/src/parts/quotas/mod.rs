//! Applies the same load to Apache Kafka and Milena with clients that ignore throttle times. The throttle times and
//! throughput must be similar.

mod scenarios;
pub(super) mod wire;

use super::node_dir::NodeDir;
use super::server::{End, Vendor};
use scenarios::Scenarios;

/// The absolute tolerance, in addition to 10%, because two brokers and their clients share this machine.
const SLACK: i64 = 400;

/// One measurement on a broker.
#[derive(Debug)]
pub struct Measurement {
    pub description: &'static str,
    /// Error codes, which must be equal.
    pub codes: Vec<i16>,
    /// Milliseconds or kilobytes, which must be approximately equal.
    pub amounts: Vec<i64>,
    /// How many positions the amounts may be apart. A running total can pass a second's boundary on either side.
    pub shift_max: usize,
}

impl Measurement {
    fn is_close_to(&self, other: &Measurement) -> bool {
        let is_close = |(at, amount): (usize, &i64)| {
            let near = other.amounts.iter().take(at + self.shift_max + 1);
            let mut near = near.skip(at.saturating_sub(self.shift_max));
            near.any(|other| (amount - other).abs() <= SLACK + amount.max(other) / 10)
        };
        self.codes == other.codes
            && self.amounts.len() == other.amounts.len()
            && self.amounts.iter().enumerate().all(is_close)
    }
}

pub fn run() -> Result<(), String> {
    let kafka = std::thread::spawn(|| measure(Vendor::Kafka));
    let milena = measure(Vendor::Milena)?;
    let kafka = kafka.join().map_err(|_| "a panic".to_owned())??;
    for (kafka, milena) in kafka.iter().zip(&milena) {
        if !kafka.is_close_to(milena) {
            let description = kafka.description;
            return Err(format!(
                "{description}:\nApache Kafka: {kafka:?}\nMilena: {milena:?}"
            ));
        }
    }
    println!("  {} measurements are alike", milena.len());
    Ok(())
}

fn measure(vendor: Vendor) -> Result<Vec<Measurement>, String> {
    let node_dir = NodeDir::standalone()?;
    let server = node_dir.format_and_start(vendor)?;
    let measured = Scenarios {
        port: node_dir.port,
    }
    .all();
    let measured =
        measured.map_err(|reason| format!("{vendor:?}: {reason}\n{}", server.log_tail()))?;
    server.end(End::Clean)?;
    Ok(measured)
}
