//! `max.connection.creation.rate`: limits on new connections per second, broker-wide, per listener and per address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use milena_base::Instant;
use milena_config::NodeConfig;
use milena_config::{BrokerKey, keys};
use milena_quota::{ExpiringMap, Rate, Windows};

/// The maximum number of addresses tracked.
const ADDRESSES_MAX: usize = 50_000;

/// The currently configured connections per second. `None` means unlimited.
#[derive(Debug, Default)]
pub struct RateLimits {
    /// `max.connection.creation.rate`. It does not apply to the inter-broker listener if other listeners exist.
    pub total: Option<f64>,
    /// `listener.name.NAME.max.connection.creation.rate`, which defaults to the broker-wide limit.
    pub per_listener: Option<f64>,
    /// The quota `connection_creation_rate`.
    pub per_address: Option<f64>,
}

impl RateLimits {
    pub fn from_config(
        config: &NodeConfig,
        listener: &str,
        is_protected: bool,
        per_address: Option<f64>,
    ) -> RateLimits {
        const KEY: BrokerKey<i32> = keys::MAX_CONNECTION_CREATION_RATE;
        let to_limit = |rate: i32| (rate != i32::MAX).then_some(f64::from(rate));
        let listener_value = config.get_at_listener(listener, KEY);
        RateLimits {
            total: to_limit(config.get(KEY)).filter(|_| !is_protected),
            per_listener: listener_value
                .and_then(|text| text.trim().parse().ok())
                .and_then(to_limit),
            per_address,
        }
    }
}

#[derive(Debug)]
struct MeasuredRates {
    total: Rate,
    per_listener: HashMap<usize, Rate>,
    per_address: ExpiringMap<IpAddr, Rate>,
}

/// Measures the rates of new connections.
#[derive(Debug)]
pub struct ConnectionRates {
    windows: Windows,
    counts: Mutex<MeasuredRates>,
}

impl ConnectionRates {
    pub fn new(windows: Windows) -> ConnectionRates {
        ConnectionRates {
            windows,
            counts: Mutex::new(MeasuredRates {
                total: Rate::default(),
                per_listener: HashMap::new(),
                per_address: ExpiringMap::new(windows.total(), ADDRESSES_MAX),
            }),
        }
    }

    fn counts(&self) -> MutexGuard<'_, MeasuredRates> {
        self.counts.lock().expect("no panic while held")
    }

    /// Records a connection and returns its delay, which is at most one window. If its address exceeds its rate, the
    /// delay is returned as `Err`: the connection is not recorded and must be closed after the delay.
    pub fn record(
        &self,
        address: IpAddr,
        listener: usize,
        rates: &RateLimits,
        now: Instant,
    ) -> Result<Duration, Duration> {
        let windows = self.windows;
        let cap_to_window = |wait: Duration| wait.min(windows.size);
        let mut counts = self.counts();
        if let Some(quota) = rates.per_address {
            let rate = counts.per_address.get(&address, now);
            rate.take(1.0, quota, windows, now).map_err(cap_to_window)?;
        }
        let mut wait = Duration::ZERO;
        if let Some(quota) = rates.total {
            counts.total.record(1.0, windows, now);
            wait = counts.total.throttle_time(quota, windows, now);
        }
        if let Some(quota) = rates.per_listener {
            let rate = counts.per_listener.entry(listener).or_default();
            rate.record(1.0, windows, now);
            wait = wait.max(rate.throttle_time(quota, windows, now));
        }
        Ok(cap_to_window(wait))
    }
}

#[cfg(test)]
mod tests {
    use milena_config::Properties;

    use super::*;

    const WINDOWS: Windows = Windows {
        count: 11,
        size: Duration::from_secs(1),
    };
    const LOCALHOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    // Sees: max.connection.creation.rate
    #[test]
    fn a_listener_can_have_a_separate_rate() {
        let text = "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@h:3\n\
            listeners=EXT://h:1,PLAINTEXT://h:2,CONTROLLER://h:3\ncontroller.listener.names=CONTROLLER\n\
            listener.security.protocol.map=EXT:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
            max.connection.creation.rate=9\nlistener.name.ext.max.connection.creation.rate=5\n";
        let properties = Properties::parse(text.as_bytes()).expect("well formed");
        let (config, _) = NodeConfig::from_properties(&properties).expect("good");
        let rates_of = |listener, is_protected| {
            let rates = RateLimits::from_config(&config, listener, is_protected, None);
            (rates.total, rates.per_listener)
        };
        assert_eq!(rates_of("EXT", false), (Some(9.0), Some(5.0)));
        assert_eq!(rates_of("PLAINTEXT", true), (None, Some(9.0)));
    }

    #[test]
    fn an_address_over_its_rate_does_not_delay_others() {
        let connection_rates = ConnectionRates::new(WINDOWS);
        let rates = RateLimits {
            total: Some(2.0),
            per_listener: None,
            per_address: Some(1.0),
        };
        let connect = |address| connection_rates.record(address, 0, &rates, Instant::ZERO);
        let first = (0..10).map(|_| connect(LOCALHOST));
        assert!({ first }.all(|wait| wait == Ok(Duration::ZERO)));
        assert_eq!(connect(LOCALHOST), Err(WINDOWS.size));
        let others = (1..=11).map(|last| connect([127, 0, 1, last].into()));
        let others = others.collect::<Vec<_>>();
        assert_eq!(others[9], Ok(Duration::ZERO), "20 in 10 seconds");
        assert_eq!(others[10], Ok(Duration::from_millis(500)));
    }
}
