//! The values of `broker.demotion.mode`.

use milena_protocol::BrokerHeartbeatRequest;

/// What happens to a sick broker, from the least to the most. If nodes differ, the lowest one applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DemotionMode {
    /// Nothing is measured.
    Off,
    Report,
    /// It is demoted only if it reports a bad disk itself, and then hands over its partitions without a loss.
    #[default]
    Disks,
    /// It is also demoted if its peers accuse it.
    Act,
}

impl DemotionMode {
    /// `name` is a valid value of the key.
    pub fn named(name: &str) -> DemotionMode {
        match name {
            "off" => DemotionMode::Off,
            "report" => DemotionMode::Report,
            "act" => DemotionMode::Act,
            _ => DemotionMode::Disks,
        }
    }

    /// The mode of a broker that sends reports.
    pub(crate) fn of_heartbeat(request: &BrokerHeartbeatRequest) -> DemotionMode {
        match (request.only_reports, request.acts_on_disks) {
            (false, _) => DemotionMode::Act,
            (true, true) => DemotionMode::Disks,
            (true, false) => DemotionMode::Report,
        }
    }

    /// A controller that ignores `acts_on_disks` takes [`DemotionMode::Disks`] for [`DemotionMode::Report`].
    pub fn add_to_heartbeat(self, request: &mut BrokerHeartbeatRequest) {
        request.only_reports = self != DemotionMode::Act;
        request.acts_on_disks = self == DemotionMode::Disks;
    }

    /// Whether a broker is demoted on the evidence of this many peers. There are none if it has reported itself.
    pub fn acts_on(self, witnesses: usize) -> bool {
        self == DemotionMode::Act || self == DemotionMode::Disks && witnesses == 0
    }
}
