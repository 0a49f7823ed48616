//! Reads Java's system properties, which include the default trust store and the proxy, from the environment.

use milena_config::SystemProperties;

/// The system properties of this process. As in Java, a trust store whose file does not exist is ignored.
pub fn system_properties() -> SystemProperties {
    let mut system = SystemProperties::from_environment(|name| std::env::var(name).ok());
    let store = system.trust_store.as_ref();
    if store.is_some_and(|store| matches!(std::fs::exists(&store.location), Ok(false))) {
        system.discard_missing_trust_store();
    }
    system
}
