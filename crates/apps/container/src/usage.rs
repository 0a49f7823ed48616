//! The tasks of `milena container`. A start formats a directory, so the arguments are checked before anything runs.

pub const USAGE: &str = "\
The entry point of the image: configures a node from the variables, formats its data directory, and starts it.

USAGE: milena container [TASK] [NAME=VALUE]… [--override KEY=VALUE]…

  NAME=VALUE          sets a variable
  --override          sets a key, regardless of the variables and the mounted file

Tasks:
  health              exits with 0 if the running node responds
  health --if-server  the same, but also in a container that has not started a node within 20 seconds
  dry-run             shows what would be taken over from a cluster with ZooKeeper
  back-to-zookeeper   returns the data to such a cluster

The image's scripts and the Helm chart use the tasks configure, ensure, launch, create-topics, zookeeper and kubernetes.
";

/// `task` is the command line without its settings.
pub fn is_valid(task: &[&str]) -> bool {
    match task {
        [] | ["health" | "launch" | "dry-run"] | ["health", "--if-server"] => true,
        [
            "configure" | "ensure" | "create-topics" | "zookeeper",
            operand,
        ]
        | ["zookeeper", "-daemon", operand] => !operand.starts_with('-'),
        // These check their own arguments.
        ["back-to-zookeeper" | "kubernetes", ..] => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::{Environment, apply_arguments};

    #[test]
    fn an_unknown_argument_is_not_ignored() {
        let accepts = |line: &str| {
            let args: Vec<&str> = line.split_whitespace().collect();
            is_valid(&apply_arguments(&args, &mut Environment::new()))
        };
        for line in [
            "",
            "A=1 --override a=1",
            "configure /run A=1",
            "zookeeper -daemon file",
        ] {
            assert!(accepts(line), "{line}");
        }
        for line in [
            "start",
            "--port=1",
            "--override",
            "--override a",
            "dry-run now",
            "health -v",
            "ensure",
        ] {
            assert!(!accepts(line), "{line}");
        }
    }
}
