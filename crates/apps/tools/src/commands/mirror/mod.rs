//! `milena mirror`: its flags and its output. Crate `mirror` has the logic.

mod flags;
mod metrics;
mod running;
mod tables;

use milena_cli::output::{err, out, report_failure};
use milena_cli::progress::Progress;
use milena_mirror::{Config, Error, ForcedPromotion, Promoted, Report};

use flags::{Action, Command};

const FAILED: i32 = 1;
const USAGE_ERROR: i32 = 2;

/// Runs `milena mirror` and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    let command = match Command::parse(args) {
        Ok(command) => command,
        Err(stop) => return stop.report(USAGE_ERROR),
    };
    match milena_client::run(Box::pin(execute(&command))) {
        Ok(true) => 0,
        Ok(false) => FAILED,
        Err(error) => {
            if command.is_json {
                out(format_args!(
                    "{}\n",
                    serde_json::json!({"error": error.to_string()})
                ));
            }
            report_failure(error)
        }
    }
}

/// Returns whether the command found everything in order.
async fn execute(command: &Command) -> Result<bool, Error> {
    let config = &command.config;
    let print = |report: &Report, table: fn(&Report) -> String| {
        out(if command.is_json {
            tables::report_json(report)
        } else {
            table(report)
        });
    };
    match command.action {
        Action::Copy => running::until_stopped(config).await.map(|()| true),
        Action::DryRun => dry_run(config).await,
        Action::Status => {
            let report =
                with_progress("Waiting for the clusters", milena_mirror::status(config)).await?;
            print(&report, tables::status);
            Ok(report.is_healthy())
        }
        Action::Verify => {
            let report =
                with_progress("Comparing the clusters", milena_mirror::verify(config)).await?;
            print(&report, tables::verification);
            Ok(tables::is_verified(&report))
        }
        Action::Promote(accepted) => {
            let promoted = milena_mirror::promote(config, accepted).await?;
            Ok(print_promotion(command, &promoted, None))
        }
        Action::ForcePromote { abandons_source } => {
            let registry = command.target_registry.as_ref();
            let forced = milena_mirror::force_promote(config, registry, abandons_source).await?;
            Ok(print_promotion(command, &forced.partitions, Some(&forced)))
        }
    }
}

async fn with_progress<T>(label: &str, work: impl Future<Output = T>) -> T {
    let _progress = Progress::start(label);
    work.await
}

async fn dry_run(config: &Config) -> Result<bool, Error> {
    let (lines, is_complete) = milena_mirror::dry_run(config).await?;
    if lines.is_empty() {
        out("No topic is selected.\n");
    }
    lines.iter().for_each(|line| out(format_args!("{line}\n")));
    Ok(is_complete)
}

fn print_promotion(
    command: &Command,
    promoted: &[Promoted],
    forced: Option<&ForcedPromotion>,
) -> bool {
    out(if command.is_json {
        tables::promotion_json(promoted, forced)
    } else {
        tables::promotion(promoted, forced)
    });
    let problem = if promoted.iter().any(|partition| partition.has_diverged) {
        "the source has grown since, and so has the target. --verify shows from which offset the source's records are \
         not in the target: stop their producers, and send them again"
    } else if promoted.iter().any(|partition| partition.copied.is_none()) {
        "the leaders of some partitions have not confirmed it. Check the target with milena doctor"
    } else if forced.is_some() {
        return true;
    } else if promoted
        .iter()
        .any(|partition| partition.source_end.is_none())
    {
        "the source's end could not be checked again. Make sure that no producer wrote to it in the meantime"
    } else if promoted
        .iter()
        .any(|partition| partition.source_end != partition.copied)
    {
        "the source grew in the meantime. Its records from the COPIED offset on are not in the target: stop their \
         producers, and send them again"
    } else {
        return true;
    };
    err(format_args!(
        "Error: the topics are promoted, but {problem}.\n"
    ));
    false
}
