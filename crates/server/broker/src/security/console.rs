//! What the consoles of the cluster need from a broker: signed browser addresses, and the choice of listener and mechanism.

use milena_auth::{ForwardedClient, InvalidClaim};
use milena_base::address::is_loopback;
use milena_base::{Now, Timestamp};
use milena_config::{PASSWORD_MECHANISMS, keys};
use milena_metadata::Broker;

use super::logins::CurrentLogins;

impl CurrentLogins {
    /// Verifies the claim of a console against the published broker registrations.
    pub(crate) fn verify_forwarded_client(
        &self,
        claim: &[u8],
        now: Timestamp,
    ) -> Result<ForwardedClient, InvalidClaim> {
        let image = self.view.image();
        let incarnation_of = |id| Some(image.cluster.broker(id)?.incarnation);
        ForwardedClient::verify(claim, incarnation_of, now)
    }

    /// See [`milena_auth::LocalBroker::mechanism_for`].
    pub fn mechanism_for(
        &self,
        listener: &str,
        user: &str,
        password: &str,
    ) -> Option<&'static str> {
        let logins = self.for_listener(self.find_listener(listener)?)?;
        let layers = self.view.layers();
        let config = layers.fixed();
        // A listener that accepts unsigned tokens may be private, so the operator must have chosen it or its tokens.
        let chosen = config.get(keys::CONSOLE_LOGIN_LISTENER).unwrap_or_default();
        let is_chosen_for_tokens = chosen.trim().eq_ignore_ascii_case(listener)
            && !logins
                .mechanisms()
                .any(|name| PASSWORD_MECHANISMS.contains(&name));
        let accepts_unsigned = config.reads_token_groups() || is_chosen_for_tokens;
        logins.mechanism_for(
            user,
            password,
            &self.view.image().security,
            accepts_unsigned,
        )
    }

    /// See [`milena_auth::LocalBroker::token_subject`].
    pub fn token_subject(&self, listener: &str, token: &str, now: Now) -> Option<String> {
        let logins = self.for_listener(self.find_listener(listener)?)?;
        logins.token_subject(token, now)
    }

    fn find_listener(&self, name: &str) -> Option<usize> {
        let mut listeners = self.view.settings.listeners.iter();
        listeners.position(|settings| settings.name.eq_ignore_ascii_case(name))
    }

    /// See [`milena_auth::LocalBroker::reaches_every_broker`].
    pub fn reaches_every_broker(&self, listener: &str) -> bool {
        let image = self.view.image();
        let brokers = image.cluster.brokers.values();
        let mut others = brokers.filter(|broker| broker.id != self.view.node() && !broker.fenced);
        let internal = &self.view.settings.inter_broker_listener;
        others.all(|broker| is_usable_address(host(broker, listener), host(broker, internal)))
    }
}

fn host<'a>(broker: &'a Broker, listener: &str) -> Option<&'a str> {
    let endpoint = broker.listeners.get(listener);
    endpoint.map(|endpoint| endpoint.host.as_str())
}

/// A loopback address leads to another broker only if that broker runs on this host, which its inter-broker address
/// shows. Containers often advertise `localhost` for clients outside.
fn is_usable_address(host: Option<&str>, inter_broker_host: Option<&str>) -> bool {
    host.is_some_and(|host| !is_loopback(host) || inter_broker_host.is_none_or(is_loopback))
}

#[cfg(test)]
mod tests {
    use super::is_usable_address;

    #[test]
    fn a_loopback_address_is_usable_only_on_the_same_host() {
        assert!(is_usable_address(
            Some("kafka2.example.com"),
            Some("kafka2")
        ));
        assert!(is_usable_address(Some("localhost"), Some("127.0.0.1")));
        assert!(!is_usable_address(Some("localhost"), Some("kafka2")));
        assert!(!is_usable_address(Some("127.0.0.1"), Some("10.0.0.2")));
        assert!(!is_usable_address(None, Some("kafka2")));
    }
}
