//! Topics that `milena undo` has begun to restore, but has not finished.
//!
//! Such a topic looks healthy, but lacks records and rejects producers. The command mirrors it from a read-only copy of
//! this cluster, and promotes it at the end. It is therefore recognized as an unpromoted mirror of that copy. The
//! cluster does not know whether the command is still running.

use milena_admin::doctor::Report;
use milena_backup::copy_id;
use milena_base::MirrorState;
use milena_config::MirrorMark;

use crate::commands::doctor::cluster::Cluster;

const SUBJECT: &str = "undo";

pub fn check(cluster: &Cluster, report: &mut Report) {
    let copy = copy_id(&cluster.snapshot.cluster_id);
    for (name, topic) in &cluster.snapshot.topics {
        let Ok(configs) = &topic.configs else {
            report.not_checked(SUBJECT, "the configs of some topics could not be read");
            continue;
        };

        let mark = MirrorMark::read(|key| configs.value(key));
        let is_from_copy = mark.source.is_some_and(|source| source.cluster_id == copy);
        if is_from_copy && mark.state != MirrorState::Promoted {
            report.problem(
                SUBJECT,
                format!("The undo of topic {name} is not finished: the topic rejects producers, and may lack records."),
                "If milena undo is no longer running, run the same command again. If you mirror the topic from a copy \
                 by hand, finish with milena mirror --promote. Do that soon: the bucket keeps the records only for \
                 remote.storage.deletion.delay.ms after their deletion.",
            );
        }
    }
}
