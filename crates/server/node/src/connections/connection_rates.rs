//! `max.connection.creation.rate`: limits on new connections per second, broker-wide, per listener and per address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use milena_base::Instant;
use milena_config::NodeConfig;
use milena_quota::{Rate, ExpiringMap, Windows};

/// The maximum number of addresses tracked.
const ADDRESSES_MAX: usize = 50_000;

/// The currently configured connections per second. `None` means unlimited.
#[derive(Debug, Default)]
pub struct Rates {
    /// `max.connection.creation.rate`. It does not apply to the inter-broker listener if other listeners exist.
    pub of_all: Option<f64>,
    /// `listener.name.NAME.max.connection.creation.rate`, which defaults to the broker-wide limit.
    pub of_listener: Option<f64>,
    /// The quota `connection_creation_rate`.
    pub of_address: Option<f64>,
}

impl Rates {
    pub fn of(
        config: &NodeConfig,
        listener: &str,
        is_protected: bool,
        of_address: Option<f64>,
    ) -> Rates {
        const KEY: &str = "max.connection.creation.rate";
        let limited = |rate: i32| (rate != i32::MAX).then_some(f64::from(rate));
        let own = config.at_listener(listener, KEY);
        Rates {
            of_all: limited(config.int(KEY)).filter(|_| !is_protected),
            of_listener: own
                .and_then(|text| text.trim().parse().ok())
                .and_then(limited),
            of_address,
        }
    }
}

#[derive(Debug)]
struct Counts {
    of_all: Rate,
    of_listener: HashMap<usize, Rate>,
    of_address: ExpiringMap<IpAddr, Rate>,
}

/// Measures the rates of new connections.
#[derive(Debug)]
pub struct ConnectionRates {
    windows: Windows,
    counts: Mutex<Counts>,
}

impl ConnectionRates {
    pub fn new(windows: Windows) -> ConnectionRates {
        ConnectionRates {
            windows,
            counts: Mutex::new(Counts {
                of_all: Rate::default(),
                of_listener: HashMap::new(),
                of_address: ExpiringMap::new(windows.whole(), ADDRESSES_MAX),
            }),
        }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("no panic while held")
    }

    /// Records a connection and returns its delay, which is at most one window. If its address exceeds its rate, the
    /// delay is returned as `Err`: the connection is not recorded and must be closed after the delay.
    pub fn count(
        &self,
        address: IpAddr,
        listener: usize,
        rates: &Rates,
        now: Instant,
    ) -> Result<Duration, Duration> {
        let windows = self.windows;
        let bounded = |wait: Duration| wait.min(windows.each);
        let mut counts = self.counts();
        if let Some(quota) = rates.of_address {
            let rate = counts.of_address.get(&address, now);
            rate.take(1.0, quota, windows, now).map_err(bounded)?;
        }
        let mut wait = Duration::ZERO;
        if let Some(quota) = rates.of_all {
            counts.of_all.record(1.0, windows, now);
            wait = counts.of_all.wait(quota, windows, now);
        }
        if let Some(quota) = rates.of_listener {
            let rate = counts.of_listener.entry(listener).or_default();
            rate.record(1.0, windows, now);
            wait = wait.max(rate.wait(quota, windows, now));
        }
        Ok(bounded(wait))
    }
}

#[cfg(test)]
mod tests {
    use milena_config::Properties;

    use super::*;

    const WINDOWS: Windows = Windows {
        count: 11,
        each: Duration::from_secs(1),
    };
    const LOCALHOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[test]
    fn a_listener_can_have_a_separate_rate() {
        let text = "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@h:3\n\
            listeners=EXT://h:1,PLAINTEXT://h:2,CONTROLLER://h:3\ncontroller.listener.names=CONTROLLER\n\
            listener.security.protocol.map=EXT:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
            max.connection.creation.rate=9\nlistener.name.ext.max.connection.creation.rate=5\n";
        let properties = Properties::parse(text.as_bytes()).expect("well formed");
        let (config, _) = NodeConfig::from_properties(&properties).expect("good");
        let of = |listener, is_protected| {
            let rates = Rates::of(&config, listener, is_protected, None);
            (rates.of_all, rates.of_listener)
        };
        assert_eq!(of("EXT", false), (Some(9.0), Some(5.0)));
        assert_eq!(of("PLAINTEXT", true), (None, Some(9.0)));
    }

    #[test]
    fn an_address_over_its_rate_does_not_delay_others() {
        let arrivals = ConnectionRates::new(WINDOWS);
        let rates = Rates {
            of_all: Some(2.0),
            of_listener: None,
            of_address: Some(1.0),
        };
        let come = |address| arrivals.count(address, 0, &rates, Instant::ZERO);
        let first = (0..10).map(|_| come(LOCALHOST));
        assert!({ first }.all(|wait| wait == Ok(Duration::ZERO)));
        assert_eq!(come(LOCALHOST), Err(WINDOWS.each));
        let others = (1..=11).map(|last| come([127, 0, 1, last].into()));
        let others = others.collect::<Vec<_>>();
        assert_eq!(others[9], Ok(Duration::ZERO), "20 in 10 seconds");
        assert_eq!(others[10], Ok(Duration::from_millis(500)));
    }
}
