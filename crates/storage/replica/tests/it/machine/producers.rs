//! The commands that append as the leader: for producers, coordinators and mirrors.

use milena_base::{Epoch, MirrorState, Offset};
use milena_log::AppendOrigin;
use milena_records::{ControlType, marker_batch};
use milena_replica::{
    AppendFailure, Appended, TransactionCheck, Verification, VerificationRequest,
};
use milena_testkit::Command;

use super::{Machine, START, code_of, records};

impl Machine {
    /// With `in_epoch`, a coordinator appends. `guard` names an earlier verification, or is `open`.
    pub(super) fn append(&self, command: &Command) -> String {
        let check = match command.find::<String>("guard").as_deref() {
            None => TransactionCheck::NotNeeded,
            Some("open") => TransactionCheck::AlreadyOpen,
            Some(name) => TransactionCheck::Verified(self.guards[name].clone()),
        };
        let mut builder = records(command.word(0), command.find("at").unwrap_or(START));
        if let Some(producer) = command.find("producer") {
            let is_checked = !matches!(check, TransactionCheck::NotNeeded);
            builder = builder
                .producer(producer, producer_epoch(command), sequence(command))
                .transactional(command.find("transactional").unwrap_or(is_checked));
        }
        let batch = builder.build();
        let acks_all = command.find::<String>("acks").as_deref() == Some("all");
        let partition = &self.partition;
        let now = self.now();
        appended(match command.find("in_epoch").map(Epoch) {
            Some(epoch) => {
                partition.append_in_epoch(epoch, batch, AppendOrigin::Coordinator, check, now)
            }
            None => {
                partition.append_transactional(batch, acks_all, AppendOrigin::Client, check, now)
            }
        })
    }

    /// Appends the marker that ends a transaction.
    pub(super) fn marker(&self, command: &Command) -> String {
        let control = match command.word::<String>(0).as_str() {
            "commit" => ControlType::Commit,
            "abort" => ControlType::Abort,
            other => panic!("no marker {other:?}"),
        };
        let now = self.now();
        let marker = marker_batch(
            control,
            command.get("producer"),
            producer_epoch(command),
            0,
            now.wall,
        );
        appended(self.partition.append_as_leader(
            marker.unwrap(),
            false,
            AppendOrigin::Coordinator,
            now,
        ))
    }

    /// Begins a verification. It fails at once unless its guard gets a name.
    pub(super) fn verify(&mut self, command: &Command) -> String {
        let request = VerificationRequest {
            producer_id: command.get("producer"),
            producer_epoch: producer_epoch(command),
            sequence: sequence(command),
            bumps_epoch: command.find("bumps_epoch").unwrap_or(false),
        };
        match self.partition.begin_verification(request) {
            Ok(Verification::NotNeeded) => "open".into(),
            Ok(Verification::Required(guard)) => {
                self.guards
                    .extend(command.find("guard").map(|name| (name, guard)));
                "required".into()
            }
            Err(code) => code.to_string(),
        }
    }

    pub(super) fn mark(&self, command: &Command) -> String {
        self.partition
            .set_mirror_state(match command.word::<String>(0).as_str() {
                "marked" => MirrorState::Marked,
                "started" => MirrorState::Started,
                "promoted" => MirrorState::Promoted,
                other => panic!("no mirror state {other:?}"),
            });
        match self.partition.mirror_position() {
            Ok((state, offsets)) => format!("{state:?} at {}", offsets.log_end),
            Err(code) => code.to_string(),
        }
    }

    /// Appends two records at each of the `offsets`.
    pub(super) fn mirror(&self, command: &Command) -> String {
        let batch = |offset| records(2, START).base_offset(Offset(offset)).build();
        let batches = command.list("offsets").into_iter().map(batch).collect();
        let end = Offset(command.get("end"));
        appended(self.partition.append_mirrored(end, batches, self.now()))
    }
}

fn producer_epoch(command: &Command) -> i16 {
    command.find("producer_epoch").unwrap_or(0)
}

fn sequence(command: &Command) -> i32 {
    command.find("sequence").unwrap_or(0)
}

fn appended(result: Result<Appended, AppendFailure>) -> String {
    result.map_or_else(code_of, |it| {
        format!(
            "appended {}..{} epoch={}",
            it.first, it.end, it.leader_epoch
        )
    })
}
