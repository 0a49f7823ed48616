//! The text of `milena --help`.

use crate::server::DEFAULT_DATA_DIR;

pub fn overview() -> String {
    let version = milena_tools::version();
    let tools = String::from_iter(
        milena_tools::NAMES
            .iter()
            .map(|name| format!("  milena {name}\n")),
    );
    format!(
        "{version}

Run:
  milena                              a broker on localhost:9092, with its data in ./{DEFAULT_DATA_DIR}
  milena --port PORT --data DIR       the same on other ports, with its data in DIR
  milena --schema-registry            the same, with a schema registry on localhost:8081
  milena --nodes 3                    a local cluster; also accepts --port, --data and --override
  milena cluster-node DIR ID          restart one node of a local cluster
  milena --temporary --port 0 --json  a cluster for a test; also accepts --exit-on-stdin-close
  milena kafka-server-start FILE      a node with this properties file; also accepts --override
  milena schema-registry              a schema registry for any Kafka cluster

Set up:
  milena secure                       certificates, an admin and configurations for a secure cluster
  milena completion SHELL             the completion script for bash, zsh or fish

Inspect:
  milena doctor                       find problems of a node or a cluster, and how to fix them
  milena records --topic NAME         search a topic by key, text or time
  milena clients                      which clients are connected, and which topics they use
  milena certs                        which certificates nodes use, and when they expire

Operate:
  milena balance                      spread replicas and leaders evenly over the brokers
  milena demote --broker N            move a broker's leaderships away, for maintenance
  milena decommission --broker N      drain a broker and remove it from the cluster
  milena mirror --from … --to …       copy any Kafka cluster, with the same offsets

Recover:
  milena replay --topic NAME          send the records of a dead-letter topic again
  milena undo --topic NAME …          restore a deleted topic from the backup in a bucket
  milena restore -c FILE              prepare a new cluster from the backup in a bucket
  milena recover-quorum -c FILE       make a stopped node the only voter of a lost quorum
  milena adopt-store -c FILE          use another remote store, or give up lost segments

Apache Kafka's tools:
{tools}
Compatibility with existing scripts and images:
  milena install-tools DIR            the tools under Kafka's names
  milena kafka-run-class CLASS        the server or the tool that has this class in Apache Kafka
  milena jmx-rules --file FILE        which rules of the JMX exporter match nothing in Milena
  milena container                    the entry point of an image
  milena cub kafka-ready              wait for brokers, as in Confluent's images

Each command has its own --help. Ctrl-C or SIGTERM stops a server.
"
    )
}
