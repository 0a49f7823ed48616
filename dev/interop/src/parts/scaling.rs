//! Clusters grow and shrink with `milena balance` and `milena decommission` while Apache Kafka's clients work. No
//! acknowledged record is lost or duplicated.

use super::quorum::cluster::{Cluster, Roles, Voters, tool};
use super::replace::{Load, PLAIN, PROGRESS_RECORDS, PROPERTIES, TRANSACTIONAL, Workload};
use super::server::{End, Vendor};

const FIRST: [u16; 3] = [1, 2, 3];
/// No node fails here, so a busy machine must not look like a failure.
const TIMEOUTS: &str = "broker.session.timeout.ms=18000\nreplica.lag.time.max.ms=30000\n";

pub fn run() -> Result<(), String> {
    replace_kafka()?;
    grow_and_shrink()
}

fn grow_and_shrink() -> Result<(), String> {
    let roles = |id| if id <= 3 { Roles::Both } else { Roles::Broker };
    let nodes = [1, 2, 3, 4, 5].map(|id| (id, Vendor::Milena, roles(id)));
    let mut cluster = Cluster::new(true, &nodes).with([PROPERTIES, TIMEOUTS].concat());
    for id in FIRST {
        cluster.format(id, Voters::Static)?;
        cluster.launch(id)?;
    }
    let mut workload = start_workload(&cluster, &FIRST)?;
    for id in [4, 5] {
        cluster.format(id, Voters::Static)?;
        cluster.launch(id)?;
    }
    cluster.wait_alive(1, &[1, 2, 3, 4, 5])?;
    print!("{}", command(&cluster, 1, "balance --execute")?);
    expect(&command(&cluster, 1, "balance")?, "Nothing needs to move")?;
    for id in [4, 5] {
        workload.wait_for_progress(PROGRESS_RECORDS)?;
        decommission(&mut cluster, 1, id)?;
    }
    finish(&cluster, &mut workload, 1, "1,2,3")
}

/// Apache Kafka's controller and brokers carry out the moves, and store the marks in the throttle configs.
fn replace_kafka() -> Result<(), String> {
    let vendor = |id| {
        if id <= 3 {
            Vendor::Kafka
        } else {
            Vendor::Milena
        }
    };
    let nodes = [1, 2, 3, 4, 5, 6].map(|id| (id, vendor(id), Roles::Both));
    let mut cluster = Cluster::new(false, &nodes).with([PROPERTIES, TIMEOUTS].concat());
    for id in FIRST {
        cluster.format(
            id,
            if id == 1 {
                Voters::Standalone
            } else {
                Voters::Discovered
            },
        )?;
        cluster.launch(id)?;
    }
    cluster.wait_alive(1, &FIRST)?;
    for id in [2, 3] {
        add_controller(&cluster, id)?;
    }
    let mut workload = start_workload(&cluster, &[1, 2, 3, 4])?;
    workload.expect_kafka_nodes()?;
    for id in [4, 5, 6] {
        cluster.format(id, Voters::Discovered)?;
        cluster.launch(id)?;
    }
    cluster.wait_alive(1, &[1, 2, 3, 4, 5, 6])?;
    for id in [4, 5, 6] {
        add_controller(&cluster, id)?;
    }
    check_marks(&cluster)?;
    for id in [3, 2, 1] {
        decommission(&mut cluster, if id == 1 { 4 } else { 1 }, id)?;
        workload.wait_for_progress(PROGRESS_RECORDS)?;
    }
    cluster.wait_voters(&[4, 5, 6])?;
    finish(&cluster, &mut workload, 4, "4,5,6")
}

/// Apache Kafka must return the spelling of a throttle, or `--status` and `--cancel` could not recognize ours.
fn check_marks(cluster: &Cluster) -> Result<(), String> {
    let alter = "kafka-configs --alter --add-config";
    command(
        cluster,
        1,
        &format!("{alter} leader.replication.throttled.replicas=00:1 --topic {PLAIN}"),
    )?;
    let rate = "leader.replication.throttled.rate=07000000";
    command(
        cluster,
        1,
        &format!("{alter} {rate} --entity-type brokers --entity-default"),
    )?;
    let status = |expected| {
        let is_shown =
            || expect(&command(cluster, 1, "balance --status --json")?, expected).map(Some);
        cluster.until("the status is as expected", is_shown)
    };
    status("\"throttle\":7000000")?;
    command(cluster, 1, "balance --cancel")?;
    status("\"idle_throttles\":false")
}

fn command(cluster: &Cluster, broker: u16, line: &str) -> Result<String, String> {
    let bootstrap = cluster.broker(broker);
    let args: Vec<&str> = line
        .split(' ')
        .chain(["--bootstrap-server", &bootstrap])
        .collect();
    tool(args[0], &args[1..]).map_err(|reason| cluster.report(&reason))
}

fn expect(output: &str, text: &str) -> Result<(), String> {
    if output.contains(text) {
        Ok(())
    } else {
        Err(format!("{text:?} is missing in:\n{output}"))
    }
}

/// The clients that check the records at the end need a bootstrap server that is still there.
fn start_workload(cluster: &Cluster, bootstrap: &[u16]) -> Result<Workload, String> {
    cluster.wait_alive(1, &FIRST)?;
    cluster.create(1, PLAIN, "1:2:3,2:3:1,3:1:2")?;
    cluster.create(1, TRANSACTIONAL, "3:2:1,1:3:2")?;
    let mut workload = Workload::start(cluster, bootstrap, &Load::small())?;
    workload.wait_for_progress(PROGRESS_RECORDS)?;
    Ok(workload)
}

fn add_controller(cluster: &Cluster, id: u16) -> Result<(), String> {
    let properties = cluster.properties(id).display().to_string();
    let add = || {
        cluster
            .quorum_with(&["--command-config", &properties], &["add-controller"])
            .map(Some)
    };
    cluster
        .until(&format!("node {id} is a voter"), add)
        .map(drop)
}

fn decommission(cluster: &mut Cluster, bootstrap: u16, id: u16) -> Result<(), String> {
    let line = format!("decommission --broker {id} --execute");
    let drained = command(cluster, bootstrap, &format!("{line} --no-wait"))?;
    print!("{drained}");
    expect(&drained, "is safe to stop")?;
    cluster.end(id, End::Clean)?;
    expect(&command(cluster, bootstrap, &line)?, "is unregistered")
}

fn finish(
    cluster: &Cluster,
    workload: &mut Workload,
    broker: u16,
    isr: &str,
) -> Result<(), String> {
    workload.wait_for_progress(PROGRESS_RECORDS)?;
    println!("    {}", workload.end()?);
    cluster.wait_for_leader(broker, PLAIN, "", isr)?;
    expect(
        &command(cluster, broker, "balance --status --json")?,
        "\"idle_throttles\":false",
    )
}
