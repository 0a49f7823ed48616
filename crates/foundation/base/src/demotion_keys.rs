//! The two cluster-wide configs that store demoted brokers.

/// The ids of the brokers that the operator has demoted.
pub const DEMOTED_BROKERS: &str = "demoted.brokers";
/// The controller's demotion of a sick broker, as text.
pub const DEMOTION_STATE: &str = "broker.demotion.state";
