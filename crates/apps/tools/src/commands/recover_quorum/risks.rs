//! The findings with which a recovery can lose more than it must. Each prevents it, unless its flag accepts it.

use milena_cli::options::Options;
use milena_cli::output::out;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Risk {
    DamagedLog,
    NewerBackup,
    UncheckedBucket,
}

impl Risk {
    pub const ALL: [Risk; 3] = [Risk::DamagedLog, Risk::NewerBackup, Risk::UncheckedBucket];

    pub fn flag(self) -> &'static str {
        match self {
            Risk::DamagedLog => "accept-damaged-log",
            Risk::NewerBackup => "ignore-newer-backup",
            Risk::UncheckedBucket => "ignore-bucket-errors",
        }
    }
}

pub struct Risks {
    accepted: Vec<Risk>,
    is_refused: bool,
}

impl Risks {
    pub fn from_flags(options: &Options) -> Risks {
        let accepted = Risk::ALL.into_iter().filter(|it| options.has(it.flag()));
        Risks {
            accepted: accepted.collect(),
            is_refused: false,
        }
    }

    /// A read-only copy is older than the backups of its running original, and takes nothing over from it.
    pub fn accept_those_of_a_copy(&mut self) {
        self.accepted
            .extend([Risk::NewerBackup, Risk::UncheckedBucket]);
    }

    /// Prints the finding at once, so that a dry run shows it too.
    pub fn add(&mut self, risk: Risk, finding: &str) {
        if self.accepted.contains(&risk) {
            return out(format_args!("Warning: {finding}.\n"));
        }
        self.is_refused = true;
        out(format_args!(
            "Refused: {finding}. To recover anyway, add --{}.\n",
            risk.flag()
        ));
    }

    pub fn require_accepted(&self) -> Result<(), String> {
        if self.is_refused {
            return Err("Nothing was changed, for the reasons above.".into());
        }
        Ok(())
    }
}
