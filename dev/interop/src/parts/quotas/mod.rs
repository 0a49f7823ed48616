//! Applies the same load to Apache Kafka and Milena with clients that ignore throttle times. The throttle times and
//! throughput must be similar.

mod scenes;
mod wire;

use super::place::NodeDir;
use super::server::{End, Vendor, Server};
use scenes::Scenarios;

/// The absolute tolerance, in addition to 10%, because two brokers and their clients share this machine.
const SLACK: i64 = 400;

/// One measurement on a broker.
#[derive(Debug)]
pub struct Measurement {
    pub what: &'static str,
    /// Error codes, which must be equal.
    pub codes: Vec<i16>,
    /// Milliseconds or kilobytes, which must be approximately equal.
    pub amounts: Vec<i64>,
}

impl Measurement {
    fn is_like(&self, other: &Measurement) -> bool {
        let pairs = self.amounts.iter().zip(&other.amounts);
        self.codes == other.codes && self.amounts.len() == other.amounts.len() && { pairs }
            .all(|(one, other)| (one - other).abs() <= SLACK + one.max(other) / 10)
    }
}

pub fn run() -> Result<(), String> {
    let kafka = std::thread::spawn(|| measure(Vendor::Kafka));
    let milena = measure(Vendor::Milena)?;
    let kafka = kafka.join().map_err(|_| "a panic".to_owned())??;
    for (kafka, milena) in kafka.iter().zip(&milena) {
        if !kafka.is_like(milena) {
            let what = kafka.what;
            return Err(format!(
                "{what}:\nApache Kafka: {kafka:?}\nMilena: {milena:?}"
            ));
        }
    }
    println!("  {} measurements are alike", milena.len());
    Ok(())
}

fn measure(maker: Vendor) -> Result<Vec<Measurement>, String> {
    let place = NodeDir::standalone()?;
    place.format(maker)?;
    let log = place.root.path().join("server.log");
    let server = Server::start(maker, &place.properties(), place.port, &log)?;
    let measured = Scenarios { port: place.port }.all();
    let measured = measured.map_err(|reason| format!("{maker:?}: {reason}\n{}", server.log_tail()))?;
    server.end(End::Clean)?;
    Ok(measured)
}
