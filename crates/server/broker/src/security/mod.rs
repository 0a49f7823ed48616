//! Who a client is, what it may do, and the record of what it did.
//!
//! The mechanisms and the evaluation of ACLs are in the crate `auth`. This module owns a node's instances of them. The
//! metadata mailbox keeps these up to date when ACLs or dynamic configs change.

mod acls;
pub(crate) mod audit;
mod console;
mod logins;

use std::sync::{Arc, OnceLock};

use milena_config::NodeConfig;

use crate::view::View;
use acls::Acls;
use audit::Audit;
use logins::CurrentLogins;

/// Validates the certificates of a configuration.
pub type CheckCertificates = Box<dyn Fn(&NodeConfig) -> Result<(), String> + Send + Sync>;

/// A node's authentication, authorization and audit log. All threads share it.
pub struct Security {
    pub logins: CurrentLogins,
    pub(crate) acls: Acls,
    /// Set if the node has an audit log.
    pub(crate) audit: Option<Audit>,
    /// The certificates belong to the I/O layer, which is assembled after the broker. The simulator has none.
    certificate_check: OnceLock<CheckCertificates>,
}

impl Security {
    pub(crate) fn new(view: &Arc<View>) -> Security {
        let layers = view.layers();
        let audit = Audit::from_config(layers.fixed());
        let audit_log = audit.as_ref().map(|audit| audit.log.clone());
        Security {
            logins: CurrentLogins::new(view.clone()),
            acls: Acls::new(layers.fixed(), audit_log),
            audit,
            certificate_check: OnceLock::new(),
        }
    }

    /// Installs the check that validates certificate changes before they are stored. Called once by the I/O layer.
    pub fn set_certificate_check(&self, check: CheckCertificates) {
        let result = self.certificate_check.set(check);
        assert!(result.is_ok(), "a node gets its certificates once");
    }

    pub(crate) fn check_certificates(&self, config: &NodeConfig) -> Result<(), String> {
        self.certificate_check
            .get()
            .map_or(Ok(()), |check| check(config))
    }
}
